//! Clients that wait for their proposals, and members that are run until their inbox is closed.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use raft::eraftpb::{Entry, Message};
use raft::storage::MemStorage;
use raft::{RawNode, StateRole};
use raftring::internals::PROPOSALS_MAX;
use raftring::raft_rs::{Inbox, Proposals, Refused, StepError, propose_conf_change, run};
use raftring::raftpb::ConfChange;
use raftring::{MemberId, Origin, Raft, Via};

use crate::nodes::{member, node_in, started};
use crate::replica::{self, Hooks, converted};

const LONG: Duration = Duration::from_secs(3_600);

const TICK: Duration = Duration::from_millis(10);

/// A proposal and the client that waits for it.
fn proposed(proposals: &mut Proposals<Sender<()>>, node: &mut RawNode<MemStorage>) -> (Entry, Receiver<()>) {
    let (client, answer) = channel();
    proposals.propose(node, b"data".to_vec(), client).expect("it leads");
    (node.raft.raft_log.all_entries().pop().expect("it was appended"), answer)
}

/// Whether the client knows that nothing will answer it.
fn is_dropped(answer: &Receiver<()>) -> bool {
    matches!(answer.try_recv(), Err(std::sync::mpsc::TryRecvError::Disconnected))
}

#[test]
fn each_client_is_found_once_and_only_by_the_member_that_has_it() {
    let mut node = node_in(4);
    let (mut ours, mut others) = (Proposals::new(LONG), Proposals::new(LONG));
    let (first, _waits) = proposed(&mut ours, &mut node);
    let (second, _waits_too) = proposed(&mut ours, &mut node);
    let (theirs, _waits_there) = proposed(&mut others, &mut node);
    assert!(ours.applied(&second).is_some() && ours.applied(&second).is_none());
    assert!(ours.applied(&theirs).is_none() && others.applied(&first).is_none());
    assert!(ours.applied(&first).is_some());
    assert!(ours.applied(&Entry::default()).is_none());
}

#[test]
fn clients_whose_entries_are_lost_or_late_learn_of_it() {
    let mut node = node_in(4);
    let mut proposals = Proposals::new(LONG);
    let (entry, answer) = proposed(&mut proposals, &mut node);
    proposals.expire();
    assert!(!is_dropped(&answer));
    // The first entry of the next leader.
    assert!(proposals.applied(&Entry { term: entry.term + 1, ..Entry::default() }).is_none());
    assert!(is_dropped(&answer));

    let mut proposals = Proposals::new(Duration::ZERO);
    let (_, answer) = proposed(&mut proposals, &mut node);
    proposals.expire();
    assert!(is_dropped(&answer));
}

#[test]
fn clients_are_bounded() {
    let mut node = node_in(4);
    let mut proposals = Proposals::new(LONG);
    for _ in 0..PROPOSALS_MAX {
        proposals.propose(&mut node, Vec::new(), ()).expect("there is room");
    }
    assert!(matches!(proposals.propose(&mut node, Vec::new(), ()), Err(StepError::Busy)));
}

/// Messages go into the inboxes of the other members.
struct Network(Arc<Vec<Inbox<Task>>>);

type Replica = replica::Replica<Network>;
type Task = Box<dyn FnOnce(&mut Replica) + Send>;

impl Hooks for Network {
    fn send(replica: &mut Replica, messages: Vec<Message>) {
        let from = Origin { peer: MemberId(replica.node.raft.id), via: Via::Message, proposals: false };
        for message in messages {
            replica.hooks.0[message.to as usize - 1].process(from, &mut vec![converted(message)]);
        }
    }
}

type Ended = JoinHandle<Result<StateRole, StepError>>;

fn start(node: RawNode<MemStorage>, inboxes: &Arc<Vec<Inbox<Task>>>, tick: Duration) -> Ended {
    let inboxes = Arc::clone(inboxes);
    thread::spawn(move || {
        let own = node.raft.id as usize - 1;
        let mut replica = Replica::new(node, Network(Arc::clone(&inboxes)));
        run(&mut replica, &inboxes[own], tick, |replica, task| task(replica))?;
        Ok(replica.node.raft.state)
    })
}

/// Runs a task on the thread of a member.
fn ask<T: Send + 'static>(inbox: &Inbox<Task>, task: impl FnOnce(&mut Replica) -> T + Send + 'static) -> T {
    let (answer, answered) = channel();
    let task = move |replica: &mut Replica| answer.send(task(replica)).expect("the test waits");
    inbox.push(Box::new(task), 0).unwrap_or_else(|_| panic!("it is open"));
    answered.recv().expect("it runs")
}

fn leads(replica: &mut Replica) -> bool {
    replica.node.raft.state == StateRole::Leader
}

#[test]
fn a_leader_whose_inbox_is_closed_transfers_its_leadership_first() {
    let inboxes = Arc::new((0..3).map(|_| Inbox::new()).collect::<Vec<_>>());
    // Without ticks there is no other election, and the transfer does not time out.
    let mut threads: Vec<_> = (1..=3).map(|id| start(member(id, &[1, 2, 3], 0), &inboxes, LONG)).collect();
    let leader = 0;
    ask(&inboxes[leader], |replica| replica.node.campaign()).expect("it is a voter");
    while !ask(&inboxes[leader], leads) {}
    inboxes[leader].close();
    let ended = threads.remove(leader).join().expect("no panic");
    assert_eq!(ended.expect("no error"), StateRole::Follower);
    assert!(inboxes[leader].push(Box::new(|_| {}), 0).is_err());
    while !inboxes[1..].iter().any(|inbox| ask(inbox, leads)) {}
    // The new leader would wait for a transfer to a member that has ended.
    for inbox in &inboxes[1..] {
        ask(inbox, |replica| replica.node.raft.become_follower(100, raft::INVALID_ID));
    }
    inboxes.iter().for_each(Inbox::close);
    threads.into_iter().for_each(|thread| _ = thread.join().expect("no panic").expect("no error"));
}

/// It would take itself for the only member, and lead in the term of another leader.
#[test]
fn a_member_that_gets_a_log_without_the_first_members_ends() {
    let inboxes = Arc::new((0..4).map(|_| Inbox::new()).collect::<Vec<_>>());
    // Only their storage knows them.
    let first: Vec<_> = (1..=3).map(|id| start(member(id, &[1, 2, 3], 0), &inboxes, TICK)).collect();
    let fourth = start(started(4, MemStorage::new()), &inboxes, TICK);
    while !fourth.is_finished() {
        for inbox in &inboxes[..3] {
            let change = ConfChange { node_id: Some(4), ..ConfChange::default() };
            let _ = ask(inbox, |replica| propose_conf_change(&mut replica.node, change));
        }
        thread::sleep(TICK);
    }
    let ended = fourth.join().expect("no panic");
    assert!(matches!(ended, Err(StepError::Refused(Refused::FirstMembers(_)))), "{ended:?}");
    inboxes.iter().for_each(Inbox::close);
    first.into_iter().for_each(|thread| _ = thread.join().expect("no panic").expect("no error"));
}
