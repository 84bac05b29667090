//! Reports to the cluster's history how a command has ended that makes many calls. A lost report changes nothing
//! about the command.

use serde_json::{Value, json};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, in_order};
use crate::survey::Survey;

/// `lack` says what a backup lacks, if it is not whole.
pub(crate) fn success(client: &Client, survey: &Survey, command: &str, lack: Option<String>) {
    send(client, survey, &json!({"call": "end", "command": command, "lack": lack}));
}

/// Reports the result if it is a failure, and returns it.
pub(crate) fn failure<T>(client: &Client, command: &str, result: Result<T, Problem>) -> Result<T, Problem> {
    if let Err(Problem { exit, message, .. }) = &result
        && !matches!(exit, Exit::Usage | Exit::Unauthorized)
        && let Ok(survey) = Survey::take(client)
    {
        send(client, &survey, &json!({"call": "end", "command": command, "error": message}));
    }
    result
}

/// Reports any result, and returns it.
pub(crate) fn outcome(client: &Client, command: &str, result: Result<(), Problem>) -> Result<(), Problem> {
    failure(client, command, result)?;
    if let Ok(survey) = Survey::take(client) {
        success(client, &survey, command, None);
    }
    Ok(())
}

/// The command must not wait for members that have died meanwhile, so each gets one request.
fn send(client: &Client, survey: &Survey, order: &Value) {
    for (address, report) in in_order(client, survey, None) {
        if Operation::new(client, address, report).is_ok_and(|operation| operation.tell(order.clone())) {
            return;
        }
    }
}
