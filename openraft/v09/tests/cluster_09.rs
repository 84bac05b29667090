//! Members with openraft 0.9 in one process, over real sockets. `openraft/tests/processes/` kills them, and upgrades them.

#[path = "../../tests/both_versions/mod.rs"]
mod both_versions;
#[path = "../examples/map/mod.rs"]
mod map;
mod own_machine;
#[path = "../../tests/power_cuts/mod.rs"]
mod power_cuts;
#[path = "../../tests/scripted/mod.rs"]
mod scripted;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use both_versions::{CLUSTER, PATIENCE, TIMEOUT, config, cut_power, empty_disk};
use futures_util::future::join_all;
use map::{Map, Set, Types};
use openraft::error::{Fatal, RaftError};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{
    BasicNode, CommittedLeaderId, EntryPayload, LogId, Raft, RaftNetwork as Rpcs, RaftNetworkFactory,
    SnapshotPolicy, Vote,
};
use power_cuts::{Cuts, Entry, Follower, SimulatedFile};
use raftring::{Cores, CoresConfig, Fault, Injection, Side};
use raftring_openraft_09::{
    Disk, DiskError, ForwardError, Machine, Network, NodeAddress, State, redb, stopped,
};
use scripted::{SUCCESS, Scripted};

/// Also the time limit of openraft for an append.
const HEARTBEAT: Duration = Duration::from_millis(100);

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures");

/// The file that 0.10.0 has written with this version of openraft.
const OWN_FIXTURE: &str = "0.10.0-openraft-09.redb";

struct Member {
    id: u64,
    address: String,
    network: Network<Types>,
    raft: Raft<Types>,
    map: Machine<Types, Map>,
}

impl Member {
    async fn campaign(&self) {
        self.raft.trigger().elect().await.expect("it runs");
    }

    /// Starts a member at a new address.
    async fn open(id: u64, cores: &Cores, disk: Disk) -> Self {
        let (config, address) = config(id);
        let network = Network::start(config, cores).expect("valid settings");
        Self::on(network, id, address, disk).await
    }

    async fn on(network: Network<Types>, id: u64, address: String, disk: Disk) -> Self {
        let map = Machine::open(disk.clone()).expect("a map");
        Self::with(network, id, address, disk, map).await.expect("it starts")
    }

    #[expect(clippy::result_large_err, reason = "the error is openraft's")]
    async fn with(
        network: Network<Types>,
        id: u64,
        address: String,
        disk: Disk,
        map: Machine<Types, Map>,
    ) -> Result<Self, Fatal<u64>> {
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
        let raft = Raft::new(id, settings, network.clone(), disk, map.clone()).await?;
        network.serve(raft.clone());
        Ok(Self { id, address, network, raft, map })
    }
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
#[ignore = "long"]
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
        let member =
            Member::open(id, &cores, Disk::with_backend(file.clone(), id, CLUSTER).expect("an empty disk"))
                .await;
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

/// openraft credits a success or a conflict to the time of the call that returns it: see `millis_since_quorum_ack`.
#[tokio::test(flavor = "multi_thread")]
async fn a_response_to_an_earlier_call_counts_only_if_the_follower_still_follows() {
    const CONFLICT: &[u8] = &[0, 2];
    /// For member 3 in term 9.
    const HIGHER_VOTE: &[u8] = &[0, 3, 9, 3, 1];
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let (leader, address) = config(1);
    let mut network = Network::<Types>::start(leader, &cores).expect("valid settings");
    let mut follower = Scripted::start(&cores, &address);
    let cases = [
        (SUCCESS, None, None),
        (CONFLICT, None, None),
        (SUCCESS, Some(HIGHER_VOTE), Some(AppendEntriesResponse::HigherVote(Vote::new_committed(9, 3)))),
        (SUCCESS, Some(SUCCESS), Some(AppendEntriesResponse::Success)),
        (CONFLICT, Some(SUCCESS), Some(AppendEntriesResponse::Conflict)),
    ];
    for (late, to_heartbeat, expected) in cases {
        let mut connection = network.new_client(2, &BasicNode::new(&follower.address)).await;
        let mut call = async || {
            let [prev, entry] = [0, 1].map(|index| convert(&power_cuts::entry(1, index)));
            let (vote, prev_log_id) = (Vote::new_committed(1, 1), Some(prev.log_id));
            let request =
                AppendEntriesRequest { vote, prev_log_id, entries: vec![entry], leader_commit: None };
            connection.append_entries(request, RPCOption::new(TIMEOUT)).await.ok()
        };
        // openraft drops the first call.
        let append = tokio::select! {
            early = call() => panic!("{early:?} without a response"),
            append = follower.request() => append,
        };
        append.respond(late);
        let respond = async {
            let heartbeat = follower.request().await;
            match to_heartbeat {
                Some(response) => heartbeat.respond(response),
                None => drop(heartbeat),
            }
            std::future::pending().await
        };
        tokio::select! {
            result = call() => assert_eq!(result, expected),
            () = respond => {}
        }
    }
    network.transport().stop().await;
    follower.transport.stop().await;
}

/// openraft 0.9 never answers a write whose entry a snapshot has replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_at_a_former_leader_ends_when_it_gets_a_snapshot() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let mut members = cluster(&cores).await;
    join_all(members.drain(1..).map(Member::stop)).await;
    let former = members.remove(0);
    let mut machine = Machine::<Types, Map>::open(empty_disk(1)).expect("an empty map");
    let log_id = LogId::new(CommittedLeaderId::new(5, 2), 9);
    let voters = former.raft.metrics().borrow().membership_config.membership().clone();
    let entry = openraft::Entry { log_id, payload: EntryPayload::Membership(voters) };
    machine.apply([entry]).await.expect("it is applied");
    let snapshot = machine.build_snapshot().await.expect("a snapshot");

    let write = former.network.write(&former.raft, Set { key: "a".into(), value: "b".into() }, Duration::MAX);
    let replace = async {
        former.raft.wait(PATIENCE).log_index(Some(2), "the write").await.expect("it is appended");
        former.raft.install_full_snapshot(Vote::new_committed(5, 2), snapshot).await.expect("raft runs");
    };
    let (written, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, write), replace);
    assert_eq!(written, Ok(Err(ForwardError::OutcomeUnknown)));
    former.stop().await;
}

fn convert(Entry { term, index, value }: &Entry) -> openraft::Entry<Types> {
    let payload = EntryPayload::Normal(Set { key: index.to_string(), value: value.clone() });
    openraft::Entry { log_id: LogId::new(CommittedLeaderId::new(*term, 1), *index), payload }
}

async fn read_vote(disk: &mut Disk) -> Option<Vote<u64>> {
    RaftLogStorage::<Types>::read_vote(disk).await.expect("it can be read")
}

fn assert_stored(result: Result<AppendEntriesResponse<u64>, RaftError<u64>>) {
    let stored = result.expect("raft runs");
    assert!(stored.is_success(), "{stored}");
}

async fn apply(machine: &mut Machine<Types, Map>, entries: &[Entry]) {
    machine.apply(entries.iter().map(convert).collect::<Vec<_>>()).await.expect("they are applied");
}

/// The test for 0.10 cuts at every write of the same code. This one shows that the order of the steps is safe.
#[tokio::test]
#[ignore = "long"]
async fn a_power_cut_at_a_flush_loses_nothing() {
    cut_power(Cuts::AtFlushes).await;
}
