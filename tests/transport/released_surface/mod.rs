//! A program written against the released surface: whatever it names is promised to go on compiling and
//! working. Change it only by adding.
//!
//! | file | what of the surface |
//! |---|---|
//! | `host.rs` | the traits that an application implements: with the required methods only, and with all |
//! | `settings.rs` | every setting by name and type, and its default |
//! | `values.rs` | texts, defaults and the order of lists |
//! | `events.rs` | the names of reasons, and the messages of errors |
//! | `messages.rs` | `raftpb` and ids |
//! | `protocol.rs` | peer URLs, handshake, codecs and stream machines, used without a runtime |
//! | `cluster.rs` | members over loopback: messages, snapshots, routes, faults, statistics |
//! | `engine.rs` | the feature `raft-rs` |
//! | `engine_links.rs` | the hello and the frames of an engine's own messages, as bytes on a socket |
//! | `credits.rs`, `closing.rs`, `compression.rs` | what 0.7.0 has added to links and snapshots, as bytes on a socket |
//! | `engine_api.rs` | defaults and values for engines, and which futures are `Send` |
//!
//! `tests/run.sh signatures` compares the signatures of all public items.
#![allow(deprecated, reason = "names of the release keep working when there are better ones")]

pub(crate) mod closing;
mod cluster;
#[cfg(feature = "zstd")]
mod compression;
mod credits;
#[cfg(feature = "raft-rs-any-codec")]
mod engine;
mod engine_api;
mod engine_links;
mod events;
mod host;
mod messages;
mod protocol;
mod settings;
mod values;
