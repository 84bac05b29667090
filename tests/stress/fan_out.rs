//! Tasks on several cores and plain threads send appends to dozens of followers, which are moved, removed and added meanwhile.
//!
//! Each sender's appends arrive in order, at most once, and only at their follower. A round without a change loses none, unless
//! the leader reports that follower as unreachable.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Raft, SnapshotStatus, Spin, StreamKind, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const LEADER: u64 = 1_000;
const FOLLOWERS: usize = 36;

/// A machine with fewer CPUs gets one core for each.
const CORES: usize = 3;

/// Each core is a sender, and the others are threads. A sender's number is the term of its appends.
const SENDERS: usize = CORES + 2;

const CALLS_PER_ROUND: u64 = 8;
const PROPOSALS_PER_CALL_MAX: u64 = 20;

/// What all members record. A follower's ID is its number plus 1.
#[derive(Default)]
struct Record {
    /// For each follower and sender, the index of the last append that has arrived, and how many have.
    arrivals: Mutex<Vec<[(u64, u64); SENDERS]>>,
    violations: Mutex<Vec<String>>,
    /// The reports of unreachable followers.
    reports: AtomicU64,
}

struct Application(u64, Arc<Record>);

impl Raft for Application {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        let Self(own, record) = self;
        let mut arrivals = record.arrivals.lock().expect("no panic");
        for message in messages.drain(..) {
            let (last, count) = &mut arrivals[*own as usize - 1][message.term() as usize - 1];
            let is_whole = message == append(*own, message.term(), message.index());
            if !is_whole || message.index() <= *last {
                record
                    .violations
                    .lock()
                    .expect("no panic")
                    .push(format!("{own} got {message:?} after {last}"));
            }
            *last = message.index();
            *count += 1;
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {
        self.1.reports.fetch_add(1, SeqCst);
    }

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

fn append(to: u64, term: u64, index: u64) -> Message {
    let data = Some(format!("{term} {index}").into());
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(to),
        from: Some(LEADER),
        term: Some(term),
        log_term: Some(term),
        index: Some(index),
        commit: Some(index),
        entries: vec![Entry { r#type: Some(0), term: Some(term), index: Some(index + 1), data }],
        ..Message::default()
    }
}

fn start(id: u64, cores: &Cores, record: &Arc<Record>) -> Transport {
    let mut config = Config::new(id, 0x1000);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    // A post would overtake the appends of a link.
    config.post_fallback = false;
    Transport::start(config, cores, Arc::new(Application(id, Arc::clone(record)))).expect("it starts")
}

fn url(member: &Transport) -> String {
    format!("http://{}", member.local_addrs()[0])
}

/// Sends the calls of one round, whose indexes begin at `first`.
fn send_round(leader: &Transport, term: u64, first: u64, proposals: u64) {
    for call in 0..CALLS_PER_ROUND {
        let indexes = first + call * proposals..first + (call + 1) * proposals;
        let copies = |index| (1..=FOLLOWERS as u64).map(move |to| append(to, term, index));
        match call % 4 {
            0 => leader.send(indexes.flat_map(copies)),
            2 => leader.send_slice(&Vec::from_iter(indexes.flat_map(copies))),
            _ => {
                let appends = Vec::from_iter(indexes.map(|index| append(0, term, index)));
                leader.broadcast(&Vec::from_iter(1..=FOLLOWERS as u64), &appends)
            }
        };
    }
}

fn run(duration: Duration) {
    let mut settings = CoresConfig::unpinned(CORES);
    settings.spin = Spin::Never;
    let [own, others] = [(); 2].map(|()| Cores::start(&settings).expect("cores start"));
    let record =
        Arc::new(Record { arrivals: vec![Default::default(); FOLLOWERS].into(), ..Record::default() });
    let leader = start(LEADER, &own, &record);
    let followers = Vec::from_iter((1..=FOLLOWERS as u64).map(|id| start(id, &others, &record)));
    for follower in &followers {
        follower.add_peer(LEADER, [url(&leader)]).expect("a valid peer");
        leader.add_peer(follower.id(), [url(follower)]).expect("a valid peer");
    }
    let arrived =
        || record.arrivals.lock().expect("no panic").iter().flatten().map(|(_, count)| count).sum::<u64>();

    let mut random = SmallRng::seed_from_u64(0);
    let began = Instant::now();
    let mut first = 1;
    let mut whole_rounds = 0;
    while began.elapsed() < duration || whole_rounds < 2 {
        let is_linked = |follower: &Transport| leader.is_linked(follower.id(), StreamKind::Msgapp);
        wait_until("all followers are linked", || followers.iter().all(is_linked));
        let reports = record.reports.load(SeqCst);
        let before = arrived();
        let changes = if random.random_bool(0.5) { random.random_range(1..4) } else { 0 };
        let proposals = random.random_range(1..=PROPOSALS_PER_CALL_MAX);

        let (done, finished) = mpsc::channel();
        for sender in 0..SENDERS {
            let leader = leader.clone();
            let done = done.clone();
            let send = move || {
                send_round(&leader, sender as u64 + 1, first, proposals);
                done.send(()).expect("the test waits");
            };
            if sender < own.count() {
                own.spawn(sender, move || async move { send() }).expect("a core");
            } else {
                thread::spawn(send);
            }
        }
        for _ in 0..changes {
            let follower = &followers[random.random_range(0..FOLLOWERS)];
            if random.random_bool(0.5) {
                let moved =
                    leader.move_peer(follower.id(), random.random_range(0..own.count())).expect("a core");
                assert!(moved.wait(PATIENCE));
            } else {
                assert!(leader.remove_peer(follower.id()).wait(PATIENCE));
                leader.add_peer(follower.id(), [url(follower)]).expect("a valid peer");
            }
        }
        (0..SENDERS).for_each(|_| finished.recv_timeout(PATIENCE).expect("each sender ends"));
        first += CALLS_PER_ROUND * proposals;

        if changes == 0 {
            let sent = (SENDERS * FOLLOWERS) as u64 * CALLS_PER_ROUND * proposals;
            let has_all = || {
                let arrivals = record.arrivals.lock().expect("no panic");
                arrivals.iter().flatten().all(|(last, _)| last + 1 == first)
            };
            let is_reported = || record.reports.load(SeqCst) > reports;
            wait_until("all appends arrive, or a loss is reported", || {
                has_all() && arrived() >= before + sent || is_reported()
            });
            whole_rounds += u64::from(!is_reported());
        }
        assert_eq!(*record.violations.lock().expect("no panic"), [""; 0]);
    }
    println!("{} appends have arrived, and {whole_rounds} rounds have lost none", arrived());
    for member in followers.iter().chain([&leader]) {
        assert!(member.stop().wait(PATIENCE));
    }
}

#[test]
#[ignore = "long"]
fn several_cores_send_to_dozens_of_followers_that_come_and_go() {
    run(crate::selected_duration().unwrap_or(Duration::from_secs(5)));
}
