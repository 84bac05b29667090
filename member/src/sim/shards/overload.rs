//! One shard gets more writes than the links of its leader can carry.

use super::World;
use super::cases::SHARDS;
use super::run::Shape;
use crate::limits::Limits;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::check;
use crate::sim::sweeps::{assert_is_noticed, without, without_panic};
use crate::sim::world::{MS, SECOND};
use crate::{Error, Refusal};

/// These are a thirtieth of 50 Mbit/s, of writes of 60 KB, and of the smallest window. The writes in flight need 9 s on the link.
const BYTE_TIME: u64 = 5;
const WRITE_BYTES: usize = 2_050;
const APPEND_BYTES: u64 = 8 << 10;
const IN_FLIGHT: usize = 900;

const LOAD_TIME: u64 = 15 * SECOND;
const OTHER_WRITE_TIME_MAX: u64 = 500 * MS;

fn overload(seed: u64) -> Result<(), Broken> {
    Limits { append_bytes: APPEND_BYTES, block_bytes: 512, ..Limits::SMALLEST }.set();
    let mut counts = Counts::default();
    let world = &mut World::calm(seed, Shape { initial: 4, ..Shape::SPREAD }, SHARDS, 256 << 10, &mut counts);
    world.run_until_healthy()?;
    world.pause_clients()?;
    let leader_of = |shard| world.homes_of(shard)[0];
    let mut pairs = (0..SHARDS).flat_map(|one| (0..one).map(move |other| (one, other)));
    let (busy, idle) =
        pairs.find(|(one, other)| leader_of(*one) == leader_of(*other)).ok_or("no common leader")?;
    let leader = leader_of(busy);
    world.network.latency = 15 * MS;
    world.network.slow_link = Some(leader);
    world.network.slow_byte_time = BYTE_TIME;
    world.cluster.failures.clear();

    let began = world.now;
    let writes_before = world.cluster.histories[usize::from(busy)].seen;
    let mut idle_write = (0, began);
    while world.now < began + LOAD_TIME {
        let in_flight = world.machines[leader].app.calls.iter().filter(|(shard, _)| *shard == busy).count();
        for _ in in_flight..IN_FLIGHT {
            world.write_padded(leader, busy, None, WRITE_BYTES);
        }
        let (id, sent_at) = idle_write;
        if world.machines[leader].app.served[usize::from(idle)][0] >= id {
            idle_write = (world.next_number(), world.now);
            world.write(leader, idle, None);
        } else {
            check(world.now < sent_at + OTHER_WRITE_TIME_MAX, || "a write to another shard waits".into())?;
        }
        world.advance_to(world.now + 20 * MS)?;
    }

    let is_excess = |error: &Error| *error == Refusal::Overloaded.into();
    let wrong = world.cluster.failures.iter().find(|failure| !is_excess(&failure.error));
    check(wrong.is_none() && !world.cluster.failures.is_empty(), || format!("{wrong:?}"))?;
    let answered = (world.cluster.histories[usize::from(busy)].seen - writes_before) * WRITE_BYTES;
    let goodput = (answered as u64 * BYTE_TIME) as f64 / LOAD_TIME as f64;
    check(goodput > 0.8, || format!("the goodput is {goodput:.2}"))
}

#[test]
#[ignore = "long"]
fn a_busy_shard_delays_no_other_and_its_excess_writes_are_refused() {
    // Only this leader's links are narrow, so it would yield. This is about a leader that has no better successor.
    let run = |seed| without(Rule::ImpairedLeaderYields, || without_panic(|| overload(seed)));
    assert_eq!([0, 1].map(run), [Ok(()), Ok(())]);
    for rule in [Rule::UncommittedEntriesFollowRate, Rule::LateWriteIsRefused] {
        assert_is_noticed(rule, || without(rule, || run(0)).is_err());
    }
}
