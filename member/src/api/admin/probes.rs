//! The responses to `GET /livez` and `GET /readyz`.
//!
//! The port is closed while a restart replays the log, and after the member has stopped. So a liveness probe needs a startup probe
//! before it, or a long patience.

use std::fmt::Display;

use raftring::Answer;

use crate::{Member, StartProgress, StateMachine};

/// The member is alive while its port responds. No state of the cluster is a reason to restart it.
pub(super) fn liveness() -> Answer {
    Answer::text("alive\n")
}

/// `progress` is `None` once the start has succeeded.
pub(super) fn readiness<S: StateMachine>(
    member: Option<&Member<S>>,
    progress: Option<StartProgress>,
) -> Answer {
    let view = match (member.filter(|member| !member.0.is_stopping()), progress) {
        (_, Some(progress)) => return unready(format_args!("the member is starting: {progress}")),
        (None, None) => return unready("the member is stopping"),
        (Some(member), None) => member.0.view(),
    };
    match (view.unready(), view.shards.map_or(0, |shards| shards.different.len())) {
        (Some(obstacle), _) => unready(obstacle),
        (None, 0) => Answer::text("ready\n"),
        (None, different) => Answer::text(format!(
            "ready, but {different} of the member's replicas differ from the others, and their calls are relayed: \
             rebuild the replicas that `raftring-ctl status` names\n"
        )),
    }
}

fn unready(cause: impl Display) -> Answer {
    Answer::new(503, "text/plain; charset=utf-8", format!("{cause}\n")).expect("the content type is valid")
}
