//! The public items of `raftring-openraft-09` in releases 03b039b to 0.5.0. This test passes if it compiles.
//! Change it only by adding.
#![allow(dead_code, deprecated, reason = "nothing here runs, and released names keep working")]

#[macro_use]
#[path = "../../../tests/common/released.rs"]
mod released;

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::RaftTypeConfig;
use openraft::error::Fatal;
use openraft::impls::OneshotResponder;
use openraft::raft::Raft;
use raftring::{Config, Cores, GroupId, MemberId, StartError, Transport};
use raftring_openraft_09::redb::StorageBackend;
use raftring_openraft_09::{
    Connection, Disk, DiskError, ForwardError, Machine, Network, NodeAddress, State, Written, stopped,
};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

implements!(impl[C: RaftTypeConfig] for Connection<C>: Debug);

implements!(impl for Disk: Clone + Debug + Send + Sync + Unpin);
function!(fn Disk::open(path: impl AsRef<Path>) -> Result<Disk, DiskError>);
function!(fn Disk::with_backend(backend: impl StorageBackend) -> Result<Disk, DiskError>);

function!(fn Machine::open[C: RaftTypeConfig, T: State<C>](disk: Disk) -> Result<Machine<C, T>, DiskError>);
function!(fn Machine::read[C: RaftTypeConfig, T: State<C>, R](this: &Machine<C, T>,
    read: impl FnOnce(&T) -> R) -> R);

implements!(impl[C: RaftTypeConfig] for Network<C>: Clone + Debug + Send + Sync);
function!(fn Network::start[C: RaftTypeConfig](config: Config, cores: &Cores)
    -> Result<Network<C>, StartError>);
function!(fn Network::group[C: RaftTypeConfig, G: RaftTypeConfig](this: &Network<C>,
    group: impl Into<GroupId>) -> Network<G>);
function!(fn Network::transport[C: RaftTypeConfig](this: &Network<C>) -> &Transport);
function!(fn Network::serve_without_writes[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress>](
    this: &Network<C>, raft: Raft<C>) where [C::SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Send
    + Unpin + 'static]);
function!(fn Network::serve[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress,
    Responder = OneshotResponder<C>>](this: &Network<C>, raft: Raft<C>)
    where [C::SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static]);
function!(async fn Network::write[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress,
    Responder = OneshotResponder<C>>](this: &Network<C>, raft: &Raft<C>, write: C::D, timeout: Duration)
    -> Result<Written<C::R>, ForwardError>
    where [C::SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static]);
function!(async fn Network::ensure_linearizable[C: RaftTypeConfig<NodeId: Into<MemberId>, Node: NodeAddress,
    Responder = OneshotResponder<C>>](this: &Network<C>, raft: &Raft<C>, timeout: Duration)
    -> Result<(), ForwardError> where [C::SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin
    + 'static]);

function!(async fn stopped[C: RaftTypeConfig](raft: &Raft<C>) -> Fatal<C::NodeId>);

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
