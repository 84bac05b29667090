//! The ways in which a member can be late, each on a continuous scale from harmless to total.

use crate::sim::cluster::Cluster;
use crate::sim::tcp::{CERTAIN, Line};
use crate::sim::world::{FOR_EVER, MS, SECOND, World};

/// The period of a container's CPU limit.
const CPU_PERIOD: u64 = 100 * MS;

#[derive(Clone, Copy, Debug)]
pub(super) enum Direction {
    Out,
    In,
}

/// Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lateness {
    Delay(Direction, u64),
    /// This many packets in a million are lost.
    Loss(Direction, u64),
    /// A line carries this many bits in a second.
    Bandwidth(Direction, u64),
    Sync(u64),
    /// The process gets this many thousandths of a CPU.
    CpuShare(u64),
    Pauses {
        length: u64,
        period: u64,
    },
    Apply(u64),
    Query(u64),
    /// One direction of the link to one other member has this delay, and loses this many packets in a million.
    Link {
        direction: Direction,
        delay: u64,
        loss: u64,
    },
}

/// A number between these two, of which each order of magnitude is equally likely.
pub(super) fn between(draw: &mut impl FnMut(u64) -> u64, low: u64, high: u64) -> u64 {
    let position = draw(CERTAIN) as f64 / CERTAIN as f64;
    (low as f64 * (high as f64 / low as f64).powf(position)) as u64
}

pub(super) const fn byte_nanos(bits_per_second: u64) -> u64 {
    8_000_000_000 / bits_per_second
}

impl Lateness {
    pub(super) fn draw(draw: &mut impl FnMut(u64) -> u64) -> Self {
        let direction = if draw(2) == 0 { Direction::Out } else { Direction::In };
        match draw(14) {
            0..2 => Self::Delay(direction, between(draw, MS, 10 * SECOND)),
            2..4 => Self::Loss(direction, between(draw, CERTAIN / 10_000, CERTAIN)),
            4..6 => Self::Bandwidth(direction, between(draw, 1_000, 100_000_000)),
            6 => Self::Sync(between(draw, MS, 10 * SECOND)),
            7 => Self::CpuShare(between(draw, 10, 1_000)),
            8 => {
                let length = between(draw, 5 * MS, 10 * SECOND);
                Self::Pauses { length, period: length * between(draw, 110, 10_000) / 100 }
            }
            9 => Self::Apply(between(draw, MS / 10, 10 * SECOND)),
            10 => Self::Query(between(draw, MS / 10, 10 * SECOND)),
            _ => Self::Link {
                direction,
                delay: between(draw, MS, 10 * SECOND),
                loss: between(draw, CERTAIN / 10_000, CERTAIN),
            },
        }
    }

    /// The length and the period of the pauses, if the process has any.
    pub(super) const fn pauses(self) -> Option<(u64, u64)> {
        match self {
            Self::CpuShare(share) => Some((CPU_PERIOD - CPU_PERIOD * share / 1_000, CPU_PERIOD)),
            Self::Pauses { length, period } => Some((length, period)),
            _ => None,
        }
    }

    /// True if the stalls of the first 15 s may add up to less than the 0.7 s at which a leader yields, or reach that only then.
    pub(super) const fn stalls_rarely(self) -> bool {
        match self {
            Self::Loss(_, loss) => loss < CERTAIN / 25,
            // A link counts only when its stalls are usual.
            Self::Link { delay, loss, .. } => delay < 100 * MS && loss < CERTAIN / 5,
            Self::Pauses { length, period } => length < SECOND && period > 2 * SECOND && period > 10 * length,
            _ => false,
        }
    }

    /// False for a link, whose delay counts as its distance after a restart. Also false for a fault that shows only while its member
    /// leads: the restarts take as long as the first suspicion, and the member then tries to lead again.
    pub(super) const fn outlasts_restarts(self) -> bool {
        !matches!(self, Self::Link { .. } | Self::Query(_) | Self::Bandwidth(Direction::Out, _))
    }

    /// Begins everything but the pauses. A link leads to the first other machine.
    pub(super) fn begin<C: Cluster>(self, world: &mut World<'_, C>, at: usize) {
        let next = usize::from(at == 0);
        let tcp = world.network.tcp.as_mut().expect("the network is like TCP");
        let lines = [&mut tcp.uplinks[at], &mut tcp.downlinks[at]];
        let line = |direction: Direction| -> &mut Line {
            lines.into_iter().nth(direction as usize).expect("two lines")
        };
        match self {
            Self::Delay(direction, time) => line(direction).delay = time,
            Self::Loss(direction, loss) => line(direction).loss = loss,
            Self::Bandwidth(direction, bits) => line(direction).byte_nanos = byte_nanos(bits),
            Self::Sync(time) => world.machines[at].slow_syncs = (time, FOR_EVER),
            Self::Apply(time) => world.machines[at].apply_time = time,
            Self::Query(time) => world.machines[at].query_time = time,
            Self::Link { direction, delay, loss } => {
                let (from, to) = if matches!(direction, Direction::Out) { (at, next) } else { (next, at) };
                tcp.paths[from][to] = Line { delay, loss, ..Line::default() };
            }
            Self::CpuShare(_) | Self::Pauses { .. } => {}
        }
    }
}
