//! Queued bytes of a whole process: they have one common limit, and a shared payload counts once.

use crate::common::follower::{Follower, entry, message, start_leader};
use crate::common::{Member, peer_stats};
use raftring::{Cores, CoresConfig, DropReason, ExceededLimit, MemberId};
use raftring_testkit::{PATIENCE, wait_until};

const ENTRY_BYTES: usize = 64 << 10;

const OVER_ALL: DropReason = DropReason::LaneFull(ExceededLimit::Process);

fn stop(leader: &Member) {
    assert!(leader.transport().stop().wait(PATIENCE));
}

fn queued_bytes(leader: &Member, follower: &Follower) -> usize {
    leader.transport().queued(follower.id).1
}

#[test]
#[ignore = "long"]
fn a_payload_queued_for_several_followers_is_counted_once() {
    const EACH: usize = 64 * ENTRY_BYTES;
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let leader = start_leader(&cores);
    let [first, second, mut reading] = [2, 3, 4].map(|id| Follower::of(&leader, id));
    let of = |follower: &Follower| queued_bytes(&leader, follower);
    while of(&first) < EACH {
        leader.transport().send([message(first.id, &entry(ENTRY_BYTES))]);
    }
    while of(&second) < EACH {
        let entry = entry(ENTRY_BYTES);
        leader.transport().send([&first, &second, &reading].map(|follower| message(follower.id, &entry)));
        reading.drain(&leader);
        // Waits for the core after each message: a late writer would take messages from the queue afterwards.
        peer_stats(leader.transport(), second.id);
    }
    // Each queue holds the newest entries; the longer one also holds all entries of the other.
    wait_until("the total is the size of the longer queue", || {
        cores.queued_bytes() == of(&first).max(of(&second))
    });
    println!("{} and {} bytes are queued, {} in total", of(&first), of(&second), cores.queued_bytes());
    drop(first);
    wait_until("entries of the removed queue alone are freed", || cores.queued_bytes() == of(&second));
    assert!(of(&second) >= EACH);
    stop(&leader);
    assert_eq!(cores.queued_bytes(), 0);
}

#[test]
#[ignore = "long"]
fn the_queues_of_all_transports_share_one_limit() {
    const TOGETHER_MAX: usize = 2 << 20;
    let mut config = CoresConfig::default();
    config.queued_bytes_max = TOGETHER_MAX;
    let cores = Cores::start(&config).expect("cores start");
    let [one, two] = [(); 2].map(|()| start_leader(&cores));
    let [first, second] = [Follower::of(&one, 2), Follower::of(&two, 3)];
    let dropped =
        |leader: &Member, follower: &Follower| peer_stats(leader.transport(), follower.id).dropped(OVER_ALL);
    wait_until("messages over the limit are dropped", || {
        let entry = entry(ENTRY_BYTES);
        one.transport().send([message(first.id, &entry)]);
        two.transport().send([message(second.id, &entry)]);
        assert!(cores.queued_bytes() <= TOGETHER_MAX);
        dropped(&one, &first) > 0 && dropped(&two, &second) > 0
    });
    assert!(one.application.unreachable.lock().expect("no panic").contains(&MemberId(first.id)));

    // Followers that keep up are not affected, because their queues are empty.
    let mut reading = Follower::of(&one, 4);
    for _ in 0..64 {
        let sent = one.transport().send([message(reading.id, &entry(ENTRY_BYTES))]);
        assert_eq!(sent.accepted, 1);
        reading.drain(&one);
    }
    assert!(cores.queued_bytes() > 0);
    stop(&one);
    assert_eq!(cores.queued_bytes(), queued_bytes(&two, &second));
    stop(&two);
    assert_eq!(cores.queued_bytes(), 0);
}
