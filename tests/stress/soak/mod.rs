//! Members under load are stopped, disconnected, moved and misconfigured at random. Meanwhile no message is
//! invented, duplicated or reordered; afterwards all streams recover and all resources are freed.
//!
//! `RAFTRING_SOAK_SECONDS=600 cargo test --release --test process soak -- --ignored --nocapture` runs it for ten minutes;
//! `RAFTRING_SOAK_SEED` repeats the random choices of another run.

mod application;
mod chaos;
mod ledger;
mod load;
mod member;
mod proxy;
mod stamp;

use std::fmt::Debug;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::common::own_process::is_alone;
use crate::common::{CORE_OPERATIONS, core_stats, descriptors, resident_bytes};
use crate::counting;
use chaos::Chaos;
use load::{Class, Load};
use member::{MEMBERS, Member, TIMEOUT};
use raftring::buf::BLOCK_BYTES;
use raftring::{CoreStats, Cores, CoresConfig};
use raftring_testkit::{wait_until, wait_within};

/// Memory that the system allocator may retain after the load.
const RESIDENT_TOLERANCE_BYTES: usize = 16 << 20;

/// Memory that may stay allocated after all members stopped, besides pooled blocks: two cores with their
/// tables at maximum size.
const LIVE_TOLERANCE_BYTES: usize = 4 << 20;

fn setting<T: FromStr<Err: Debug>>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().expect(name))
}

fn stats(cores: &Cores) -> Vec<CoreStats> {
    (0..cores.count()).map(|core| core_stats(cores, core)).collect()
}

fn blocks_kept_bytes(core: &CoreStats) -> usize {
    core.blocks.idle.iter().zip(BLOCK_BYTES).map(|(count, bytes)| count * bytes).sum()
}

fn start_members(cores: &Cores) -> Vec<Arc<Member>> {
    let members: Vec<_> = (1..=MEMBERS).map(|id| Member::start(id, cores)).collect();
    for (member, other) in pairs(&members) {
        member.add(other);
    }
    members
}

/// Every member with every other.
fn pairs(members: &[Arc<Member>]) -> impl Iterator<Item = (&Arc<Member>, &Arc<Member>)> {
    let others = move |member: &Arc<Member>| {
        let id = member.id;
        members.iter().filter(move |other| other.id != id)
    };
    members.iter().flat_map(move |member| others(member).map(move |other| (member, other)))
}

/// Number of messages of each class that arrived over each link on the intended stream.
fn counts(members: &[Arc<Member>]) -> Vec<u64> {
    let of_pair = |(to, from): (&Arc<Member>, &Arc<Member>)| {
        let ledger = to.application.ledger();
        Class::ALL.map(|class| ledger.count(from.id, class))
    };
    pairs(members).flat_map(of_pair).collect()
}

/// Waits until more messages of each class have arrived over each link.
fn wait_for_flow(members: &[Arc<Member>]) {
    let before = counts(members);
    let deadline = Instant::now() + TIMEOUT;
    wait_until("messages flow on every link and stream", || {
        let all = pairs(members).flat_map(|(to, from)| Class::ALL.map(|class| (from, to, class)));
        let stalled = all.zip(counts(members)).zip(&before).find(|((_, now), before)| now <= *before);
        let Some((((from, to, class), _), _)) = stalled else { return true };
        assert!(
            Instant::now() < deadline,
            "no {class:?} flows from {} to {}\n{}\n{}",
            from.id,
            to.id,
            from.describe(to),
            to.describe(from)
        );
        false
    });
}

fn faults(members: &[Arc<Member>]) -> Vec<String> {
    members.iter().flat_map(|member| member.application.ledger().faults.clone()).collect()
}

fn sum(members: &[Arc<Member>], of: impl Fn(&Member) -> u64) -> u64 {
    members.iter().map(|member| of(member)).sum()
}

#[test]
#[ignore = "long"]
fn members_recover_from_random_faults_and_leak_nothing() {
    if !is_alone() {
        return;
    }
    let time = Duration::from_secs(setting("RAFTRING_SOAK_SECONDS", 20));
    let seed = setting("RAFTRING_SOAK_SEED", rand::random());
    println!("{} s with RAFTRING_SOAK_SEED={seed}", time.as_secs());
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (descriptors_before, live_before) = (descriptors(), counting::live_bytes());

    let members = start_members(&cores);
    let load = Load::start(&cores, &members);
    wait_for_flow(&members);
    counting::trim();
    let resident_before = resident_bytes();
    let mut chaos = Chaos::new(&cores, &members, seed);
    chaos.run(time);
    let healing = Instant::now();
    wait_for_flow(&members);
    println!("{}; all recovered within {:?}", chaos.report(), healing.elapsed());

    load.end();
    members.iter().for_each(|member| member.stop());
    let delivered = sum(&members, |member| member.application.ledger().total());
    let accepted = sum(&members, |member| member.accepted.load(Ordering::Relaxed));
    let panics = sum(&members, |member| member.application.panics.load(Ordering::Relaxed));
    let left = sum(&members, |member| member.application.left.load(Ordering::Relaxed));
    println!("{delivered} of {accepted} accepted messages delivered; {panics} panics, {left} batches left");
    assert_eq!(faults(&members), Vec::<String>::new());
    assert!(delivered <= accepted);

    drop(members);
    wait_within(TIMEOUT, "the senders' tasks end", || stats(&cores).iter().all(|core| core.tasks == 0));
    wait_within(TIMEOUT, "descriptors are closed", || descriptors() <= descriptors_before);
    let after = stats(&cores);
    for core in &after {
        assert_eq!(core.blocks.out_bytes(), 0, "blocks out");
        assert_eq!(core.operations, CORE_OPERATIONS);
    }
    let count = |of: fn(&CoreStats) -> usize| after.iter().map(of).sum::<usize>();
    println!(
        "descriptors {descriptors_before} before, {} after; tasks {}, blocks {} bytes, operations {} after",
        descriptors(),
        count(|core| core.tasks),
        count(|core| core.blocks.out_bytes()),
        count(|core| core.operations)
    );
    assert_eq!(after.iter().map(|core| core.panics).sum::<u64>(), panics, "only planted panics");
    // Blocks above the largest size are not in the statistics. Pools free them while they are idle.
    let kept = || stats(&cores).iter().map(blocks_kept_bytes).sum::<usize>();
    let live = || counting::live_bytes().saturating_sub(live_before + kept());
    wait_within(TIMEOUT, "memory is freed", || live() < LIVE_TOLERANCE_BYTES);
    let (live, kept) = (live(), kept());
    counting::trim();
    let resident = resident_bytes();
    println!("pools keep {} KiB; {} KiB more are allocated than before", kept >> 10, live >> 10);
    println!("resident before {} KiB, after {} KiB", resident_before >> 10, resident >> 10);
    assert!(resident < resident_before + kept + RESIDENT_TOLERANCE_BYTES, "memory comes back");
}
