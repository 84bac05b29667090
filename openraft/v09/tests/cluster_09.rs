//! Members with openraft 0.9 in one process, over real sockets. `openraft/tests/processes/` kills them, and upgrades them.

#[path = "../examples/map/mod.rs"]
mod map;
#[path = "../../tests/power_cuts/mod.rs"]
mod power_cuts;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use map::{Map, Set, Types};
use openraft::error::Fatal;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine;
use openraft::{
    BasicNode, CommittedLeaderId, EntryPayload, LogId, Raft, RaftSnapshotBuilder, SnapshotPolicy, Vote,
};
use power_cuts::{Cuts, Entry, Follower, SimulatedFile};
use raftring::{Config, Cores, CoresConfig, Fault, Injection, Listen, Side};
use raftring_openraft_09::redb::{self, backends::InMemoryBackend};
use raftring_openraft_09::{Disk, ForwardError, Machine, Network, stopped};

/// How long anything may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const PATIENCE: Option<Duration> = Some(TIMEOUT);

/// The smallest frame limit there is.
const FRAME_BYTES_MAX: usize = 64 << 10;

/// Also the time limit of openraft for an append.
const HEARTBEAT: Duration = Duration::from_millis(100);

struct Member {
    id: u64,
    address: String,
    network: Network<Types>,
    raft: Raft<Types>,
    map: Machine<Types, Map>,
}

fn config(id: u64) -> (Config, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let mut config = Config::new(id, 0x1000);
    config.listen = Listen::Listener(listener);
    config.frames.frame_bytes_max = FRAME_BYTES_MAX;
    (config.dial_timeout, config.read_timeout, config.write_timeout) = (TIMEOUT, TIMEOUT, TIMEOUT);
    (config, address)
}

impl Member {
    async fn start(id: u64, cores: &Cores) -> Self {
        Self::open(id, cores, empty_disk()).await
    }

    /// Starts a member at a new address.
    async fn open(id: u64, cores: &Cores, disk: Disk) -> Self {
        let (config, address) = config(id);
        let network = Network::start(config, cores).expect("valid settings");
        Self::on(network, id, address, disk).await
    }

    async fn on(network: Network<Types>, id: u64, address: String, disk: Disk) -> Self {
        let map = Machine::open(disk.clone()).expect("a map");
        // Longer than any wait of a test, so no member starts an election by itself.
        let settings = openraft::Config {
            heartbeat_interval: HEARTBEAT.as_millis() as u64,
            election_timeout_min: 600_000,
            election_timeout_max: 900_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            ..openraft::Config::default()
        };
        let settings = Arc::new(settings.validate().expect("valid settings"));
        let raft = Raft::new(id, settings, network.clone(), disk, map.clone());
        let raft = raft.await.expect("it starts");
        network.serve(raft.clone());
        Self { id, address, network, raft, map }
    }

    async fn write(&self, key: &str, value: String) -> u64 {
        let written = self.raft.client_write(Set { key: key.to_owned(), value }).await;
        written.expect("the leader writes").log_id.index
    }

    async fn has_applied(&self, index: u64) {
        self.raft.wait(PATIENCE).applied_index_at_least(Some(index), "entries").await.expect("they arrive");
    }

    async fn stop(self) {
        self.raft.shutdown().await.expect("it ends");
        self.network.transport().stop().await;
    }
}

fn empty_disk() -> Disk {
    Disk::with_backend(InMemoryBackend::new()).expect("an empty disk")
}

async fn cluster(cores: &Cores) -> Vec<Member> {
    let members = join_all((1..=3).map(|id| Member::start(id, cores))).await;
    let nodes = members.iter().map(|member| (member.id, BasicNode::new(&member.address)));
    members[0].raft.initialize(nodes.collect::<BTreeMap<_, _>>()).await.expect("a new cluster");
    join_all(members.iter().map(|member| member.has_applied(1))).await;
    members
}

/// openraft drops each append after a heartbeat interval, and here none is answered so soon.
#[tokio::test(flavor = "multi_thread")]
async fn long_appends_and_snapshots_reach_a_slow_disk_over_a_slow_network() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let leader = Member::start(1, &cores).await;
    let nodes = BTreeMap::from([(1, BasicNode::new(&leader.address))]);
    leader.raft.initialize(nodes).await.expect("a new cluster");
    leader.has_applied(1).await;
    // Each entry is a part of one append.
    let value = |n: u64| n.to_string().repeat(40_000);
    for n in 0..6 {
        leader.write(&n.to_string(), value(n)).await;
    }
    let delay = Injection::new(Fault::Delay { min: HEARTBEAT * 2, max: HEARTBEAT * 2 });
    leader.network.transport().inject(delay.side(Side::Sending)).expect("valid");
    let mut slow = Vec::new();
    for id in [2, 3] {
        let file = SimulatedFile::default();
        let member = Member::open(id, &cores, Disk::with_backend(file.clone()).expect("an empty disk")).await;
        file.slow_down(HEARTBEAT + HEARTBEAT / 2);
        let added = leader.raft.add_learner(id, BasicNode::new(&member.address), false).await;
        let added = added.expect("it is added").log_id;
        let wait = leader.raft.wait(PATIENCE);
        let matched = wait.metrics(
            |now| now.replication.as_ref().is_some_and(|all| all.get(&id) >= Some(&Some(added))),
            "the leader learns that the entries are stored",
        );
        matched.await.expect("they are acknowledged");
        member.has_applied(added.index).await;
        assert!(member.map.read(|map| (0..6).all(|n| map.0[&n.to_string()] == value(n))));
        assert_eq!(member.raft.metrics().borrow().snapshot.is_some(), id == 3);
        slow.push(member);
        // The next member gets a snapshot of several parts.
        leader.compact(added.index).await;
    }
    for member in slow.into_iter().chain([leader]) {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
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
    let largest = &too_large[..members[1].network.transport().request_bytes_max() - 1024 - 7];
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

fn convert(Entry { term, index, value }: &Entry) -> openraft::Entry<Types> {
    let payload = EntryPayload::Normal(Set { key: index.to_string(), value: value.clone() });
    openraft::Entry { log_id: LogId::new(CommittedLeaderId::new(*term, 1), *index), payload }
}

impl Follower for Member {
    type Network = Network<Types>;

    async fn start(network: &Network<Types>, file: SimulatedFile) -> Self {
        Self::on(network.clone(), 2, String::new(), Disk::with_backend(file).expect("it can be opened")).await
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
        let stored = self.raft.append_entries(request).await.expect("raft runs");
        assert!(stored.is_success(), "{stored}");
    }

    async fn install(&self, term: u64, entries: &[Entry]) {
        let mut leader = Machine::<Types, Map>::open(empty_disk()).expect("an empty map");
        leader.apply(entries.iter().map(convert).collect::<Vec<_>>()).await.expect("they are applied");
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

/// The test for 0.10 cuts at every write of the same code. This one shows that the order of the steps is safe.
#[tokio::test]
#[ignore = "long"]
async fn a_power_cut_at_a_flush_loses_nothing() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let network = Network::start(config(2).0, &cores).expect("valid settings");
    power_cuts::check::<Member>(&network, Cuts::AtFlushes).await;
    network.transport().stop().await;
}
