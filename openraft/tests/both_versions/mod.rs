//! What is the same in the tests for openraft 0.9 and 0.10. The test program that includes this has the types of its version.

mod addresses;
mod any_types;
mod slow_link;
mod stored;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::Vote;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftSnapshotBuilder;
use raftring::{Config, Cores, CoresConfig, Fault, Injection, Listen, Side};

use crate::map::{Map, Set, Types};
use crate::power_cuts::{self, Cuts, Entry, Follower, SimulatedFile};
use crate::redb::backends::InMemoryBackend;
use crate::{
    Disk, Fatal, ForwardError, Machine, Member, Network, apply, assert_stored, cluster, convert, stopped,
};

/// How long anything may take on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const PATIENCE: Option<Duration> = Some(TIMEOUT);

pub(crate) const CLUSTER: u64 = 0x1000;

/// The smallest frame limit there is.
const FRAME_BYTES_MAX: usize = 64 << 10;

pub(crate) fn config(id: u64) -> (Config, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let mut config = Config::new(id, CLUSTER);
    config.listen = Listen::Listener(listener);
    config.frames.frame_bytes_max = FRAME_BYTES_MAX;
    (config.dial_timeout, config.read_timeout, config.write_timeout) = (TIMEOUT, TIMEOUT, TIMEOUT);
    (config, address)
}

pub(crate) fn empty_disk(id: u64) -> Disk {
    Disk::with_backend(InMemoryBackend::new(), id, CLUSTER).expect("an empty disk")
}

impl Member {
    pub(crate) async fn start(id: u64, cores: &Cores) -> Self {
        Self::open(id, cores, empty_disk(id)).await
    }

    pub(crate) async fn write(&self, key: &str, value: String) -> u64 {
        let written = self.raft.client_write(Set { key: key.to_owned(), value }).await;
        written.expect("the leader writes").log_id.index
    }

    pub(crate) async fn has_applied(&self, index: u64) {
        self.raft.wait(PATIENCE).applied_index_at_least(Some(index), "entries").await.expect("they arrive");
    }

    pub(crate) async fn stop(self) {
        self.raft.shutdown().await.expect("it ends");
        self.network.transport().stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn any_member_writes_once_and_reads_the_latest_write() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let write = async |at: &Member, value: &str, time| {
        at.network.write(&at.raft, Set { key: "key".into(), value: value.into() }, time).await
    };
    let read = async |at: &Member, time| {
        at.network.ensure_linearizable(&at.raft, time).await.map(|()| at.map.read(|map| map.0["key"].clone()))
    };
    let short = Duration::from_millis(200);
    let alone = Member::start(9, &cores).await;
    assert_eq!(write(&alone, "", short).await, Err(ForwardError::NoLeader));
    assert_eq!(read(&alone, short).await, Err(ForwardError::NoLeader));
    alone.stop().await;

    let members = cluster(&cores).await;
    let mut former = None;
    for (at, value) in ["a", "b", "c", "d"].into_iter().enumerate() {
        let written = write(&members[at % 3], value, Duration::MAX).await.expect("it is written");
        assert_eq!((written.index, written.data.as_deref()), (2 + at as u64, former));
        assert_eq!(read(&members[(at + 2) % 3], TIMEOUT).await.as_deref(), Ok(value));
        former = Some(value);
    }
    let too_large = "x".repeat(FRAME_BYTES_MAX);
    for at in &members {
        assert_eq!(write(at, &too_large, TIMEOUT).await, Err(ForwardError::TooLarge));
    }
    // The key, the names and the lengths take 18 bytes.
    let largest = &too_large[..members[1].network.transport().request_bytes_max() - 1024 - 18];
    write(&members[1], largest, TIMEOUT).await.expect("it can be replicated");

    // The leader gets a write, and cannot answer. Meanwhile its follower does not read the former value.
    let leader = members[0].network.transport();
    let held = Injection::new(Fault::Pause).peer(2).side(Side::Sending);
    let held = leader.inject(held).expect("valid");
    assert_eq!(write(&members[1], "late", short).await, Err(ForwardError::OutcomeUnknown));
    members[2].has_applied(7).await;
    assert_eq!(read(&members[1], short).await, Err(ForwardError::NoLeader));
    leader.mend(held);
    assert_eq!(read(&members[1], TIMEOUT).await.as_deref(), Ok("late"));
    assert_eq!(write(&members[1], "next", TIMEOUT).await.map(|written| written.index), Ok(8));

    assert!(stopped(&members[1].raft).now_or_never().is_none());
    members[1].raft.shutdown().await.expect("it ends");
    assert_eq!(stopped(&members[1].raft).await, Fatal::Stopped);
    assert_eq!(write(&members[1], "", TIMEOUT).await, Err(ForwardError::Stopped));
    assert_eq!(read(&members[1], TIMEOUT).await, Err(ForwardError::Stopped));

    let _ = members[2].raft.with_raft_state(|_| -> u8 { panic!("as the test intends") }).await;
    assert_eq!(stopped(&members[2].raft).await, Fatal::Panicked);
    for member in members {
        member.network.transport().stop().await;
    }
}

impl Follower for Member {
    type Network = Network<Types>;

    async fn start(network: &Network<Types>, file: SimulatedFile) -> Self {
        Self::on(
            network.clone(),
            2,
            String::new(),
            Disk::with_backend(file, 2, CLUSTER).expect("it can be opened"),
        )
        .await
    }

    async fn term(&self) -> u64 {
        self.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await.expect("raft runs")
    }

    async fn append(&self, term: u64, prev: Option<&Entry>, entries: &[Entry], commit: Option<&Entry>) {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: prev.map(|prev| convert(prev).log_id),
            entries: entries.iter().map(convert).collect(),
            leader_commit: commit.map(|commit| convert(commit).log_id),
        };
        assert_stored(self.raft.append_entries(request).await);
    }

    async fn install(&self, term: u64, entries: &[Entry]) {
        let mut leader = Machine::<Types, Map>::open(empty_disk(1)).expect("an empty map");
        apply(&mut leader, entries).await;
        let snapshot = leader.build_snapshot().await.expect("a snapshot");
        self.raft.install_full_snapshot(Vote::new_committed(term, 1), snapshot).await.expect("raft runs");
    }

    async fn compact(&self, index: u64) {
        self.raft.trigger().snapshot().await.expect("raft runs");
        let wait = self.raft.wait(PATIENCE);
        let purged = wait.metrics(|now| now.purged.is_some_and(|id| id.index >= index), "a purge");
        purged.await.expect("it is purged");
    }

    async fn map(&self, index: u64) -> BTreeMap<String, String> {
        self.has_applied(index).await;
        self.map.read(|map| map.0.clone())
    }

    async fn stop(self) {
        self.raft.shutdown().await.expect("it ends");
    }
}

pub(crate) async fn cut_power(cuts: Cuts) {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let network = Network::start(config(2).0, &cores).expect("valid settings");
    power_cuts::check::<Member>(&network, cuts).await;
    network.transport().stop().await;
}
