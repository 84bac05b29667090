//! The commands that change the members or their leader.

use raftring_member::status_report::ClusterKind;
use raftring_member::status_report::Report;
use serde_json::{Value, json};

use crate::check::check_before_removal;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, at_any_member};
use crate::output::{Output, confirm, note};
use crate::survey::{Survey, cluster_of};
use crate::{drain, urls};

const AFTER_REMOVAL: &str = "Take it out of the lists of the other members. Stop and disable its service, and only then delete its \
                             directory: a member that starts with an empty directory joins again.";

pub(crate) fn remove(client: &Client, out: &Output, url: &str, is_confirmed: bool) -> Result<(), Problem> {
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
            check_before_removal(client, &survey, &url)?;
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

pub(crate) fn cancel_removal(client: &Client, out: &Output, url: &str) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    if survey.view.cluster_kind() == ClusterKind::Everywhere {
        refuse_with_shards(
            &survey,
            "a removal that has begun is final: let it finish, and then start that member with an empty directory",
        )?;
    }
    send(client, &survey, None, &json!({"call": "cancel-removal", "url": url}))?;
    let was_pending = survey.view.leaving.contains(&url);
    let done = match was_pending {
        true => format!("Cancelled the removal of {url}. It stays a member."),
        false => format!("No removal of {url} is pending, so there was nothing to cancel."),
    };
    out.report_done(&json!({"stays": url, "was_pending": was_pending}), &[&done]);
    Ok(())
}

pub(crate) fn allow(client: &Client, out: &Output, url: &str) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    send(client, &survey, None, &json!({"call": "allow", "url": url}))?;
    out.report_done(
        &json!({"allowed": url}),
        &[&format!("One member with an empty directory may join at {url}.")],
    );
    Ok(())
}

pub(crate) fn transfer_leadership(client: &Client, out: &Output, url: &str) -> Result<(), Problem> {
    let (survey, url) = survey_for(client, url)?;
    refuse_with_shards(
        &survey,
        "each has its own leader, and the leaders spread by themselves: to move them off a member, stop it",
    )?;
    send(client, &survey, None, &json!({"call": "transfer-leadership", "url": url}))?;
    out.report_done(&json!({"leader": url}), &[&format!("{url} leads.")]);
    Ok(())
}

pub(crate) fn move_member(client: &Client, out: &Output, old: &str, new: &str) -> Result<(), Problem> {
    urls::complete(new, "http")?;
    let (survey, old) = survey_for(client, old)?;
    let new = urls::complete(new, urls::scheme_of(&old))?;
    let members = survey.members();
    if !members.contains(&old) && members.contains(&new) {
        return Err(Exit::Refused
            .because(format!("no member is at {old}, and one is at {new}: it may have moved already")));
    }
    send(client, &survey, None, &json!({"call": "move", "url": old, "to": new}))?;
    let json = json!({"from": old, "to": new});
    if old == new {
        let done = match survey.view.moves_to(&old) {
            Some(target) => format!("Cancelled the move of {old} to {target}."),
            None => format!("No move of {old} is pending."),
        };
        out.report_done(&json, &[&done]);
        return Ok(());
    }
    out.report_done(
        &json,
        &[
            &format!("{old} may now move. Next:"),
            "1. Run `raftring-ctl wait --can-lose-voter`, if there are three voters or more.",
            &format!("2. Stop that member, and start it with its data directory at {new}."),
            "3. Put the new URL into the lists of the other members, and into --endpoints.",
        ],
    );
    Ok(())
}

/// Also returns the URL that the user means.
pub(crate) fn survey_for(client: &Client, url: &str) -> Result<(Survey, String), Problem> {
    urls::complete(url, "http")?;
    let survey = Survey::take(client)?;
    let url = urls::among(url, &Vec::from_iter(survey.members()))?;
    Ok((survey, url))
}

fn refuse_with_shards(survey: &Survey, cause: &str) -> Result<(), Problem> {
    match survey.view.shards {
        Some(_) => Err(Exit::Refused.because(format!("refused: this cluster has shards, so {cause}"))),
        None => Ok(()),
    }
}

pub(crate) fn send(
    client: &Client,
    survey: &Survey,
    last: Option<&str>,
    order: &Value,
) -> Result<(), Problem> {
    at_any_member(client, survey, last, |operation, _| operation.run(order.clone()).map(drop))
}

/// Fails if no member would accept a change, so that the user is not asked in vain.
pub(crate) fn check_access(client: &Client, survey: &Survey) -> Result<(), Problem> {
    at_any_member(client, survey, None, |_: &Operation, _| Ok(()))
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
