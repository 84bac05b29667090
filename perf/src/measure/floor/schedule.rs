//! The baseline of a schedule: a thread sleeps until a burst is due and writes it, which wakes a reader.
//!
//! At such rates every transport needs two wake-ups and a few system calls per burst, so this is the baseline
//! for `push --rate --host thread --spin 0`. It uses the same schedule, meter and clock as every transport.
//! It makes no messages, because that is not the work of a socket.
//!
//! An unpinned sender, like an application thread, may or may not share the reader's core, which changes the
//! cost by half. So the baseline is also measured with both on one core, which gives steady results.

use std::net::TcpStream;
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result, anyhow};

use super::NAME;
use super::frames::Frames;
use super::link::{self, Wait};
use crate::affinity;
use crate::measure::load::Schedule;
use crate::measure::meter::{Meter, Outcome};
use crate::measure::plan::{Pace, Plan};
use crate::measure::player::{self, Player};
use crate::progress::Progress;

/// Maximum size of a write: less than one loopback segment, because partial segments are slow (see
/// [`super::push`]). Larger bursts take several writes.
const WRITE_BYTES_MAX: usize = 60_000;
/// More than one burst of most schedules, so that one read takes it.
const READ_BYTES: usize = 256 << 10;

/// Measures bursts over a socket for the duration of `plan`. Both ends block; with [`Wait::Park`] the sender
/// is not pinned.
pub fn measure(plan: &Plan, pace: Pace, wait: Wait, progress: &Progress) -> Result<Outcome> {
    player::run(&Sockets { pace, wait }, plan, progress)
}

/// Measures the cost of the schedule alone, without sending.
pub fn measure_sleep(plan: &Plan, pace: Pace, progress: &Progress) -> Result<Outcome> {
    player::run(&Sleep(pace), plan, progress)
}

/// Sends the bursts over a plain socket.
struct Sockets {
    pace: Pace,
    wait: Wait,
}

/// Sleeps until each burst is due but sends nothing.
struct Sleep(Pace);

impl Player for Sockets {
    fn name(&self) -> &'static str {
        NAME
    }

    fn play(&self, plan: &Plan, meter: &Arc<Meter>, watch: &mut dyn FnMut()) -> Result<()> {
        let (near, far) = link::connect(self.wait)?;
        let (first, last) = self.wait.cores(plan);
        let pinned = (self.wait == Wait::ParkShared).then_some(first);
        let frame = &Frames::new(plan).append;
        thread::scope(|scope| {
            let reader = scope.spawn(move || read(far, frame.len(), meter, last));
            let writer = scope.spawn(move || {
                pinned.map_or(Ok(()), affinity::pin)?;
                write(near, frame, self.pace, meter)
            });
            watch();
            // The writer closes its end, which ends the reader.
            writer.join().map_err(|_| anyhow!("the writing end of the baseline panicked"))??;
            reader.join().map_err(|_| anyhow!("the reading end of the baseline panicked"))?
        })
    }
}

impl Player for Sleep {
    fn name(&self) -> &'static str {
        "sleep"
    }

    fn play(&self, _: &Plan, meter: &Arc<Meter>, watch: &mut dyn FnMut()) -> Result<()> {
        thread::scope(|scope| {
            let sleeper = scope.spawn(|| {
                let mut next = 0;
                // They are counted, so that the cost is per message as well.
                keep(self.0, meter, |messages| {
                    meter.arrived(0, next..next + messages);
                    next += messages;
                    Ok(())
                })
            });
            watch();
            sleeper.join().map_err(|_| anyhow!("the sleeping thread of the baseline panicked"))?
        })
    }
}

/// Sleeps until bursts are due and calls `send` with their number of messages, until the run is over.
fn keep(pace: Pace, meter: &Meter, mut send: impl FnMut(u64) -> Result<()>) -> Result<()> {
    let schedule = Schedule::new(pace, meter.clock.now());
    let (burst, mut next) = (pace.burst as u64, 0);
    while !meter.is_over() {
        let now = meter.clock.now();
        let due = schedule.due_by(now, next);
        if due.is_empty() {
            meter.clock.sleep_until(schedule.due(next));
            continue;
        }
        next = due.end;
        let messages = (due.end - due.start) * burst;
        for n in due {
            meter.late(schedule.due(n), now);
            meter.sent(0, (n + 1) * burst, now);
        }
        send(messages)?;
    }
    Ok(())
}

/// Writes each burst when it is due, until the run is over.
fn write(mut end: TcpStream, frame: &[u8], pace: Pace, meter: &Meter) -> Result<()> {
    let full = frame.repeat((WRITE_BYTES_MAX / frame.len()).max(1));
    keep(pace, meter, |messages| {
        let mut left = messages as usize * frame.len();
        while left > 0 {
            let bytes = left.min(full.len());
            link::write_all(&mut end, &full[..bytes])
                .context("the reading end of the baseline has closed the connection")?;
            left -= bytes;
        }
        Ok(())
    })
}

/// Counts frames of `frame_bytes` bytes until the connection is closed.
fn read(mut end: TcpStream, frame_bytes: usize, meter: &Meter, core: usize) -> Result<()> {
    affinity::pin(core)?;
    let mut into = vec![0; READ_BYTES];
    let (mut bytes, mut next) = (0, 0);
    loop {
        match link::read_some(&mut end, &mut into)? {
            0 => return Ok(()),
            count => bytes += count as u64,
        }
        let first = next;
        next = bytes / frame_bytes as u64;
        meter.arrived(0, first..next);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measure::plan::tests::push;

    /// Measures for longer and longer until something has arrived, however slow the machine is.
    fn patiently(plan: &Plan, measure: impl Fn(&Plan) -> Result<Outcome>) -> Outcome {
        let plans = (0..9)
            .map(|doublings| Plan { duration: Duration::from_millis(100 << doublings), ..plan.clone() });
        let mut outcomes = plans.map(|plan| measure(&plan).expect("loopback works"));
        outcomes.find(|outcome| outcome.messages > 0 && !outcome.lateness.is_empty()).expect("bursts arrive")
    }

    #[test]
    fn bursts_arrive_and_those_that_are_not_sent_count_too() {
        let pace = Pace { rate: 20_000, burst: 8 };
        let plan = Plan { followers: 1, pace: Some(pace), ..push() };
        let progress = Progress::to_terminal();
        let free = patiently(&plan, |plan| measure(plan, pace, Wait::Park, &progress));
        let shared = patiently(&plan, |plan| measure(plan, pace, Wait::ParkShared, &progress));
        let slept = patiently(&plan, |plan| measure_sleep(plan, pace, &progress));
        for outcome in [free, shared, slept] {
            assert!(outcome.messages <= outcome.latencies.len() && outcome.dropped == 0);
        }
    }

    #[test]
    fn a_burst_may_be_larger_than_a_write() {
        let pace = Pace { rate: 100_000, burst: 1_000 };
        let plan = Plan { followers: 1, entry_size: 200, pace: Some(pace), ..push() };
        assert!(pace.burst * Frames::new(&plan).append.len() > 2 * WRITE_BYTES_MAX);
        let outcome = patiently(&plan, |plan| measure(plan, pace, Wait::Park, &Progress::to_terminal()));
        assert_eq!(outcome.dropped, 0);
    }
}
