//! A backup, a snapshot or a check of each shard: a few at once, and at another member after a setback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use raftring_member::ctl::Report;
use serde_json::{Value, json};

use crate::client::{Client, RETRY_PAUSE};
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, Outcome, Setback, at_any_member, in_order};
use crate::output::note;
use crate::survey::Survey;

/// This many shards are called at once. A member has 4 open backups at most, and one is left for another command.
pub(crate) const WORKERS: usize = 3;

/// An order is repeated for this time at a member with too many open operations. A closed one counts until its thread has exited.
const FULL_TIME: Duration = Duration::from_secs(2);

/// If no other member has the shard, a backup waits this long for a member with too many open operations. A member closes
/// abandoned operations after a minute.
const ALL_FULL_TIME: Duration = Duration::from_secs(70);

/// When no known replica has delivered a spread shard, the members are asked this many times where it has moved.
const SEARCHES_MAX: usize = 5;

/// The members from which a backup takes its shards.
pub(crate) struct Sources<'a> {
    client: &'a Client,
    /// The latest survey, which says where the replicas are.
    survey: Mutex<Arc<Survey>>,
    /// The last setback at each address: whether the member was unreachable, and the time.
    setbacks: Mutex<BTreeMap<String, (bool, Instant)>>,
}

/// Calls `call` with the number of a worker and that of a shard. After the first problem, no further call begins.
pub(crate) fn each_shard(
    what: &'static str,
    shards: &[u16],
    call: impl Fn(usize, u16) -> Result<(), Problem> + Sync,
) -> Result<(), Problem> {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos} of {len} shards, {eta} left");
    let bar = ProgressBar::new(shards.len() as u64).with_style(style.expect("the template is valid"));
    let bar = bar.with_message(what).with_finish(ProgressFinish::AndClear);
    let (next, first_problem) = (AtomicUsize::new(0), OnceLock::new());
    let take = || shards.get(next.fetch_add(1, Relaxed)).copied();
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
    run_when_free(operation, &json!({"call": call, "shard": shard}))
}

/// Runs an order that changes no data, and waits for a member with too many open operations.
pub(crate) fn run_when_free(operation: &Operation, order: &Value) -> Result<Outcome, Setback> {
    let (began, mut pause) = (Instant::now(), Duration::from_millis(1));
    loop {
        match operation.run(order.clone()) {
            Err(setback) if setback.is_full && began.elapsed() < FULL_TIME => thread::sleep(pause),
            result => return result.map_err(Setback::of_snapshot),
        }
        pause = RETRY_PAUSE.min(pause * 2);
    }
}

impl<'a> Sources<'a> {
    /// Fails if no member would accept a call.
    pub(crate) fn new(client: &'a Client, survey: &Survey) -> Result<Self, Problem> {
        at_any_member(client, survey, None, |_, _| Ok(()))?;
        Ok(Self { client, survey: Mutex::new(Arc::new(survey.clone())), setbacks: Mutex::default() })
    }

    /// Runs `attempt` at one member after the other. Also returns the URL of the one at which it has succeeded.
    pub(crate) fn at_any<T>(
        &self,
        shard: u16,
        attempt: impl Fn(&Operation, &Report) -> Result<T, Setback>,
    ) -> Result<(String, T), Problem> {
        let began = Instant::now();
        let mut problems = BTreeMap::new();
        let mut given_up = BTreeSet::new();
        let mut searches = 0;
        loop {
            let survey = Arc::clone(&lock(&self.survey));
            let mut members = self.with_replica(&survey, shard);
            members.retain(|(address, _)| !given_up.contains(*address));
            let mut is_full = false;
            for (address, report) in members {
                let setback = match attempt(&Operation::new(self.client, address, report)?, report) {
                    Ok(done) => return Ok((report.url.clone(), done)),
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
                if !setback.is_full {
                    given_up.insert(address.clone());
                }
                problems.insert(address.clone(), problem);
            }
            if is_full && began.elapsed() < ALL_FULL_TIME {
                continue;
            }
            if survey.view.spread().is_none() || searches == SEARCHES_MAX {
                return Err(undelivered(shard, problems));
            }
            searches += 1;
            thread::sleep(RETRY_PAUSE);
            let renewed = survey.renew(self.client)?;
            *lock(&self.survey) = Arc::new(renewed);
        }
    }

    /// The members that could deliver the shard, with their addresses, in the order in which they are tried.
    fn with_replica<'s>(&self, survey: &'s Survey, shard: u16) -> Vec<(&'s String, &'s Report)> {
        let mut members = in_order(self.client, survey, None);
        members.retain(|(address, report)| {
            report.has_replica(shard) && Operation::new(self.client, address, report).is_ok()
        });
        let setbacks = lock(&self.setbacks);
        // A failed replica would refuse the call, which says nothing about the other shards of its member.
        members.sort_by_key(|(address, report)| {
            (report.has_failed(shard), report.differs(Some(shard)), setbacks.get(*address))
        });
        members
    }

    /// Keeps later shards from waiting for the same member. Returns true at its first setback.
    fn demote(&self, address: &str, is_unreachable: bool) -> bool {
        lock(&self.setbacks).insert(address.to_owned(), (is_unreachable, Instant::now())).is_none()
    }
}

fn undelivered(shard: u16, problems: BTreeMap<String, Problem>) -> Problem {
    if problems.is_empty() {
        return Exit::Unreachable
            .because(format!("no member that responds has shard {shard}: see `raftring-ctl status`"));
    }
    let exit = problems.values().map(|it| it.exit).find(|exit| *exit != Exit::Unreachable);
    let causes = Vec::from_iter(problems.into_values().map(|problem| problem.message)).join("; ");
    exit.unwrap_or(Exit::Unreachable).because(format!("no member has delivered shard {shard}: {causes}"))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
