//! Members whose messages the test delivers: retried proposals, joint changes, and errors that end a member.

use std::mem;
use std::time::{Duration, Instant};

use raft::eraftpb::{Entry, EntryType, HardState, Message, MessageType, Snapshot};
use raft::storage::MemStorage;
use raft::{RawNode, ReadState};
use raftring::GroupId;
use raftring::raft_rs::{
    Inbox, Mail, Member, Members, Proposals, RETRY_BYTES_MAX, StepError, apply_conf_change, from_raft_rs,
    propose_all, propose_conf_change_v2, receive, round, tick, try_run,
};
use raftring::raftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use crate::nodes::{member, node_in};

const LONG: Duration = Duration::from_secs(3_600);

/// Stands for a full disk.
const FULL: StepError = StepError::Raft(raft::Error::Store(raft::StorageError::Unavailable));

struct Replica {
    node: RawNode<MemStorage>,
    sent: Vec<Message>,
    proposals: Proposals<()>,
    applied: Vec<Vec<u8>>,
    answered: usize,
    is_full: bool,
}

impl Replica {
    fn new(id: u64, voters: &[u64]) -> Self {
        let (node, proposals) = (member(id, voters, 0), Proposals::new(LONG));
        Self { node, sent: Vec::new(), proposals, applied: Vec::new(), answered: 0, is_full: false }
    }

    /// Returns what it has sent.
    fn rounds(&mut self) -> Vec<Message> {
        while self.node.has_ready() {
            round(self).expect("no error");
        }
        mem::take(&mut self.sent)
    }

    fn write(&mut self, data: &[u8]) {
        self.proposals.propose_retrying(&mut self.node, data.to_vec(), ()).expect("it has a leader");
    }

    fn check_disk(&self) -> Result<(), StepError> {
        if self.is_full { Err(FULL) } else { Ok(()) }
    }

    /// The voters, and those that a joint change replaces.
    fn voters(&self) -> [Vec<u64>; 2] {
        let members = self.node.raft.prs().conf().to_conf_state();
        let mut voters = [members.voters, members.voters_outgoing];
        voters.iter_mut().for_each(|ids| ids.sort_unstable());
        voters
    }
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = StepError;

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        for entry in entries {
            self.answered += usize::from(self.proposals.applied(&entry).is_some());
            if entry.get_entry_type() != EntryType::EntryNormal {
                apply_conf_change(&mut self.node, &entry)?;
            } else if !entry.data.is_empty() {
                self.applied.push(entry.data);
            }
        }
        Ok(())
    }

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }

    fn try_ticked(&mut self) -> Result<(), StepError> {
        self.proposals.retry(&mut self.node);
        self.check_disk()
    }

    fn try_read_confirmed(&mut self, _: ReadState) -> Result<(), StepError> {
        self.check_disk()
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.sent.extend(messages);
    }

    fn save(&mut self, entries: &[Entry], _: Option<&HardState>, _: bool) -> Result<(), StepError> {
        self.node.store().wl().append(entries).map_err(StepError::Raft)
    }

    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), StepError> {
        unreachable!("every log is complete")
    }
}

/// Members 1 to `count`, of which the first three vote and the first one leads.
fn cluster(count: u64) -> Vec<Replica> {
    let mut all: Vec<_> = (1..=count).map(|id| Replica::new(id, &[1, 2, 3])).collect();
    all[0].node.campaign().expect("it votes");
    settle(&mut all, Vec::new());
    all
}

/// Delivers these messages, and all that follow.
fn settle(all: &mut [Replica], mut messages: Vec<Message>) {
    loop {
        messages.extend(all.iter_mut().flat_map(Replica::rounds));
        if messages.is_empty() {
            return;
        }
        for message in messages.drain(..) {
            let (to, mut mail) = (message.to as usize - 1, Mail::<()>::default());
            mail.messages.push(from_raft_rs(message).expect("etcd has it"));
            receive(&mut all[to], &mut mail).expect("no error");
        }
    }
}

fn tick_all(all: &mut [Replica]) {
    all.iter_mut().try_for_each(tick).expect("no error");
    settle(all, Vec::new());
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
        assert_eq!(all[2].answered, 1);
        (0..2).for_each(|_| tick_all(&mut all));
        assert!(all.iter().all(|replica| replica.applied == [&b"in time"[..], b"first", b"second"]));
        assert_eq!(all[2].answered, 3);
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
    assert!(all.iter().all(|replica| replica.applied == [[1], [2]]));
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
            assert_eq!(replica.applied, [b"data"], "{transition:?}, without {old}");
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
        let mut replica = Replica { is_full: true, ..Replica::new(1, &[1]) };
        replica.node.campaign().expect("it is alone");
        let inbox = Inbox::new();
        tasks.into_iter().for_each(|task| inbox.push_report(task));
        let ended = try_run(&mut replica, &inbox, tick, |replica, task| task(replica));
        assert_eq!(ended.map_err(|error| error.to_string()), Err(FULL.to_string()));
        assert!(replica.applied.is_empty() && replica.node.raft.raft_log.last_index() <= 2);
        assert!(inbox.push(write, 0).is_err());
    }
}

#[test]
fn an_error_of_a_tick_ends_only_the_member_of_its_group() {
    let mut members = Members::<Replica, ()>::new(LONG);
    for id in [1, 2].map(GroupId) {
        members.insert(id, Replica { is_full: id.0 == 2, ..Replica::new(1, &[1]) }, members.inbox(id));
    }
    let now = Instant::now();
    let stopped = [now, now + LONG].map(|now| members.turn_at(now, || (), |_, ()| ()));
    assert!(matches!(stopped.each_ref().map(Vec::as_slice), [[], [(GroupId(2), ..)]]));
    assert!(members.get_mut(GroupId(1)).is_some() && members.get_mut(GroupId(2)).is_none());
}
