//! A backup or a snapshot of each shard: a few at once, and at another member after a setback.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::json;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, Outcome, RETRY_PAUSE, Setback, at_any_member, in_order};
use crate::output::note;
use crate::report::Report;
use crate::survey::Survey;

/// The shards that are called at once. A member has 4 open backups at most, and one is left for another command.
pub(crate) const WORKERS: usize = 3;

/// An order is repeated for so long at a member with too many open operations. A closed one counts until its thread has exited.
const FULL_TIME: Duration = Duration::from_secs(2);

/// If no other member has the shard, a backup waits so long for a full one. That closes abandoned operations after a minute.
const ALL_FULL_TIME: Duration = Duration::from_secs(70);

/// The members from which a backup takes its shards.
pub(crate) struct Sources<'a> {
    client: &'a Client,
    /// In the order in which they are tried.
    members: Mutex<Vec<Source<'a>>>,
}

#[derive(Clone, Copy)]
struct Source<'a> {
    address: &'a str,
    report: &'a Report,
    /// The last setback: whether the member was unreachable, and the time.
    setback: Option<(bool, Instant)>,
}

/// Calls `call` with the number of a worker and that of a shard. After the first problem, no further call begins.
pub(crate) fn each_shard(
    what: &'static str,
    count: u16,
    call: impl Fn(usize, u16) -> Result<(), Problem> + Sync,
) -> Result<(), Problem> {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos} of {len} shards, {eta} left");
    let bar = ProgressBar::new(count.into()).with_style(style.expect("the template is valid"));
    let bar = bar.with_message(what).with_finish(ProgressFinish::AndClear);
    let (next, first_problem) = (AtomicU32::new(0), OnceLock::new());
    let take = || u16::try_from(next.fetch_add(1, Relaxed)).ok().filter(|shard| *shard < count);
    let work = |worker| {
        while let Some(shard) = take().filter(|_| first_problem.get().is_none()) {
            match call(worker, shard) {
                Ok(()) => bar.inc(1),
                Err(problem) => drop(first_problem.set(problem)),
            }
        }
    };
    thread::scope(|scope| {
        for worker in 1..WORKERS {
            // Without this thread, the others call its shards.
            let _ = thread::Builder::new().spawn_scoped(scope, move || work(worker));
        }
        work(0);
    });
    first_problem.into_inner().map_or(Ok(()), Err)
}

/// `call` is `backup` or `snapshot`.
pub(crate) fn call_shard(operation: &Operation, call: &str, shard: u16) -> Result<Outcome, Setback> {
    let (began, mut pause) = (Instant::now(), Duration::from_millis(1));
    loop {
        match operation.run(json!({"call": call, "shard": shard})) {
            Err(setback) if setback.is_full && began.elapsed() < FULL_TIME => thread::sleep(pause),
            result => return result.map_err(Setback::of_snapshot),
        }
        pause = RETRY_PAUSE.min(pause * 2);
    }
}

impl<'a> Sources<'a> {
    /// Fails if no member would accept a call.
    pub(crate) fn new(client: &'a Client, survey: &'a Survey) -> Result<Self, Problem> {
        at_any_member(client, survey, None, |_, _| Ok(()))?;
        let members = in_order(client, survey, None)
            .into_iter()
            .filter(|(address, report)| Operation::new(client, address, report).is_ok())
            .map(|(address, report)| Source { address, report, setback: None });
        Ok(Self { client, members: Mutex::new(members.collect()) })
    }

    /// Runs `attempt` at one member after the other. Also returns the URL of the one at which it has succeeded.
    pub(crate) fn at_any<T>(
        &self,
        shard: u16,
        attempt: impl Fn(&Operation) -> Result<T, Setback>,
    ) -> Result<(&'a str, T), Problem> {
        let began = Instant::now();
        loop {
            let (mut members, mut problems, mut is_full) = (lock(&self.members).clone(), Vec::new(), false);
            // These would refuse it, which says nothing about their other shards.
            members
                .sort_by_key(|it| it.report.shards.as_ref().is_some_and(|own| own.failed.contains(&shard)));
            for Source { address, report, .. } in members {
                let setback = match attempt(&Operation::new(self.client, address, report)?) {
                    Ok(done) => return Ok((&report.url, done)),
                    Err(setback) => setback,
                };
                let problem = setback.problem.at_member(address);
                if !setback.try_another && problem.exit != Exit::Refused {
                    return Err(problem);
                }
                if self.demote(address, problem.exit == Exit::Unreachable) {
                    note(&format!("shard {shard}: {}; any other member is tried first now", problem.message));
                }
                is_full |= setback.is_full;
                problems.push(problem);
            }
            if !is_full || began.elapsed() >= ALL_FULL_TIME {
                let exit = problems.iter().map(|it| it.exit).find(|exit| *exit != Exit::Unreachable);
                let causes = Vec::from_iter(problems.into_iter().map(|problem| problem.message)).join("; ");
                let message = format!("no member has delivered shard {shard}: {causes}");
                return Err(exit.unwrap_or(Exit::Unreachable).because(message));
            }
        }
    }

    /// Keeps later shards from waiting for the same member. Returns true at its first setback.
    fn demote(&self, address: &str, is_unreachable: bool) -> bool {
        let mut members = lock(&self.members);
        let member = members.iter_mut().find(|member| member.address == address);
        let is_first =
            member.is_some_and(|it| it.setback.replace((is_unreachable, Instant::now())).is_none());
        members.sort_by_key(|member| member.setback);
        is_first
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
