//! The baseline of `load`: one thread writes each proposal to all followers, and another one answers for them.
//!
//! Both know in which order the frames arrive, so neither asks the kernel which socket is ready. With
//! [`Wait::Spin`] no CPU ever sleeps, which no server can afford.

use std::net::TcpStream;
use std::thread;

use anyhow::{Result, anyhow, ensure};

use super::frames::Frames;
use super::link::{self, Wait};
use crate::affinity;
use crate::measure::clock::{Clock, cpu_ns};
use crate::measure::meter::{Outcome, histogram};
use crate::measure::plan::{Pace, Plan};

/// Measures from the time at which a proposal is due until a majority of the members has it.
pub fn measure(plan: &Plan, pace: Pace, wait: Wait) -> Result<Outcome> {
    let (near, far) =
        (0..plan.followers).map(|_| link::connect(wait)).collect::<Result<(Vec<_>, Vec<_>)>>()?;
    let (first, last) = wait.cores(plan);
    let frames = &Frames::new(plan);
    thread::scope(|scope| {
        let followers = scope.spawn(move || affinity::pin(last).and_then(|()| answer(far, frames)));
        let leader =
            scope.spawn(move || affinity::pin(first).and_then(|()| propose(near, plan, pace, wait, frames)));
        let outcome = leader.join().map_err(|_| anyhow!("the leader of the baseline panicked"))?;
        followers.join().map_err(|_| anyhow!("the followers of the baseline panicked"))??;
        outcome
    })
}

/// Answers each append until the leader closes the connections.
fn answer(mut ends: Vec<TcpStream>, frames: &Frames) -> Result<()> {
    let mut append = vec![0; frames.append.len()];
    loop {
        for end in &mut ends {
            if !link::read_all(end, &mut append)? {
                return Ok(());
            }
            link::write_all(end, &frames.answer)?;
        }
    }
}

fn propose(
    mut ends: Vec<TcpStream>,
    plan: &Plan,
    pace: Pace,
    wait: Wait,
    frames: &Frames,
) -> Result<Outcome> {
    let opens = plan.warmup.as_nanos() as u64;
    let closes = opens + plan.duration.as_nanos() as u64;
    let quorum = plan.followers.div_ceil(2);
    let mut latencies = histogram();
    let mut back = vec![0; frames.answer.len()];
    let mut cpu = None;
    let clock = Clock::start();
    for due in (0..).map(|proposal| pace.due(proposal / pace.burst as u64)) {
        if due >= closes || clock.now() >= closes {
            break;
        }
        while clock.now() < due {
            if wait == Wait::Spin { std::hint::spin_loop() } else { clock.sleep_until(due) }
        }
        ends.iter_mut().try_for_each(|end| link::write_all(end, &frames.append))?;
        for (answers, end) in (1..).zip(&mut ends) {
            ensure!(link::read_all(end, &mut back)?, "a follower of the baseline has closed its connection");
            if answers == quorum && due >= opens {
                latencies.saturating_record(clock.now() - due);
                cpu.get_or_insert_with(cpu_ns);
            }
        }
    }
    let messages = latencies.len() * plan.followers as u64;
    let cpu_ns = cpu.map_or(0, |before| cpu_ns() - before);
    Ok(Outcome { cpu_ns, ..Outcome::plain(plan.duration, messages, latencies) })
}
