//! Refuses a command that a member of an earlier release does not have, or would get wrong.

use raftring_member::status_report::Report;

use crate::exit::{Exit, Problem};
use crate::survey::Survey;

/// A member of 0.4.0 would answer that it does not know the call.
pub(crate) fn refuse_outdated(survey: &Survey) -> Result<(), Problem> {
    refuse_if_any(survey, |report| report.app_version.is_none())
}

/// A member of 0.5.0 would let its replica be copied, whatever the operator has chosen.
pub(crate) fn refuse_without_verdicts(survey: &Survey) -> Result<(), Problem> {
    refuse_if_any(survey, |report| !report.stores_verdicts())
}

fn refuse_if_any(survey: &Survey, is_outdated: impl Fn(&Report) -> bool) -> Result<(), Problem> {
    match survey.reports().find(|(_, report)| is_outdated(report)) {
        Some((_, report)) => Err(Exit::Refused.because(format!(
            "refused: {} runs an earlier release, which does not have this call: upgrade it first",
            report.url
        ))),
        None => Ok(()),
    }
}
