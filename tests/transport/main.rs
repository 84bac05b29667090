//! Transports over real sockets: everything that can share a process. `CONTRIBUTING.md` says what is where.
#![cfg(feature = "io")]

#[path = "../common/mod.rs"]
mod common;

mod addresses;
mod alerts;
mod application_tasks;
mod async_code;
mod backlog;
mod backpressure;
mod broadcast;
mod bulk;
mod contract;
mod defaults;
mod drop_policy;
mod engines;
mod etcd;
mod events;
mod fan_out;
mod faults;
mod get;
mod groups;
mod handover;
mod hostile;
mod inputs;
mod labels;
mod lending;
mod link_bytes;
mod link_retries;
mod links;
mod loopback;
mod metric_names;
mod metrics;
mod networks;
mod pipeline;
mod private_files;
mod probing;
mod rafthttp;
mod refusals;
mod refused_dials;
mod remotes;
mod removed_peers;
mod requests;
mod rolling_upgrade;
mod round_trips;
mod routes;
mod senders;
mod signals;
mod slow_follower;
mod snapshot;
mod statistics;
#[cfg(feature = "rustls")]
mod tls;
#[cfg(feature = "rustls")]
mod tls_addresses;
