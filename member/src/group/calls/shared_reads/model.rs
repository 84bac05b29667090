//! The order in which raft threads publish, under all interleavings with a caller and the I/O threads.

use std::rc::Rc;
use std::sync::mpsc::{Receiver, channel};

use loom::sync::Mutex;
use loom::thread;
use raftring::raft_rs::from_raft_rs;

use super::*;

const NOW: Duration = Duration::ZERO;

/// The index of the last applied entry.
struct Applied(u64);

impl StateMachine for Applied {
    type Answer = ();

    fn apply(&mut self, _: crate::Entry<'_>) {}

    fn save(&self, _: &mut dyn std::io::Write) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn restore(self, _: &mut dyn std::io::BufRead) -> std::io::Result<Self> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

type Batch = Vec<Work<Applied>>;

/// Member 1 leads three voters in term 1, and entry 1 is applied everywhere.
struct Cluster {
    leader: Mutex<SharedReads<Applied>>,
    follower: Mutex<SharedReads<Applied>>,
    /// Both ends of the queue of the leader's applier.
    queue: Sender<Batch>,
    queued: Receiver<Batch>,
    /// The last entry that any client may have seen.
    seen: Mutex<u64>,
}

#[derive(Clone, Copy)]
enum Step {
    /// The leader's raft thread publishes that entry 2 is committed,
    PublishCommit,
    /// tells member 3, whose client sees the entry,
    SendCommit,
    /// passes it to its own applier,
    Queue,
    /// and publishes that.
    PublishQueued,
    /// The follower's raft thread publishes term 2,
    PublishTerm,
    /// and votes for member 3, whose client then sees entry 3.
    SendVote,
}

const fn published(term: u64, committed: u64, may_confirm: bool) -> PublishedState {
    let marks = crate::wire::health::HeartbeatMarks {
        flags: 0,
        successors: 0,
        preferred_successors: 0,
        committed: 0,
    };
    PublishedState { term, committed, may_confirm, marks, time: NOW }
}

fn lock<T>(mutex: &Mutex<T>) -> loom::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no thread has panicked")
}

impl Cluster {
    fn new() -> Self {
        let config = Config::new("model", "http://a:1", ["http://a:1"]);
        let (queue, queued) = channel();
        let [leader, follower] = [1, 2].map(|id| {
            let mut shared_reads = SharedReads::open(&config, id, 1, Some(queue.clone()));
            shared_reads.set_voters(1..=3);
            shared_reads.publish(published(1, 1, id == 1));
            shared_reads.note_queued(1);
            Mutex::new(shared_reads)
        });
        Self { leader, follower, queue, queued, seen: Mutex::new(1) }
    }

    fn step(&self, step: Step) {
        let show = |index: u64| {
            let mut seen = lock(&self.seen);
            *seen = index.max(*seen);
        };
        match step {
            Step::PublishCommit => lock(&self.leader).publish(published(1, 2, true)),
            Step::SendCommit => show(2),
            Step::Queue => {
                // loom switches threads only at its own locks.
                let _turn = lock(&self.leader);
                self.queue.send(vec![Work::Notify]).expect("the queue is open");
            }
            Step::PublishQueued => drop(lock(&self.leader).note_queued(2)),
            Step::PublishTerm => lock(&self.follower).publish(published(2, 1, false)),
            Step::SendVote => show(3),
        }
    }

    /// A caller, and the I/O threads that carry its round.
    fn read(&self, outcome: Sender<bool>) {
        let seen = *lock(&self.seen);
        let read: Read<Applied> =
            Box::new(move |state| _ = outcome.send(state.is_ok_and(|state| state.0 >= seen)));
        let Ok(mut messages) = lock(&self.leader).submit(read, NOW) else {
            panic!("the leader refuses a read")
        };
        for shared_reads in [&self.follower, &self.leader] {
            let Some(Ok(message)) = messages.into_iter().next().map(from_raft_rs) else { return };
            messages = lock(shared_reads).receive(&message, NOW).unwrap_or_default();
        }
    }
}

/// Returns how many interleavings give a current read, and how many a stale one.
fn explore(leader: [Step; 4], follower: [Step; 2]) -> (usize, usize) {
    let (outcome, outcomes) = channel();
    let model = move || {
        let cluster = Rc::new(Cluster::new());
        let threads = [leader.to_vec(), follower.to_vec()].map(|steps| {
            let cluster = Rc::clone(&cluster);
            thread::spawn(move || {
                for step in steps {
                    cluster.step(step);
                }
            })
        });
        cluster.read(outcome.clone());
        for thread in threads {
            thread.join().expect("no panic");
        }
        let mut state = Applied(1);
        for work in cluster.queued.try_iter().flatten() {
            match work {
                Work::Read(read) => read(Ok(&state)),
                _ => state.0 = 2,
            }
        }
    };
    loom::model(model);
    let (current, stale): (Vec<bool>, Vec<bool>) = outcomes.try_iter().partition(|is_current| *is_current);
    (current.len(), stale.len())
}

#[test]
fn no_read_is_stale_if_each_step_is_published_in_the_order_of_the_node() {
    use Step::*;
    let (current, stale) =
        explore([PublishCommit, SendCommit, Queue, PublishQueued], [PublishTerm, SendVote]);
    assert!(current > 0 && stale == 0, "{stale} stale reads beside {current} current ones");
}

#[test]
fn each_other_order_gives_a_stale_read() {
    use Step::*;
    for (leader, follower) in [
        ([SendCommit, PublishCommit, Queue, PublishQueued], [PublishTerm, SendVote]),
        ([PublishCommit, SendCommit, PublishQueued, Queue], [PublishTerm, SendVote]),
        ([PublishCommit, SendCommit, Queue, PublishQueued], [SendVote, PublishTerm]),
    ] {
        assert!(explore(leader, follower).1 > 0);
    }
}
