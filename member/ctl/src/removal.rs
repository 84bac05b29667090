//! The command `remove`.

use raftring_member::ctl::{ClusterKind, Report};
use serde_json::json;

use crate::changes::{check_access, send, survey_for};
use crate::check::check_before_removal;
use crate::client::Client;
use crate::drain;
use crate::exit::{Exit, Problem};
use crate::output::{Output, confirm, note};
use crate::survey::{Survey, cluster_of};

const AFTER_REMOVAL: &str = "Take it out of the lists of the other members. Stop and disable its service, and only then delete its \
                             directory: a member that starts with an empty directory joins again.";

pub(crate) fn run(client: &Client, out: &Output, url: &str, is_confirmed: bool) -> Result<(), Problem> {
    let (mut survey, url) = survey_for(client, url)?;
    let url = survey.view.moving.iter().find(|it| it.to == url).map_or(url, |it| it.from.clone());
    let is_member = survey.members().contains(&url);
    let other_voters =
        |survey: &Survey| Vec::from_iter(survey.view.voters.iter().filter(|voter| **voter != url).cloned());
    if !is_confirmed {
        check_access(client, &survey)?;
        describe_removal(&survey, &url, &other_voters(&survey));
        confirm(&format!("Remove {url} from {}?", cluster_of(&survey.view)))?;
        let shown = std::mem::replace(&mut survey, Survey::take(client)?).view;
        if shown.cluster != survey.view.cluster || !shown.members().eq(survey.view.members()) {
            return Err(Exit::Refused.because("the members have changed meanwhile, so nothing was removed"));
        }
    }
    // A member that removes itself stops, and its response may be lost.
    let order = |survey: &Survey| send(client, survey, Some(&url), &json!({"call": "remove", "url": url}));
    let result = match survey.view.cluster_kind() {
        ClusterKind::Spread if is_member => {
            // A command that is repeated only waits for the moves that have begun.
            if !survey.view.leaving.contains(&url) {
                check_before_removal(client, &survey, &url)?;
            }
            drain::run(client, survey.clone(), &url, order)
        }
        _ => order(&survey),
    };
    result.map_err(|mut problem| {
        if problem.exit == Exit::Unknown && survey.view.shards.is_some() {
            problem.message +=
                ". If that shows the removal, it goes on by itself; otherwise repeat the command";
        }
        problem
    })?;
    if survey.view.cluster_kind() == ClusterKind::Spread {
        // Other members may have joined or left during the drain.
        survey = survey.renew(client).unwrap_or(survey);
    }
    let voters = other_voters(&survey);
    let done = match is_member {
        true if survey.view.cluster_kind() == ClusterKind::Spread => format!(
            "Removed {url}. {AFTER_REMOVAL} Keep the directory if a shard was recovered without this member: it may have the only copy \
             of some writes."
        ),
        true => format!("Removed {url}. {AFTER_REMOVAL}"),
        false => format!("{url} is no longer allowed to join."),
    };
    out.report_done(
        &json!({"removed": url, "voters": voters}),
        &[&done, &format!("Voters: {}", voters.join(", "))],
    );
    Ok(())
}

fn describe_removal(survey: &Survey, url: &String, voters: &[String]) {
    if !survey.members().contains(url) {
        note(&format!(
            "{url} is not a member. This only takes back `allow`, or ends the notices of a recovery."
        ));
    } else if survey.find(url).is_ok() {
        note(&format!("{url} is running, and will stop."));
    }
    let keeps_replicas = |report: &Report| {
        !report.set_aside().is_empty() || report.shards.as_ref().is_some_and(|it| !it.kept.is_empty())
    };
    if survey.find(url).is_ok_and(|(_, report)| keeps_replicas(report)) {
        note(&format!(
            "Warning: {url} has replicas that are set aside. After the removal `status` no longer reports them."
        ));
    }
    if let Some(spread) = survey.view.spread().filter(|_| survey.members().contains(url)) {
        note("Its replicas move to the other members first. Until then `cancel-removal` keeps it.");
        if voters.len() < spread.replicas.into() {
            note(&format!("Each shard will have only {} of its {} replicas.", voters.len(), spread.replicas));
        }
    } else if survey.view.shards.is_some() && survey.members().contains(url) {
        note("Its replicas are removed from all shards first. Once that has begun, it cannot be cancelled.");
    }
    note("The voters will be:");
    for voter in voters {
        note(&format!("  {voter}{}", if survey.find(voter).is_ok() { "" } else { " (no response)" }));
    }
    let (count, majority) = (voters.len(), voters.len() / 2 + 1);
    let what = if survey.view.spread().is_some() { "Changes of members and repairs" } else { "Writes" };
    note(&format!("{what} will need {majority} of these {count}."));
}
