//! The commands `suspend-moves` and `resume-moves`, and the check that a cluster has spread shards.

use std::time::Duration;

use jiff::SignedDuration;
use raftring_member::ctl::ClusterKind;
use serde_json::json;

use crate::changes::send;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::survey::Survey;

/// Returns the number of shards. `what` is the command or the flag that needs them spread.
pub(crate) fn require_spread(survey: &Survey, what: &str) -> Result<u16, Problem> {
    let has = match survey.view.cluster_kind() {
        ClusterKind::Spread => return Ok(survey.view.shard_count().unwrap_or_default()),
        ClusterKind::Everywhere => "every shard on every member",
        ClusterKind::NoShards => "no shards",
    };
    Err(Exit::Refused.because(format!("refused: {what} is for spread shards, and this cluster has {has}")))
}

pub(crate) fn suspend_moves(client: &Client, out: &Output, time: Duration) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    require_spread(&survey, "`suspend-moves`")?;
    let time_ms = time.as_millis() as i64;
    send(client, &survey, None, &json!({"call": "suspend-moves", "time_ms": time_ms}))?;
    let time = SignedDuration::from_millis(time_ms);
    out.report_done(
        &json!({"suspended_ms": time_ms}),
        &[
            &format!("For {time:#} no silent member is replaced, and the shards are not rebalanced."),
            "Moves that have begun go on, and so do removals. `resume-moves` ends the suspension.",
        ],
    );
    Ok(())
}

pub(crate) fn resume_moves(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    require_spread(&survey, "`resume-moves`")?;
    send(client, &survey, None, &json!({"call": "resume-moves"}))?;
    out.report_done(&json!({"suspended_ms": 0}), &["Moves are not suspended."]);
    Ok(())
}
