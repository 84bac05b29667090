//! The responses to `GET /livez` and `GET /readyz`.
//!
//! The port is closed while a restart replays the log, and after the member has stopped. So a liveness probe needs a startup probe
//! before it, or a long patience.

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
    let obstacle = match (member.filter(|member| !member.0.is_stopping()), progress) {
        (_, Some(progress)) => Some(format!("the member is starting: {progress}")),
        (None, None) => Some("the member is stopping".to_owned()),
        (Some(member), None) => member.0.view().unready().map(|unready| unready.to_string()),
    };
    match obstacle {
        None => Answer::text("ready\n"),
        Some(text) => {
            Answer::new(503, "text/plain; charset=utf-8", text + "\n").expect("the content type is valid")
        }
    }
}
