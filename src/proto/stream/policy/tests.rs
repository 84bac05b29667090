use super::*;

const INTERVAL: Duration = Duration::from_micros(5);
const WRITE: Duration = Duration::from_micros(10);
const BATCH: usize = 6 << 10;

/// A sending thread, and the bytes that wait at each of its peers.
struct Thread {
    rate: SendRate,
    now: Instant,
    peers: Vec<(WritePolicy, usize)>,
}

impl Thread {
    fn new() -> Self {
        Self::with_peers(StreamKind::Msgapp, 1)
    }

    fn with_peers(kind: StreamKind, count: usize) -> Self {
        let peers = (0..count).map(|_| (WritePolicy::new(kind), 0)).collect();
        Self { rate: SendRate::default(), now: Instant::now(), peers }
    }

    /// Sends `bytes` to a peer after a pause.
    fn send(&mut self, peer: usize, pause: Duration, bytes: usize) -> Write {
        self.now += pause;
        let (policy, waiting) = &mut self.peers[peer];
        *waiting += bytes;
        let decision =
            policy.who_writes(CallShape::SeveralMessages, *waiting, self.now, &mut self.rate, || 0);
        if decision == Write::Here {
            let began = self.now;
            self.now += WRITE;
            self.rate.handle_written(began, self.now);
        }
        if decision != Write::Later {
            *waiting = 0;
        }
        decision
    }

    fn is_held(&mut self, pause: Duration, bytes: usize) -> bool {
        self.send(0, pause, bytes) == Write::Later
    }

    /// The core checks after a pause.
    fn look(&mut self, pause: Duration) {
        let (policy, waiting) = &mut self.peers[0];
        policy.handle_notified(|| self.now + pause);
        *waiting = 0;
    }

    /// Sends batches in quick succession until one is held; returns how many were written before.
    fn until_held(&mut self) -> u32 {
        (0..1 << 20).find(|_| self.is_held(INTERVAL, BATCH)).expect("batches are gathered again")
    }

    /// How the last of many equal rounds to all peers is written.
    fn after_rounds(&mut self, pause: Duration, bytes: usize) -> Write {
        let peers = self.peers.len();
        let round = |sender: &mut Self| {
            (0..peers)
                .map(|peer| sender.send(peer, if peer == 0 { pause } else { Duration::ZERO }, bytes))
                .last()
        };
        (0..1_000).filter_map(|_| round(self)).last().expect("there are peers")
    }
}

#[test]
fn a_long_run_leaves_in_a_limited_number_of_parts() {
    assert!(!WritePolicy::is_part_full(PART_BYTES - 1, 0));
    assert!(WritePolicy::is_part_full(PART_BYTES, PARTS_MAX - 1));
    assert!(!WritePolicy::is_part_full(PART_BYTES, PARTS_MAX));
}

/// One long write, such as one during which the thread did not run, changes little, and not permanently.
#[test]
fn an_interrupted_write_does_not_leave_later_ones_to_the_cores() {
    let mut sender = Thread::with_peers(StreamKind::Msgapp, 1);
    assert_eq!(sender.after_rounds(3 * WRITE, 100), Write::Here);
    let began = sender.now;
    sender.now += Duration::from_secs(1);
    sender.rate.handle_written(began, sender.now);
    assert_eq!(sender.after_rounds(3 * WRITE, 100), Write::Here);
    sender.rate.write = Duration::from_secs(1);
    sender.after_rounds(3 * WRITE, 100);
    assert!((0..100).any(|_| sender.after_rounds(3 * WRITE, 100) == Write::Here));
}

/// Each of many peers gets few bytes in a given time, but the thread never pauses. Heartbeats do not wait.
#[test]
fn batches_for_many_peers_are_gathered() {
    let mut sender = Thread::with_peers(StreamKind::Msgapp, 15);
    sender.after_rounds(INTERVAL, BATCH);
    let decisions: Vec<_> = (0..6).map(|_| sender.send(0, INTERVAL, BATCH)).collect();
    let writes = decisions.iter().filter(|&&decision| decision == Write::Here).count();
    assert_eq!((writes, decisions.len()), (1, GATHERED_BYTES.div_ceil(BATCH)), "{decisions:?}");
    let mut sender = Thread::with_peers(StreamKind::Message, 15);
    assert_eq!(sender.after_rounds(INTERVAL, BATCH), Write::ByCore);
}

#[test]
fn a_thread_that_stops_repeatedly_is_held_less_and_less_often() {
    let mut sender = Thread::new();
    sender.until_held();
    let mut direct = DIRECT_BATCHES_MIN;
    for _ in 0..12 {
        sender.look(GATHER_WAIT_MAX);
        assert!(sender.until_held() >= direct - 1);
        direct = (2 * direct).min(DIRECT_BATCHES_MAX);
    }
    assert_eq!(direct, DIRECT_BATCHES_MAX);
    // Filled writes show that the thread sends continuously again.
    (0..FILLED_MIN).for_each(|_| assert!(!sender.is_held(INTERVAL, GATHERED_BYTES)));
    sender.until_held();
    sender.look(GATHER_WAIT_MAX);
    assert!(sender.until_held() < 2 * DIRECT_BATCHES_MIN);
}
