//! The public items of `raftring-openraft` in releases 03b039b to 0.5.0. This test passes if it compiles.
//! Change it only by adding.
#![allow(dead_code, deprecated, reason = "nothing here runs, and released names keep working")]

#[macro_use]
#[path = "../../tests/common/released.rs"]
mod released;

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::RaftTypeConfig;
use openraft::errors::Fatal;
use openraft::raft::Raft;
use openraft::storage::RaftStateMachine;
use raftring::{Config, Cores, GroupId, MemberId, StartError, Transport};
use raftring_openraft::redb::StorageBackend;
use raftring_openraft::{
    Connection, Disk, DiskError, ForwardError, Machine, Network, NodeAddress, State, Written, stopped,
};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

implements!(impl[C: RaftTypeConfig, D] for Connection<C, D>: Debug);

implements!(impl for Disk: Clone + Debug + Send + Sync + Unpin);
function!(fn Disk::open(path: impl AsRef<Path>) -> Result<Disk, DiskError>);
function!(fn Disk::with_backend(backend: impl StorageBackend) -> Result<Disk, DiskError>);

function!(fn Machine::open[C: RaftTypeConfig, T: State<C>](disk: Disk) -> Result<Machine<C, T>, DiskError>);
function!(fn Machine::read[C: RaftTypeConfig, T: State<C>, R](this: &Machine<C, T>,
    read: impl FnOnce(&T) -> R) -> R);

implements!(impl[C: RaftTypeConfig, D: Send + Sync] for Network<C, D>: Clone + Debug + Send + Sync);
function!(fn Network::start[C: RaftTypeConfig, D](config: Config, cores: &Cores)
    -> Result<Network<C, D>, StartError>);
function!(fn Network::group[C: RaftTypeConfig, D, G: RaftTypeConfig, E](this: &Network<C, D>,
    group: impl Into<GroupId>) -> Network<G, E>);
function!(fn Network::transport[C: RaftTypeConfig, D](this: &Network<C, D>) -> &Transport);
function!(fn Network::serve[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress>,
    D: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static + Default,
    SM: RaftStateMachine<C, SnapshotData = D>](this: &Network<C, D>, raft: Raft<C, SM>));
function!(fn Network::serve_with[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress>,
    D: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static, SM: RaftStateMachine<C, SnapshotData = D>,
    F: Fn() -> R + Send + Sync + 'static, R: Future<Output = io::Result<D>> + Send + 'static](
    this: &Network<C, D>, raft: Raft<C, SM>, new_snapshot: F));
function!(async fn Network::write[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress>,
    D: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static, SM: RaftStateMachine<C>](
    this: &Network<C, D>, raft: &Raft<C, SM>, write: C::D, timeout: Duration)
    -> Result<Written<C::R>, ForwardError>);
function!(async fn Network::ensure_linearizable[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress>,
    D: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static, SM: RaftStateMachine<C>](
    this: &Network<C, D>, raft: &Raft<C, SM>, timeout: Duration) -> Result<(), ForwardError>);

function!(async fn stopped[C: RaftTypeConfig, SM: RaftStateMachine<C>](raft: &Raft<C, SM>) -> Fatal<C>);

variants!(DiskError { InUse, Io { 0: io::Error }, Invalid { 0: String }, Encoding { 0: String },
    TooLarge { 0: usize }, Machine } ..);
implements!(impl for DiskError: Send + Sync + Unpin + std::error::Error);

variants!(ForwardError { NoLeader, Busy, TooLarge, Unsupported { 0: String }, OutcomeUnknown, Behind,
    Stopped } ..);
implements!(impl for ForwardError: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(Written<R>[R] { index: u64, data: R } ..);

/// Implements only the required items of each trait.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Required;

impl NodeAddress for Required {
    fn address(&self) -> &str {
        unreachable!()
    }
}

impl<C: RaftTypeConfig> State<C> for Required {
    fn apply(&mut self, _: C::D) -> C::R {
        unreachable!()
    }
}
