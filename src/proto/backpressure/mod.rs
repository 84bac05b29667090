//! Backpressure: what happens while the application does not take its messages, from the receiver back to the sender.
//!
//! ```text
//!   application <-- waiting list <-- socket <== TCP window, credit <== socket <-- encoder <-- send queue <-- sender
//! ```
//!
//! | step | rule | its file |
//! |---|---|---|
//! | 1 | A message that its destination does not take stays in a waiting list, and is passed to it again later. | `waiting.rs` has the lists |
//! | 2 | A full waiting list drops its least important message. An engine's lists drop none. | `arrivals.rs` is one list |
//! | 3 | While Raft's appends or an engine's bulk messages wait, their stream is not read. A group holds no stream. | `hold.rs` |
//! | 4 | An engine's urgent link is read while its sender keeps to its credit. Without credits, step 3 applies. | `credit.rs` |
//! | 5 | The sender's encoder fills while a write is pending, and later messages stay in the send queue. | `proto/stream/writer.rs` |
//! | 6 | A full send queue drops the new message. Less important classes may fill only a share of it. | `data_path/send/drop_policy.rs` |
//! | 7 | Raft learns that the peer is unreachable. | `peer/context.rs` |
//! | 8 | An engine gets `SendError::Full` instead, and later `Input::Room`. | `transport/engine.rs`, `data_path/transport.rs` |
//!
//! `raftpb/class.rs` orders the classes for steps 2 and 6, and `sync/rank.rs` has their shares; an engine's urgent messages may fill a
//! whole queue. `peer/offers.rs` runs step 1 on the core. With `Inputs` the destination is the input queue (`inputs/queue.rs`), which
//! has limits of its own.

pub(crate) mod arrivals;
pub(crate) mod credit;
pub(super) mod hold;
#[cfg(feature = "io")]
pub(crate) mod waiting;
