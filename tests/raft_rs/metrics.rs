//! The metrics `raftring_member_*`, of one member and of many groups.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use raft::eraftpb::Entry;
use raftring::metrics::{MemberMetrics, MemberState};
use raftring::raft_rs::{Inbox, Mail, Members, Saves, StepError, propose_all, receive, round, run, tick};
use raftring::{Config, Cores, CoresConfig, GroupId, StopOnDrop, Transport};

use crate::nodes::node;
use crate::replica::{self, Hooks};

const SYNC: Duration = Duration::from_millis(2);

/// Exports the metrics by a transport.
struct Metered {
    transport: Transport,
    applied_index: Option<u64>,
}

type Replica = replica::Replica<Metered>;

impl Hooks for Metered {
    fn metrics(&self) -> Option<&MemberMetrics> {
        Some(&self.transport.metrics().member)
    }

    fn applied_index(&self) -> Option<u64> {
        self.applied_index
    }

    fn before_save(&mut self, _: &[Entry], sync: bool) -> Result<(), StepError> {
        thread::sleep(SYNC * u32::from(sync));
        Ok(())
    }
}

/// Member 1 of `voters` in term 1. Of its 3 entries 2 are committed.
fn start(transport: &Transport, voters: &[u64]) -> Replica {
    Replica::new(node(voters, 3), Metered { transport: transport.clone(), applied_index: None })
}

fn count_rounds(replica: &mut Replica) -> u32 {
    let mut count = 0;
    while replica.node.has_ready() {
        round(replica).expect("no error");
        count += 1;
    }
    count
}

fn transport() -> StopOnDrop {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let started = Transport::start(Config::new(1, 0x1000), &cores, Arc::new(Inbox::<()>::new()));
    started.expect("it starts").stop_on_drop()
}

fn value(transport: &Transport, name: &str) -> Option<f64> {
    let series = format!("raftring_member_{name}{{Local=\"1\"}} ");
    transport.metrics_text().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// The gauges and the counter.
fn state(transport: &Transport) -> [Option<f64>; 6] {
    ["term", "has_leader", "is_leader", "commit_index", "applied_index", "leader_changes_total"]
        .map(|name| value(transport, name))
}

#[test]
fn rounds_and_ticks_record_the_state_and_the_times() {
    let transport = transport();
    assert!(!transport.metrics_text().contains("raftring_member_"));
    let mut replica = start(&transport, &[1]);
    tick(&mut replica).expect("no error");
    assert_eq!(state(&transport), [1.0, 0.0, 0.0, 2.0, 0.0, 0.0].map(Some));
    assert_eq!(value(&transport, "ticks_total"), Some(1.0));

    let mut rounds = count_rounds(&mut replica);
    assert_eq!(value(&transport, "sync_seconds_count"), None);
    replica.node.campaign().expect("it is alone");
    rounds += count_rounds(&mut replica);
    assert_eq!(state(&transport), [2.0, 1.0, 1.0, 4.0, 4.0, 1.0].map(Some));
    assert_eq!(value(&transport, "round_seconds_count"), Some(rounds.into()));
    assert_eq!(value(&transport, "sync_seconds_count"), Some(1.0));
    assert!(value(&transport, "sync_seconds_sum") >= Some(SYNC.as_secs_f64()));
    assert!(value(&transport, "round_seconds_sum") >= value(&transport, "sync_seconds_sum"));

    let inbox = Inbox::<()>::new();
    inbox.close();
    run(&mut replica, &inbox, Duration::from_secs(60), |_, ()| ()).expect("no error");
    assert_eq!(state(&transport), [None, None, None, None, None, Some(1.0)]);
}

#[test]
fn an_asynchronous_write_is_recorded_when_it_completes() {
    let transport = transport();
    let mut replica = Replica { saves: Some(Saves::new()), ..start(&transport, &[1]) };
    replica.node.campaign().expect("it is alone");
    replica.rounds();
    propose_all(&mut replica.node, [vec![1], vec![2]]).expect("it leads");
    replica.rounds();
    assert_eq!(value(&transport, "sync_seconds_count"), Some(1.0), "only that of the election");
    replica.saved = 1;
    receive(&mut replica, &mut Mail::<()>::default()).expect("no error");
    assert_eq!(value(&transport, "sync_seconds_count"), Some(2.0));
    assert!(value(&transport, "sync_seconds_sum") >= Some(2.0 * SYNC.as_secs_f64()));
}

#[test]
fn a_state_machine_on_another_thread_reports_its_own_applied_index() {
    let transport = transport();
    let mut replica = start(&transport, &[1]);
    replica.hooks.applied_index = Some(1);
    replica.node.campaign().expect("it is alone");
    replica.rounds();
    let indexes = || ["commit_index", "applied_index"].map(|name| value(&transport, name));
    assert_eq!(indexes(), [Some(4.0), Some(1.0)]);
    replica.hooks.applied_index = Some(4);
    tick(&mut replica).expect("no error");
    assert_eq!(indexes(), [Some(4.0), Some(4.0)]);
}

#[test]
fn many_groups_share_one_series_of_each_metric() {
    for in_background in [false, true] {
        let transport = transport();
        let mut members = Members::<Replica, ()>::new(Duration::from_secs(1));
        // Three of four groups have a leader.
        for id in (1..=100).map(GroupId) {
            let mut replica = start(&transport, if id.0 > 25 { &[1] } else { &[1, 2] });
            replica.node.campaign().expect("it votes");
            members.insert(id, replica, members.inbox(id));
        }
        let begin = Instant::now();
        for (seconds, synced) in [(0, 0), (1, 0), (1, 1)] {
            let now = begin + Duration::from_secs(seconds);
            let stopped = match in_background {
                true => members.turn_with_at(now, synced, || Ok(1), |_, ()| ()).expect("no error"),
                false => members.turn_at(now, || (), |_, ()| ()),
            };
            assert!(stopped.is_empty());
        }
        assert_eq!(state(&transport), [175.0, 0.75, 75.0, 350.0, 350.0, 75.0].map(Some));
        assert_eq!(value(&transport, "sync_seconds_count"), Some(1.0));
        assert_eq!(value(&transport, "round_seconds_count"), Some(3.0));
        assert_eq!(value(&transport, "ticks_total"), Some(1.0));
        let families = transport.families();
        let own = families.iter().filter(|family| family.name.starts_with("raftring_member_"));
        let samples = own.map(|family| family.samples.len());
        assert_eq!(samples.collect::<Vec<_>>(), [1; 9]);

        (1..=26).for_each(|id| drop(members.remove(GroupId(id))));
        assert_eq!(state(&transport), [148.0, 1.0, 74.0, 296.0, 296.0, 75.0].map(Some));
    }
}

#[test]
fn a_leader_counts_once_in_its_term() {
    let transport = transport();
    let changes =
        [(1, true), (1, false), (1, true), (2, false), (3, true), (4, true)].map(|(term, has_leader)| {
            transport.metrics().member.report(MemberState { term, has_leader, ..MemberState::default() });
            value(&transport, "leader_changes_total")
        });
    assert_eq!(changes, [1.0, 1.0, 1.0, 1.0, 2.0, 3.0].map(Some));
}
