//! A steady load of calls, which arrive whether or not earlier ones are answered.

use super::Subject;
use crate::sim::Broken;
use crate::sim::world::{MS, SECOND, World, draws};

pub(super) struct Load {
    /// The machines that get the calls.
    pub(super) callers: Vec<usize>,
    writes_per_second: u64,
    pub(super) write_bytes: usize,
    /// This many of a hundred writes go to the first shard, and the others to any.
    pub(super) hot_percent: u64,
    /// This many reads come with a hundred writes.
    pub(super) reads_percent: u64,
    /// The load has its own random numbers, so that two runs get the same writes.
    draw: Box<dyn FnMut(u64) -> u64>,
    next_write: u64,
    pauses: Vec<Pauses>,
}

struct Pauses {
    at: usize,
    length: u64,
    period: u64,
    next: u64,
}

impl Load {
    pub(super) fn new(seed: u64, callers: Vec<usize>, writes_per_second: u64, write_bytes: usize) -> Self {
        let draw = Box::new(draws(!seed >> 1));
        Self {
            callers,
            writes_per_second,
            write_bytes,
            hot_percent: 0,
            reads_percent: 0,
            draw,
            next_write: 0,
            pauses: Vec::new(),
        }
    }

    /// Pauses a process again and again, from `first` on.
    pub(super) fn add_pauses(&mut self, at: usize, (length, period): (u64, u64), first: u64) {
        self.pauses.push(Pauses { at, length, period, next: first });
    }

    pub(super) fn run<C: Subject>(&mut self, world: &mut World<'_, C>, time: u64) -> Result<(), Broken> {
        let end = world.now + time;
        self.next_write = self.next_write.max(world.now);
        while world.now < end {
            let next = self.pauses.iter().map(|pauses| pauses.next).fold(self.next_write, u64::min);
            world.advance_to(next.min(end))?;
            for pauses in self.pauses.iter_mut().filter(|pauses| pauses.next <= world.now) {
                let until = &mut world.machines[pauses.at].paused_until;
                // A thread that waits for the end of a pause runs then, so two pauses cannot be merged into one.
                if *until >= world.now {
                    pauses.next = *until + MS / 10;
                    continue;
                }
                *until = pauses.next + pauses.length;
                pauses.next += pauses.period;
            }
            if self.next_write <= world.now {
                let at = self.callers[(self.draw)(self.callers.len() as u64) as usize];
                let key = if (self.draw)(100) < self.hot_percent { 0 } else { (self.draw)(u64::MAX) };
                C::write(world, at, key, self.write_bytes);
                if self.reads_percent > 0 && (self.draw)(100) < self.reads_percent {
                    C::read(world, at, key);
                }
                self.next_write += (self.draw)(2 * SECOND / self.writes_per_second);
            }
        }
        Ok(())
    }
}
