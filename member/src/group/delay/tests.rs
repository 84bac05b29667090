//! Three meters, whose pings take the times that a test chooses.

use super::*;
use crate::error::lock;
use crate::rules::SWITCHED_OFF;

const TICK: Duration = Duration::from_millis(100);
const MEMBERS: [u64; 3] = [1, 2, 3];

struct Meters {
    meters: [SharedMeter; 3],
    now: Duration,
    pings: usize,
    /// For how long each ping on an urgent stream waits behind other messages.
    urgent_queue: Duration,
}

fn start(member: u64, start: u64) -> SharedMeter {
    let mut membership = Membership::bootstrap(1, "http://m1:1", &[]);
    for id in [2, 3] {
        membership.add(id, &format!("http://m{id}:1"));
        membership.promote(id);
    }
    let meter = DelayMeter::shared(TICK);
    lock(&meter).set_members(member, start, &membership);
    meter
}

impl Meters {
    fn new() -> Self {
        let meters = MEMBERS.map(|member| start(member, 1));
        Self { meters, now: Duration::ZERO, pings: 0, urgent_queue: Duration::ZERO }
    }

    fn of(&self, member: u64) -> std::sync::MutexGuard<'_, DelayMeter> {
        lock(&self.meters[member as usize - 1])
    }

    /// `round_trip_ms` gets the two ends of a link, the lower one first. It returns `None` if the link is down.
    fn run(&mut self, seconds: u32, round_trip_ms: impl Fn(u64, u64) -> Option<u64>) {
        for _ in 0..10 * seconds {
            self.now += TICK;
            for from in MEMBERS {
                let (request, pings) = self.of(from).tick(self.now, self.now);
                self.pings += pings.len();
                for ping @ (to, stream) in pings {
                    let queued = if stream == Priority::Urgent { self.urgent_queue } else { Duration::ZERO };
                    let took = round_trip_ms(from.min(to), from.max(to)).map(Duration::from_millis);
                    let request = PingRequest::of_bytes(&request).expect("a ping");
                    let outcome = took.map(|_| self.of(to).respond(request)).ok_or(RequestError::NoLink);
                    self.of(from).end_ping(ping, outcome, self.now + queued + took.unwrap_or_default());
                }
            }
        }
    }

    /// The excess and the distance of a member, in milliseconds.
    fn delay(&self, member: u64) -> (u128, u128) {
        let delay =
            self.of(member).delay_with(MEMBERS.into_iter().filter(|other| *other != member), Duration::ZERO);
        let delay = self.of(member).with_suspicion(delay);
        (delay.excess.as_millis(), delay.distance.unwrap_or_default().as_millis())
    }

    fn slow(&self) -> Vec<(u64, Part)> {
        self.of(1).slow_members()
    }

    fn cut_off(&self) -> [Vec<u64>; 3] {
        MEMBERS.map(|member| self.of(member).broken_links().collect())
    }
}

#[test]
fn a_round_trip_is_a_distance_if_it_was_never_shorter() {
    let far_third = |_, other| Some(if other == 3 { 80 } else { 2 });
    let mut meters = Meters::new();
    meters.run(10, far_third);
    assert_eq!((meters.delay(1), meters.delay(3), meters.slow()), ((0, 2), (0, 80), vec![]));

    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    meters.run(10, far_third);
    assert_eq!((meters.delay(1), meters.delay(3)), ((0, 2), (77, 2)));
    assert_eq!(meters.slow(), [(3, Part::Network)]);
}

#[test]
fn a_member_that_was_late_is_no_longer_named_and_still_suspect() {
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    meters.run(10, |_, other| Some(if other == 3 { 80 } else { 2 }));
    meters.run(40, |_, _| Some(2));
    assert_eq!((meters.delay(3), meters.slow()), ((77, 2), vec![]));
    meters.run(30, |_, _| Some(2));
    assert_eq!(meters.delay(3), (0, 2));
}

#[test]
fn both_ends_count_a_broken_link_and_no_member_counts_one_that_is_down() {
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    for _ in 0..10 {
        meters.run(1, |_, other| (other != 3).then_some(2));
        assert_eq!(meters.cut_off(), [[0_u64; 0]; 3]);
    }
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    meters.run(5, |one, other| ((one, other) != (1, 2)).then_some(2));
    assert_eq!(meters.cut_off(), [vec![2], vec![1], vec![]]);
}

#[test]
fn a_rolling_restart_makes_no_member_late() {
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    for member in [2, 3] {
        meters.run(6, |one, other| (one != member && other != member).then_some(2));
        meters.meters[member as usize - 1] = start(member, 2);
        meters.run(2, |_, _| Some(2));
    }
    assert_eq!(MEMBERS.map(|member| meters.delay(member)), [(0, 2); 3]);
}

#[test]
fn a_restarted_member_makes_no_other_one_slow_until_it_has_filled_its_window() {
    let run = |meters: &mut Meters, seconds, slow_disks: &[u64]| {
        for _ in 0..seconds {
            for member in slow_disks {
                meters.of(*member).note_sync(Duration::from_millis(90));
            }
            meters.run(1, |_, _| Some(2));
        }
    };
    let mut meters = Meters::new();
    run(&mut meters, 60, &MEMBERS);
    meters.meters[2] = start(3, 2);
    for _ in 0..31 {
        run(&mut meters, 1, &[1, 2]);
        assert!(meters.of(1).is_too_new(3, 1));
        for member in MEMBERS {
            assert_eq!(meters.of(member).slow_members(), []);
            assert!(!meters.of(member).is_suspect());
        }
    }
    run(&mut meters, 2, &[1, 2]);
    assert_eq!(meters.slow().len(), 2);
}

#[test]
fn idle_members_send_few_pings_until_one_of_them_has_writes() {
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    meters.pings = 0;
    meters.run(30, |_, _| Some(2));
    assert_eq!(meters.pings, 6 * 10);
    meters.of(1).note_load();
    meters.pings = 0;
    meters.run(1, |_, _| Some(2));
    assert!(meters.pings > 6 * 8, "{}", meters.pings);
}

#[test]
fn a_slow_link_is_broken_and_a_long_one_is_not() {
    let slow = |one, other| Some(if (one, other) == (1, 2) { 90 } else { 2 });
    let mut meters = Meters::new();
    meters.run(10, slow);
    assert_eq!(meters.cut_off(), [[0_u64; 0]; 3]);
    meters.run(1, |_, _| Some(2));
    meters.of(1).note_load();
    meters.run(1, |_, _| Some(2));
    meters.run(10, slow);
    assert_eq!((meters.cut_off(), meters.slow()), ([vec![2], vec![1], vec![]], vec![]));
}

#[test]
fn the_queue_of_the_urgent_stream_breaks_no_link() {
    let broken_links = || {
        let mut meters = Meters::new();
        meters.run(10, |_, _| Some(2));
        meters.urgent_queue = Duration::from_millis(90);
        meters.of(1).note_load();
        meters.run(10, |one, other| Some(if (one, other) == (1, 2) { 30 } else { 2 }));
        meters.cut_off()
    };
    assert_eq!(broken_links(), [[0_u64; 0]; 3]);
    SWITCHED_OFF.set(vec![Rule::QuickerStreamCounts]);
    assert_eq!(broken_links(), [vec![2], vec![1], vec![]]);
}

#[test]
fn a_slow_link_is_not_broken_while_it_is_quicker_than_the_links_to_the_third_member() {
    let links = |slow| move |one, other| Some(if (one, other) == (1, 2) { slow } else { 100 });
    for (slow, broken) in [(90, vec![]), (150, vec![2])] {
        let mut meters = Meters::new();
        meters.run(10, links(2));
        meters.of(1).note_load();
        meters.run(10, links(slow));
        assert_eq!(meters.cut_off()[0], broken);
    }
}

#[test]
fn no_member_counts_the_waits_of_one_that_receives_a_snapshot() {
    let mut meters = Meters::new();
    meters.run(10, |_, _| Some(2));
    for _ in 0..10 {
        meters.of(1).note_snapshot(3);
        meters.run(1, |_, other| Some(if other == 3 { 90 } else { 2 }));
    }
    assert_eq!((meters.delay(3), meters.slow()), ((0, 2), vec![]));
}
