//! The commands that change the members or their leader, apart from the [removal](crate::removal).

use raftring_member::ctl::ClusterKind;
use serde_json::{Value, json};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, at_any_member};
use crate::output::Output;
use crate::survey::Survey;
use crate::urls;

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
