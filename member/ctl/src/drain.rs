//! The removal of a member with spread shards, which lasts until its replicas have moved to the others.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::{NOTE_INTERVAL, note};
use crate::pace::Pace;
use crate::shard_health::{counted, moves_left};
use crate::survey::Survey;

/// The pause between two questions about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The order is sent at most this many times while no move ends. Each time the member waits for `Config::replace_after`, and a
/// large shard may need longer.
const STALLS_MAX: usize = 3;

/// `order` sends the removal and waits for its outcome. It is repeated if its member stops or gives up while replicas still move.
pub(crate) fn run(
    client: &Client,
    mut survey: Survey,
    url: &String,
    order: impl Fn(&Survey) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut fewest_left = usize::MAX;
    let mut stalls = 0;
    loop {
        let Err(problem) = with_progress(client, &survey, url, || order(&survey)) else { return Ok(()) };
        // A refusal does not end a removal that has begun before.
        if problem.exit != Exit::Unknown && !survey.view.leaving.contains(url)
            || problem.exit == Exit::Unauthorized
        {
            return Err(problem);
        }
        survey = survey.renew(client)?;
        if survey.view.leads() && !survey.members().contains(url) {
            return Ok(());
        }
        let Some(spread) = survey.view.spread().filter(|_| survey.view.leaving.contains(url)) else {
            return Err(problem);
        };
        stalls = if spread.moves_left < fewest_left { 1 } else { stalls + 1 };
        fewest_left = fewest_left.min(spread.moves_left);
        if problem.exit != Exit::Unknown || stalls >= STALLS_MAX {
            let cause =
                moves_left(spread).filter(|_| problem.exit == Exit::Unknown).unwrap_or(problem.message);
            return Err(Exit::Unknown
                .because(format!("the removal has not finished ({cause}): see `raftring-ctl status`")));
        }
    }
}

fn with_progress<T>(client: &Client, survey: &Survey, url: &String, wait: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_waiting, ended) = mpsc::channel();
        // The removal needs no such thread.
        let _ =
            thread::Builder::new().spawn_scoped(scope, move || show_progress(client, survey, url, &ended));
        wait()
    })
}

/// Prints a line at each change of the moves, and now and then one with a new estimate, until the sender of `ended` is dropped.
fn show_progress(client: &Client, survey: &Survey, url: &String, ended: &Receiver<()>) {
    let mut shown = String::new();
    let mut noted = Instant::now();
    let mut pace = Pace::default();
    while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let Ok(survey) = survey.repeat(client) else { continue };
        let estimate = pace.estimate(survey.view.spread(), Instant::now());
        let has_new_estimate = !estimate.is_empty() && noted.elapsed() >= NOTE_INTERVAL;
        if let Some(line) = progress(&survey, url).filter(|line| *line != shown || has_new_estimate) {
            note(&format!("{line}{estimate}"));
            shown = line;
            noted = Instant::now();
        }
    }
}

fn progress(survey: &Survey, url: &String) -> Option<String> {
    let moves = moves_left(survey.view.spread().filter(|_| survey.view.leaving.contains(url))?)?;
    Some(match survey.find(url).ok().and_then(|(_, report)| report.spread()) {
        Some(own) => format!("draining {url}, which has {}: {moves}", counted(own.local.len())),
        None => format!("replacing the replicas of {url}: {moves}"),
    })
}
