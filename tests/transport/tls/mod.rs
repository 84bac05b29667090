//! TLS between members, over real sockets: with a real etcd, and between raftring members.
#![allow(dead_code, unreachable_pub, reason = "helpers that other tests use too")]

mod announced;
mod etcd;
mod load;
mod migration;
mod plain;
mod refused;
mod rotation;
mod secret;
mod slow_clients;
mod verifier;
mod withdrawal;
mod wrong;
