//! The one-way baseline: buffers full of frames, written and read with as few calls as possible.

use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::frames::Frames;
use super::link::{self, Wait};
use crate::affinity;
use crate::measure::clock::{Clock, cpu_ns};
use crate::measure::credit::Credits;
use crate::measure::meter::{Outcome, histogram};
use crate::measure::plan::Plan;

/// The write sizes that are tried, in bytes.
///
/// Loopback splits a write into segments of 65,483 bytes (an MTU of 64 KiB less the headers). A size just
/// above a multiple of that leaves a separate segment of a few bytes: writes of 64 KiB reach only a third of
/// the speed of writes of up to 60,000 bytes. So the sizes are whole numbers of segments or far from one, not
/// powers of two.
const WRITE_BYTES: [usize; 8] = [32_000, 60_000, 65_483, 120_000, 130_966, 256_000, 500_000, 1_000_000];
/// More than a read returns while both ends keep up, and still within the L2 cache.
const READ_BYTES: usize = 256 << 10;
/// Long enough for the kernel to adjust its socket buffers.
const TRIAL: Duration = Duration::from_millis(120);
/// Each size is tried again after all the others, so that a short disturbance affects only one trial.
const TRIALS: usize = 2;

/// Measures with the best write size for the duration of `plan`; also returns that size.
pub fn measure(plan: &Plan, frames: &Frames, wait: &Wait) -> Result<(Outcome, usize)> {
    let window = window_bytes(plan, frames);
    // With less than two writes in flight the ends only take turns.
    let sizes: Vec<usize> = WRITE_BYTES.into_iter().map(|bytes| bytes.min(window / 2)).collect();
    let mut best = (0.0, sizes[0]);
    for _ in 0..TRIALS {
        for &bytes in &sizes {
            let trial = flow(plan, frames, *wait, bytes, TRIAL / 4, TRIAL)?;
            let rate = trial.messages as f64 / trial.elapsed.as_secs_f64();
            if rate > best.0 {
                best = (rate, bytes);
            }
        }
    }
    Ok((flow(plan, frames, *wait, best.1, plan.warmup, plan.duration)?, best.1))
}

/// Maximum number of bytes written and not yet read.
fn window_bytes(plan: &Plan, frames: &Frames) -> usize {
    plan.window.saturating_mul(frames.append.len())
}

fn flow(
    plan: &Plan,
    frames: &Frames,
    wait: Wait,
    bytes: usize,
    warmup: Duration,
    time: Duration,
) -> Result<Outcome> {
    let (near, far) = link::connect(wait)?;
    let (first, last) = wait.cores(plan);
    // Whole frames, at least one.
    let full = frames.append.repeat((bytes / frames.append.len()).max(1));
    let credits = Credits::new(1);
    let room = Room { credits: &credits, window: window_bytes(plan, frames) as u64, wait };
    thread::scope(|scope| {
        let writer = scope.spawn(move || write(near, &full, first, &room));
        let loader = writer.thread().clone();
        credits.wake_with(Box::new(move || loader.unpark()));
        let reader = scope.spawn(|| {
            let outcome = read(far, frames, last, [warmup, time], &credits);
            // The writer continues until it notices that the reader has closed.
            credits.advance(0, u64::MAX);
            outcome
        });
        let outcome = reader.join().map_err(|_| anyhow!("the reading end of the baseline panicked"))?;
        writer.join().map_err(|_| anyhow!("the writing end of the baseline panicked"))??;
        outcome
    })
}

/// Keeps the writer within its window, in bytes.
struct Room<'a> {
    credits: &'a Credits,
    window: u64,
    wait: Wait,
}

impl Room<'_> {
    /// Waits until bytes up to `written` fit into the window.
    fn wait_for(&self, written: u64) {
        let wanted = written.saturating_sub(self.window);
        while self.credits.processed(0) < wanted {
            if self.wait != Wait::Spin && self.credits.declare(0, wanted) {
                thread::park();
            }
        }
    }
}

/// Writes until the connection is closed.
fn write(mut end: TcpStream, full: &[u8], core: usize, room: &Room<'_>) -> Result<()> {
    affinity::pin(core)?;
    let mut written = 0;
    loop {
        written += full.len() as u64;
        room.wait_for(written);
        // The reader ends the run by closing the connection, which causes an error here.
        if link::write_all(&mut end, full).is_err() {
            return Ok(());
        }
    }
}

fn read(
    mut end: TcpStream,
    frames: &Frames,
    core: usize,
    [warmup, time]: [Duration; 2],
    credits: &Credits,
) -> Result<Outcome> {
    affinity::pin(core)?;
    let mut into = vec![0; READ_BYTES];
    let clock = Clock::start();
    let before = drain(&mut end, &mut into, clock, warmup, |count| credits.advance(0, count))?;
    let (opened, cpu) = (clock.now(), cpu_ns());
    let count = drain(&mut end, &mut into, clock, time, |count| credits.advance(0, before + count))?;
    let (elapsed, cpu_ns) = (Duration::from_nanos(clock.now() - opened), cpu_ns() - cpu);
    end.shutdown(Shutdown::Both).context("cannot shut the floor's connection down")?;
    let messages = count / frames.append.len() as u64;
    Ok(Outcome { cpu_ns, ..Outcome::plain(elapsed, messages, histogram()) })
}

/// Reads for `time` and counts the bytes, which it also passes to `tell`.
fn drain(
    end: &mut TcpStream,
    into: &mut [u8],
    clock: Clock,
    time: Duration,
    tell: impl Fn(u64),
) -> Result<u64> {
    let until = clock.now() + time.as_nanos() as u64;
    let mut count = 0;
    while clock.now() < until {
        let read = link::read_some(end, into)?;
        ensure!(read > 0, "the writing end of the baseline has closed the connection");
        count += read as u64;
        tell(count);
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::floor::rtt;
    use crate::measure::plan::tests::push;

    #[test]
    fn a_window_holds_the_writer_back_and_never_for_good() {
        let plan = Plan { window: 40, ..push() };
        let frames = Frames::new(&plan);
        for wait in [Wait::Park, Wait::Spin] {
            let (_, bytes) = measure(&plan, &frames, &wait).expect("loopback works");
            assert!(bytes <= 20 * frames.append.len(), "writes of {bytes}");
        }
    }

    #[test]
    fn both_floors_move_messages() {
        let plan = Plan { window: usize::MAX, ..push() };
        let frames = Frames::new(&plan);
        // A read that waits for data ends the measurement at the earliest, so some always arrives.
        let (pushed, bytes) = measure(&plan, &frames, &Wait::Park).expect("loopback works");
        assert!(pushed.messages > 0 && WRITE_BYTES.contains(&bytes));
        let circled = rtt::measure(&plan, &frames, &Wait::Park).expect("loopback works");
        assert_eq!(circled.messages, circled.latencies.len());
        assert!(circled.messages > 0);
    }
}
