//! One Raft group, without I/O: all outputs go to a [`Driver`](ports::Driver), and time is an argument.
//!
//! `node` does the wiring. Each other part owns its state, reads the [`RaftState`](raft_state::RaftState), and returns decisions.

mod app_versions;
mod backups;
pub(crate) mod batch_outcome;
pub(crate) mod blocking_driver;
mod catch_up;
mod changes;
mod checkpoints;
pub(crate) mod clock;
mod conf_change_checks;
pub(crate) mod conf_change_requests;
pub(crate) mod delay;
mod disk_probes;
mod election_order;
pub(crate) mod expectation;
mod health;
pub(crate) mod history;
mod impairment;
mod leadership;
pub(crate) mod log;
pub(crate) mod node;
pub(crate) mod obstacle;
mod peers;
pub(crate) mod placement;
pub(crate) mod ports;
pub(crate) mod problem;
pub(crate) mod raft_state;
pub(crate) mod read_rounds;
pub(crate) mod readiness;
pub(crate) mod reads;
#[cfg(test)]
mod released_0_6;
pub(crate) mod resource_limits;
pub(crate) mod shared_reads;
mod slow_members;
pub(crate) mod state_watch;
pub(crate) mod status;
mod stop;
pub(crate) mod submitter;
pub(crate) mod time;
mod timeouts;
mod trickle;
mod url_changes;
mod validate;
pub(crate) mod view;
pub(crate) mod waits;
mod warnings;
mod window;
mod wish;
pub(crate) mod writes;
