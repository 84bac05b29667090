//! Random runs in which a replica of shard 0 differs, fails or loses files, and any second fault strikes shortly before or after
//! that.
//!
//! Two faults leave one right copy. So the right state must serve once the operator has followed the [cures](super::cures).
//!
//! The faults are at least a second apart, and the operator tries the printed remedies in random order.

use super::World;
use super::faults::ShardFault;
use super::run::Shape;
use crate::limits::Limits;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::{End, Fault, Strike};
use crate::sim::history::check;
use crate::sim::sweeps::{assert_each_seed_passes, assert_rules_are_noticed, without_panic};
use crate::sim::world::{FOR_EVER, MS, SECOND, pick};

const SHAPES: [Shape; 4] = [
    Shape::EVERYWHERE,
    Shape { initial: 4, ..Shape::EVERYWHERE },
    Shape { initial: 3, ..Shape::SPREAD },
    Shape::SPREAD,
];

/// In this time between the two faults, the survivor gets each write that only the other two replicas had.
const GAP_MIN: u64 = SECOND;

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Differs,
    /// The replica panics at each write, also after a restart.
    Corrupt,
    Damaged,
    MovedAway,
    // These strike a whole member.
    LostDisk,
    /// The machine stays off until the operator starts it, with or without its disk.
    Stopped(End),
    Unplugged,
    Removal,
    /// One of the faults of any random run, apart from those that take a replica away.
    Other,
}

const OF_REPLICAS: [Mishap; 6] =
    [Mishap::Differs, Mishap::Differs, Mishap::Differs, Mishap::Corrupt, Mishap::Damaged, Mishap::MovedAway];

const OF_MEMBERS: [Mishap; 12] = [
    Mishap::LostDisk,
    Mishap::LostDisk,
    Mishap::LostDisk,
    Mishap::Stopped(End::Kill),
    Mishap::Stopped(End::LostDisk),
    Mishap::Unplugged,
    Mishap::Removal,
    Mishap::Other,
    Mishap::Other,
    Mishap::Other,
    Mishap::Other,
    Mishap::Other,
];

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    without_panic(|| {
        Limits::SMALLEST.set();
        let shape = SHAPES[seed as usize / 2 % SHAPES.len()];
        let mut world = World::calm(seed, shape, 2, pick(seed, 4, [1_024, 2_048, 16_384]), counts);
        world.call_interval = 400 * MS;
        world.cluster.busy_shards = 1;
        world.poll_until(World::is_healthy)?;
        let delay = world.random(2 * SECOND);
        world.run_for(delay)?;
        world.strike_twice()?;
        world.follow_cures()?;
        check(!world.cluster.verdicts.has_erred, || "the right replica cannot be chosen".into())
    })
}

impl World<'_> {
    pub(super) fn draw<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.random(values.len() as u64) as usize]
    }

    fn strike_twice(&mut self) -> Result<(), Broken> {
        let homes = self.homes_of(0);
        let mut strikes = [
            (self.draw(&OF_REPLICAS), self.draw(&homes)),
            (self.draw(&[&OF_REPLICAS[..], &OF_MEMBERS].concat()), self.draw(&homes)),
        ];
        strikes.rotate_left(self.random(2) as usize);
        for (mishap, at) in strikes {
            self.print(format_args!("{mishap:?} at {at}"));
            self.strike(mishap, at);
            let gap_max = self.draw(&[SECOND, 3 * SECOND, 12 * SECOND]);
            let gap = GAP_MIN + self.random(gap_max);
            self.run_for(gap)?;
        }
        // A fault of the disk that has not struck by now would be a third one.
        for machine in &mut self.machines {
            machine.disarm();
        }
        Ok(())
    }

    fn strike(&mut self, mishap: Mishap, at: usize) {
        match mishap {
            Mishap::Differs => self.machines[at].app.differs = Some(0),
            Mishap::Corrupt => {
                self.machines[at].app.corrupt = self.replica_directory(at, 0).map(|(_, id)| (0, id))
            }
            Mishap::Damaged => self.damage_replica(at, 0),
            Mishap::MovedAway => self.move_replica_away(at, 0),
            Mishap::LostDisk => self.end(at, End::LostDisk),
            Mishap::Stopped(end) => {
                self.machines[at].is_off = true;
                self.end(at, end);
            }
            Mishap::Unplugged => {
                self.machines[at].is_off = true;
                self.end(at, End::PowerCut);
                self.machines[at].cut_off(FOR_EVER);
            }
            Mishap::Removal => {
                // With only two members left, the first fault could cost the root group its majority.
                if let Some(member) = self.machines[at].id.filter(|_| self.members().count() > 3) {
                    let caller = self.random_machine();
                    self.remove(caller, member);
                }
            }
            Mishap::Other => {
                let strike =
                    Strike { at, until: self.now + self.random(10 * SECOND), count: 1 + self.random(30) };
                match self.draw_fault() {
                    Fault::Own(ShardFault::LostDisk | ShardFault::Removal | ShardFault::DamagedReplica) => {}
                    fault => {
                        self.print(format_args!("{fault:?}, {strike:?}"));
                        self.inject(fault, strike);
                        // A bug in another shard shows only at its writes.
                        if self.machines[at].app.fails.is_some() {
                            self.cluster.busy_shards = self.cluster.shard_count;
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn the_right_state_serves_after_any_two_faults_and_their_cures() {
    assert_each_seed_passes(run);
}

/// Each rule with a seed that notices it.
const RULES: [(Rule, u64); 1] = [(Rule::CopyHasNoSay, 56)];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
