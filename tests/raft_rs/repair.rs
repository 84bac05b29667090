//! The repair in `docs/upgrade.md` of a cluster whose logs were begun with `MemStorage::new_with_conf_state`.

use raft::eraftpb::ConfState;
use raft::storage::MemStorage;
use raftring::raft_rs::{Refused, StepError, propose, propose_conf_change, round, tick};
use raftring::raftpb::ConfChange;

use crate::nodes::started;
use crate::replica::{Replica, converted, deliver, settle, tick_all};

fn start(id: u64, log: MemStorage) -> Replica {
    Replica::new(started(id, log), ())
}

/// Member 1 leads, and has committed a write.
fn cluster(voters: &[u64]) -> Vec<Replica> {
    let log = || MemStorage::new_with_conf_state((voters.to_vec(), vec![]));
    let mut all: Vec<_> = voters.iter().map(|id| start(*id, log())).collect();
    all[0].node.campaign().expect("it votes");
    settle(&mut all, Vec::new());
    write(&mut all, b"old");
    all
}

fn write(all: &mut [Replica], data: &[u8]) {
    propose(&mut all[0].node, Vec::new(), data.to_vec()).expect("it has a leader");
    (0..3).for_each(|_| tick_all(all));
}

fn add_voter(all: &mut [Replica], id: u64) {
    let change = ConfChange { node_id: Some(id), ..ConfChange::default() };
    propose_conf_change(&mut all[0].node, change).expect("it has a leader");
    settle(all, Vec::new());
}

/// Adds a member with an empty log, and returns its log after it has stopped.
fn refused_log(all: &mut [Replica], id: u64) -> MemStorage {
    add_voter(all, id);
    let mut joiner = start(id, MemStorage::new());
    for _ in 0..100 {
        tick(&mut all[0]).expect("no error");
        for message in all[0].rounds().into_iter().filter(|message| message.to == id) {
            joiner.receive(converted(message));
        }
        while joiner.node.has_ready() {
            if let Err(error) = round(&mut joiner) {
                assert!(matches!(error, StepError::Refused(Refused::FirstMembers(_))), "{error}");
                return joiner.node.store().clone();
            }
        }
        joiner.sent.drain(..).for_each(|message| deliver(all, converted(message)));
    }
    panic!("member {id} was not refused");
}

fn assert_all_agree(all: &mut [Replica]) {
    write(all, b"new");
    let voters: Vec<_> = all.iter().map(|replica| replica.node.raft.id).collect();
    for replica in all {
        assert_eq!(replica.voters()[0], voters);
        assert_eq!(replica.writes, [b"old", b"new"]);
    }
}

/// A cluster of one has no quorum without the refused member.
#[test]
fn a_refused_member_continues_with_the_initial_members_in_its_storage() {
    for initial in [&[1][..], &[1, 2, 3]] {
        let mut all = cluster(initial);
        let log = refused_log(&mut all, 4);
        log.wl().set_conf_state(ConfState::from((initial.to_vec(), vec![])));
        all.push(start(4, log));
        assert_all_agree(&mut all);
    }
}

#[test]
fn members_join_with_an_empty_log_after_every_member_has_compacted_its_log() {
    for leader in [1, 2] {
        let mut all = cluster(&[1, 2, 3]);
        for Replica { node, .. } in &all {
            node.store().wl().compact(node.raft.raft_log.applied).expect("the entries are there");
        }
        all[0].node.transfer_leader(leader);
        settle(&mut all, Vec::new());
        all.push(start(4, MemStorage::new()));
        add_voter(&mut all, 4);
        assert_all_agree(&mut all);
        assert_eq!(all[3].node.raft.leader_id, leader);
    }
}
