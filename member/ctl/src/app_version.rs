//! The commands `hold-version` and `release-version`, and what `status` says about the versions of the application.

use serde_json::json;

use crate::changes::send;
use crate::client::Client;
use crate::exit::Problem;
use crate::output::Output;
use crate::survey::Survey;

pub(crate) fn hold(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    send(client, &survey, None, &json!({"call": "hold-version"}))?;
    // The cluster may have switched just before the hold.
    let survey = survey.renew(client).unwrap_or(survey);
    let version = survey.reports().filter_map(|(_, report)| report.cluster_app_version).max().unwrap_or(0);
    out.report_done(
        &json!({"app_version": version, "app_version_held": true}),
        &[&format!("The cluster stays at version {version} of the application until `release-version`. No lower version can run.")],
    );
    Ok(())
}

pub(crate) fn release(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    send(client, &survey, None, &json!({"call": "release-version"}))?;
    let version = survey.view.cluster_app_version.unwrap_or(0);
    let done = format!(
        "Released. The cluster leaves version {version} once all members run and support a later one: see `status`."
    );
    out.report_done(&json!({"app_version": version, "app_version_held": false}), &[&done]);
    Ok(())
}

/// Returns `None` for an application that has no versions.
pub(crate) fn summary(survey: &Survey) -> Option<String> {
    let version = survey.view.cluster_app_version?;
    let supported = |url: &String| survey.find(url).ok().map(|(_, report)| report.app_version);
    let highest = survey.members().into_iter().filter_map(supported).max().unwrap_or(0);
    let mut awaited = survey.members();
    awaited.retain(|url| supported(url).is_none_or(|supported| supported <= version));
    let line = format!("application version: {version}");
    if survey.view.app_version_held {
        Some(format!("{line}, held until `release-version`"))
    } else if highest > version && !awaited.is_empty() {
        let awaited = Vec::from_iter(awaited.into_iter().map(String::as_str)).join(", ");
        Some(format!("{line}; a switch waits for {awaited}"))
    } else {
        (highest > 0 || version > 0).then_some(line)
    }
}
