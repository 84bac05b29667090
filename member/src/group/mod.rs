//! One Raft group, without I/O: the network and the log are traits, the state machine is a queue, and time is an argument.

pub(crate) mod backups;
pub(crate) mod checkpoints;
pub(crate) mod clock;
pub(crate) mod conf_changes;
pub(crate) mod disk_probes;
pub(crate) mod fetches;
pub(crate) mod health;
pub(crate) mod leadership;
pub(crate) mod log;
pub(crate) mod node;
pub(crate) mod peers;
pub(crate) mod proposals;
pub(crate) mod reads;
pub(crate) mod removals;
pub(crate) mod rounds;
pub(crate) mod snapshots;
pub(crate) mod stop;
pub(crate) mod upgrades;
pub(crate) mod verdicts;
pub(crate) mod view;
pub(crate) mod waits;
pub(crate) mod warnings;
pub(crate) mod writes;
