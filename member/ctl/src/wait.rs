//! The command `wait`.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cli::Conditions;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::{NOTE_INTERVAL, Output, note};
use crate::pace::Pace;
use crate::shard_health::{ShardHealth, moves_left, short_list};
use crate::spread::require_spread;
use crate::survey::Survey;

/// The pause between two rounds of questions.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// The highest `Config::election_timeout`.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(30);

pub(crate) fn run(
    client: &Client,
    out: &Output,
    conditions: Conditions,
    timeout: Duration,
    skips_failed: bool,
) -> Result<(), Problem> {
    let (began, mut noted) = (Instant::now(), Instant::now());
    let mut pace = Pace::default();
    loop {
        let survey = Survey::take(client);
        let estimate = pace.estimate(survey.as_ref().ok().and_then(|it| it.view.spread()), Instant::now());
        let problem = match survey.and_then(|survey| hold(client, survey, conditions, skips_failed)) {
            Ok(survey) => return report(out, &survey, conditions),
            Err(problem) if matches!(problem.exit, Exit::Unhealthy | Exit::Unreachable) => problem,
            Err(problem) => return Err(problem),
        };
        if began.elapsed() >= timeout {
            let problem = Exit::Unhealthy.because(problem.message);
            let lack = match conditions {
                Conditions { balanced: false, .. } => "cannot lose a voter",
                Conditions { can_lose_voter: false, .. } => "is not balanced",
                _ => "is not balanced, or cannot lose a voter",
            };
            return Err(problem.at(format!("after {timeout:?} the cluster {lack}")));
        }
        if noted.elapsed() >= NOTE_INTERVAL {
            note(&format!("waiting: {}{estimate}", problem.message));
            noted = Instant::now();
        }
        thread::sleep(PAUSE);
    }
}

fn report(out: &Output, survey: &Survey, conditions: Conditions) -> Result<(), Problem> {
    let mut json = json!({});
    let mut lines = Vec::new();
    if conditions.can_lose_voter {
        json["can_lose_voter"] = true.into();
        lines.push("The cluster can lose a voter.".to_owned());
    }
    if conditions.balanced {
        json["balanced"] = true.into();
        lines.push("The shards are balanced.".to_owned());
    }
    if let Some(shards) = ShardHealth::of(survey) {
        json["shards"] = shards.json();
        lines.push(shards.summary());
    }
    out.say(&json, &Vec::from_iter(lines.iter().map(String::as_str)))
}

/// Returns the last survey if the condition lasts for an election timeout, because a member may notice a loss only after that time.
fn hold(
    client: &Client,
    mut survey: Survey,
    conditions: Conditions,
    skips_failed: bool,
) -> Result<Survey, Problem> {
    if conditions.balanced {
        require_spread(&survey, "--balanced")?;
    }
    let (began, term) = (Instant::now(), survey.view.term);
    let time = Duration::from_millis(survey.view.election_timeout_ms).min(ELECTION_TIMEOUT_MAX);
    let mut is_last = false;
    let unhealthy = |survey: &Survey| ShardHealth::of(survey).map(|it| it.unhealthy()).unwrap_or_default();
    // Under load some replica lags at most times, so the shards need not all be healthy at once.
    let mut never_healthy = unhealthy(&survey);
    loop {
        if conditions.balanced {
            never_healthy = &never_healthy & &unhealthy(&survey);
            let verdict =
                if is_last && !never_healthy.is_empty() { balanced(&survey) } else { placed(&survey) };
            verdict.map_err(|obstacle| Exit::Unhealthy.because(obstacle))?;
        }
        if conditions.can_lose_voter {
            let verdict = match ShardHealth::of(&survey).filter(|it| skips_failed && !it.failed().is_empty())
            {
                Some(shards) => others_can_lose_voter(&survey, &shards),
                None => can_lose_voter(&survey),
            };
            verdict.map_err(|obstacle| Exit::Unhealthy.because(obstacle))?;
        }
        if survey.view.term != term {
            return Err(Exit::Unhealthy.because("the leader has changed"));
        } else if is_last {
            return Ok(survey);
        }
        thread::sleep(PAUSE);
        is_last = began.elapsed() >= time;
        survey = survey.repeat(client)?;
    }
}

/// The members say only whether all shards can lose a voter. So for the shards without a failed replica this asks for more: that
/// all members run and follow one leader, and that none of these shards lacks a replica.
fn others_can_lose_voter(survey: &Survey, shards: &ShardHealth<'_>) -> Result<(), String> {
    let view = &survey.view;
    let objection = |url: &String| match survey.find(url) {
        Err(_) => Some(format!("{url} does not respond")),
        Ok((_, report)) if report.state != "running" => Some(format!("{url} is {}", report.state)),
        Ok((_, report)) if report.leader.is_none() || report.term != view.term => {
            Some(format!("{url} knows no leader"))
        }
        Ok(_) => None,
    };
    view.voters.iter().find_map(objection).map_or(Ok(()), Err)?;
    if view.voters.len() < 3 {
        return Err("it has fewer than three voters".to_owned());
    }
    let mut unhealthy = Vec::from_iter(shards.unhealthy());
    unhealthy.retain(|shard| !shards.failed().contains(shard));
    if unhealthy.is_empty() {
        Ok(())
    } else {
        Err(format!("other shards lack a replica: {}", short_list(&unhealthy)))
    }
}

/// Succeeds if all shards are [`placed`] and healthy. Otherwise returns the obstacle.
pub(crate) fn balanced(survey: &Survey) -> Result<(), String> {
    placed(survey)?;
    ShardHealth::of(survey).and_then(|shards| shards.obstacle()).map_or(Ok(()), Err)
}

/// Succeeds if all members but the absent ones run, and report no move.
fn placed(survey: &Survey) -> Result<(), String> {
    let view = &survey.view;
    let spread = view.spread().filter(|_| view.leader.is_some()).ok_or("there is no leader")?;
    moves_left(spread).map_or(Ok(()), Err)?;
    // A new member may be an endpoint before the others know it.
    let starting = survey.reports().filter(|(_, it)| it.state == "starting").map(|(_, it)| &it.url);
    let objection = |url: &String| match survey.find(url) {
        _ if view.leaving.contains(url) => Some(format!("{url} is being removed")),
        Err(_) if spread.absent.contains(url) => None,
        Err(_) => Some(format!("{url} does not respond")),
        Ok((_, report)) if report.state != "running" => Some(format!("{url} is {}", report.state)),
        Ok(_) if !view.voters.contains(url) => Some(format!("{url} is joining")),
        Ok(_) if spread.absent.contains(url) => Some(format!("{url} runs, but still counts as absent")),
        Ok((_, report)) => moves_left(report.spread()?),
    };
    view.members().chain(starting).find_map(objection).map_or(Ok(()), Err)
}

/// Succeeds if the leader says so, and if more than a majority of the voters respond and agree. Otherwise returns the obstacle.
pub(crate) fn can_lose_voter(survey: &Survey) -> Result<(), String> {
    let view = &survey.view;
    let leader = view.leader.as_ref().ok_or("there is no leader")?;
    let objection = |url: &String| match survey.find(url) {
        Err(_) => Some(format!("{url} does not respond")),
        Ok((_, report)) if report.state != "running" => Some(format!("{url} is {}", report.state)),
        Ok((_, report)) if report.term != view.term || report.leader.is_none() => {
            Some(format!("{url} does not follow the leader"))
        }
        Ok((_, report)) => (!report.can_lose_voter).then(String::new),
    };
    let (voters, mut objections) =
        (view.voters.len(), Vec::from_iter(view.voters.iter().filter_map(objection)));
    if voters < 3 {
        return Err(format!("that needs 3 voters, and there are {voters}"));
    } else if voters - objections.len() > voters / 2 + 1 && view.can_lose_voter && objection(leader).is_none()
    {
        return Ok(());
    }
    objections.retain(|objection| !objection.is_empty());
    // A member that is down explains the state of the shards.
    if let Some(shards) = ShardHealth::of(survey).filter(|_| objections.is_empty()) {
        objections.extend(shards.obstacle());
    }
    Err(if objections.is_empty() {
        "a voter lags, or lacks connections".to_owned()
    } else {
        objections.join(", ")
    })
}

#[cfg(test)]
mod tests {
    use raftring_member::ctl::Report;

    use super::*;

    /// The first voter leads. Each letter is one voter: `y` and `n` are its answer, `t` is in an earlier term, and
    /// `-` does not respond.
    fn verdict(voters: &str) -> Result<(), String> {
        let urls = Vec::from_iter((1..=voters.len()).map(|port| format!("http://a:{port}")));
        let answer = |(url, kind): (&String, char)| {
            let report = Report {
                url: url.clone(),
                state: "running".to_owned(),
                leader: Some(urls[0].clone()),
                term: if kind == 't' { 1 } else { 2 },
                can_lose_voter: matches!(kind, 'y' | 't'),
                voters: urls.clone(),
                ..Report::default()
            };
            (url.clone(), if kind == '-' { Err(Exit::Unreachable.because("down")) } else { Ok(report) })
        };
        let answers = Vec::from_iter(urls.iter().zip(voters.chars()).map(answer));
        let view = answers.iter().find_map(|(_, it)| it.as_ref().ok()).expect("a report").clone();
        can_lose_voter(&Survey { answers: answers.into_iter().collect(), view })
    }

    #[test]
    fn more_than_a_majority_must_agree_with_the_leader() {
        for voters in ["yyy", "yyyy", "yyyy-", "yynyy"] {
            assert_eq!(verdict(voters), Ok(()), "{voters}");
        }
        for voters in ["y", "yy", "y--", "yy-", "yyn", "yyt", "nyyyy", "-yyyy", "yyy-", "yyy-n"] {
            assert!(verdict(voters).is_err(), "{voters}");
        }
    }
}
