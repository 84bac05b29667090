//! Members whose messages the test delivers: retried proposals, joint changes, and errors that stop a member.

use std::time::{Duration, Instant};

use raft::eraftpb::{Entry, MessageType};
use raftring::GroupId;
use raftring::internals::RETRY_BYTES_MAX;
use raftring::raft_rs::{Inbox, Members, Proposals, StepError, propose_all, propose_conf_change_v2, try_run};
use raftring::raftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use crate::nodes::{member, node_in};
use crate::replica::{self, FULL, Hooks, settle, tick_all};

const LONG: Duration = Duration::from_secs(3_600);

/// Clients whose writes are retried.
struct Clients {
    proposals: Proposals<()>,
    answered: usize,
    is_disk_full: bool,
}

type Replica = replica::Replica<Clients>;

impl Clients {
    fn check_disk(&self) -> Result<(), StepError> {
        if self.is_disk_full { Err(FULL) } else { Ok(()) }
    }
}

impl Hooks for Clients {
    fn before_apply(&mut self, entry: &Entry) {
        self.answered += usize::from(self.proposals.applied(entry).is_some());
    }

    fn ticked(replica: &mut Replica) -> Result<(), StepError> {
        replica.hooks.proposals.retry(&mut replica.node);
        replica.hooks.check_disk()
    }

    fn read_confirmed(&mut self) -> Result<(), StepError> {
        self.check_disk()
    }
}

impl Replica {
    fn write(&mut self, data: &[u8]) {
        self.hooks.proposals.propose_retrying(&mut self.node, data.to_vec(), ()).expect("it has a leader");
    }
}

fn start(id: u64, voters: &[u64], is_disk_full: bool) -> Replica {
    Replica::new(
        member(id, voters, 0),
        Clients { proposals: Proposals::new(LONG), answered: 0, is_disk_full },
    )
}

/// Members 1 to `count`, of which the first three vote and the first one leads.
fn cluster(count: u64) -> Vec<Replica> {
    let mut all: Vec<_> = (1..=count).map(|id| start(id, &[1, 2, 3], false)).collect();
    all[0].node.campaign().expect("it votes");
    settle(&mut all, Vec::new());
    all
}

#[test]
fn a_write_that_is_late_for_its_leader_is_applied_once() {
    // Member 1 forwards the late message to the next leader, or leads again itself.
    for leaders in [&[2][..], &[2, 1]] {
        let mut all = cluster(3);
        all[2].write(b"in time");
        settle(&mut all, Vec::new());
        all[2].write(b"first");
        all[2].write(b"second");
        let late = all[2].rounds();
        assert!(
            late.len() == 2 && late.iter().all(|message| message.get_msg_type() == MessageType::MsgPropose)
        );
        for next in leaders {
            all.iter_mut().for_each(|replica| replica.node.transfer_leader(*next));
            settle(&mut all, Vec::new());
            assert_eq!(all[2].node.raft.leader_id, *next);
        }
        settle(&mut all, late);
        assert_eq!(all[2].hooks.answered, 1);
        (0..2).for_each(|_| tick_all(&mut all));
        assert!(all.iter().all(|replica| replica.writes == [&b"in time"[..], b"first", b"second"]));
        assert_eq!(all[2].hooks.answered, 3);
    }
}

#[test]
fn a_write_is_not_retried_if_a_snapshot_may_contain_it() {
    for (skipped, retried) in [(0, 1), (1, 0)] {
        let (mut node, mut proposals) = (node_in(4), Proposals::new(LONG));
        let next = node.raft.raft_log.committed + 1;
        proposals.propose_retrying(&mut node, b"data".to_vec(), ()).expect("it leads");
        proposals.applied(&Entry { term: node.raft.term + 1, index: next + skipped, ..Entry::default() });
        proposals.retry(&mut node);
        assert_eq!(node.raft.raft_log.last_index(), next + retried);
    }
}

#[test]
fn the_data_that_is_kept_for_retries_is_bounded() {
    let (mut node, mut proposals) = (node_in(5), Proposals::new(Duration::ZERO));
    proposals.propose_retrying(&mut node, vec![1], ()).expect("there is room");
    let entry = node.raft.raft_log.all_entries().pop().expect("it was appended");
    let refused = proposals.propose_retrying(&mut node, vec![0; RETRY_BYTES_MAX], ());
    assert!(matches!(refused, Err(StepError::Busy)), "{refused:?}");
    assert_eq!(proposals.applied(&entry), Some(()));
    proposals.propose_retrying(&mut node, vec![0; RETRY_BYTES_MAX], ()).expect("it is alone");
    proposals.expire();
    proposals.propose_retrying(&mut node, vec![1], ()).expect("there is room again");
}

#[test]
fn several_entries_are_forwarded_in_one_message() {
    let mut all = cluster(3);
    propose_all(&mut all[1].node, [vec![1], vec![2]]).expect("it has a leader");
    let forwarded = all[1].rounds();
    assert_eq!(forwarded.len(), 1);
    settle(&mut all, forwarded);
    assert!(all.iter().all(|replica| replica.writes == [[1], [2]]));
}

#[test]
fn a_member_replaces_a_follower_or_the_leader_in_one_change() {
    use ConfChangeTransition::{Auto, JointExplicit};
    let step = |kind: ConfChangeType, id| ConfChangeSingle { r#type: Some(kind as i32), node_id: Some(id) };
    for (transition, old, new) in [(Auto, 3, [1, 2, 4]), (Auto, 1, [2, 3, 4]), (JointExplicit, 3, [1, 2, 4])]
    {
        let mut all = cluster(4);
        let changes =
            vec![step(ConfChangeType::ConfChangeAddNode, 4), step(ConfChangeType::ConfChangeRemoveNode, old)];
        let change = ConfChangeV2 { transition: Some(transition as i32), changes, context: None };
        propose_conf_change_v2(&mut all[1].node, &change).expect("it is forwarded");
        settle(&mut all, Vec::new());
        if transition == JointExplicit {
            assert_eq!(all[3].voters(), [new, [1, 2, 3]]);
            assert_eq!(propose_conf_change_v2(&mut all[0].node, &change), Err(raft::Error::ProposalDropped));
            propose_conf_change_v2(&mut all[0].node, &ConfChangeV2::default()).expect("it leaves");
        }
        // The entry by which the leader leaves follows a heartbeat.
        (0..2).for_each(|_| tick_all(&mut all));
        all[3].write(b"data");
        settle(&mut all, Vec::new());
        for replica in new.map(|id| &all[id as usize - 1]) {
            assert_eq!(replica.voters(), [new.to_vec(), Vec::new()]);
            assert_eq!(replica.writes, [b"data"], "{transition:?}, without {old}");
        }
    }
}

#[test]
fn an_error_of_a_task_a_tick_or_a_read_ends_the_member() {
    type Task = fn(&mut Replica) -> Result<(), StepError>;
    let write: Task = |replica| propose_all(&mut replica.node, [vec![1]]);
    let read: Task = |replica| {
        replica.node.read_index(vec![1]);
        Ok(())
    };
    for (tasks, tick) in
        [(vec![write, |_| Err(FULL), write], LONG), (vec![read], LONG), (vec![], Duration::ZERO)]
    {
        let mut replica = start(1, &[1], true);
        replica.node.campaign().expect("it is alone");
        let inbox = Inbox::new();
        tasks.into_iter().for_each(|task| inbox.push_report(task));
        let ended = try_run(&mut replica, &inbox, tick, |replica, task| task(replica));
        assert_eq!(ended.map_err(|error| error.to_string()), Err(FULL.to_string()));
        assert!(replica.writes.is_empty() && replica.node.raft.raft_log.last_index() <= 2);
        assert!(inbox.push(write, 0).is_err());
    }
}

#[test]
fn an_error_of_a_tick_ends_only_the_member_of_its_group() {
    let mut members = Members::<Replica, ()>::new(LONG);
    for id in [1, 2].map(GroupId) {
        members.insert(id, start(1, &[1], id.0 == 2), members.inbox(id));
    }
    let now = Instant::now();
    let stopped = [now, now + LONG].map(|now| members.turn_at(now, || (), |_, ()| ()));
    assert!(matches!(stopped.each_ref().map(Vec::as_slice), [[], [(GroupId(2), ..)]]));
    assert!(members.get_mut(GroupId(1)).is_some() && members.get_mut(GroupId(2)).is_none());
}
