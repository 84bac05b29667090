//! The state, entry by entry.

#[path = "../../../tests/cluster/address.rs"]
mod address;
mod bolt;
mod entries;
mod etcd_member;
mod keys;
mod members;
mod model;
mod saved;
#[path = "../../../../tests/common/skip.rs"]
mod skip;
mod wal;
