//! The command `wait --ready`. It asks only the endpoints, so it serves as a readiness probe where the peer port needs a certificate.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::{NOTE_INTERVAL, Output, note};
use crate::report::not_a_member;
use crate::wait::PAUSE;

pub(crate) fn wait(client: &Client, out: &Output, timeout: Duration) -> Result<(), Problem> {
    let began = Instant::now();
    let mut noted = began;
    loop {
        let ask = |url: &String| probe(client, url).map_err(|problem| problem.at(url));
        let problem = match client.endpoints.iter().try_for_each(ask) {
            Ok(()) => return out.say(&json!({"ready": true}), &["Each endpoint is ready."]),
            Err(problem) if matches!(problem.exit, Exit::Unhealthy | Exit::Unreachable) => problem,
            Err(problem) => return Err(problem),
        };
        if began.elapsed() >= timeout {
            return Err(Exit::Unhealthy.because(problem.message).at(format!("not ready after {timeout:?}")));
        }
        if noted.elapsed() >= NOTE_INTERVAL {
            note(&format!("waiting: {}", problem.message));
            noted = Instant::now();
        }
        thread::sleep(PAUSE);
    }
}

fn probe(client: &Client, url: &str) -> Result<(), Problem> {
    let reply = client.request(&client.options, url, "/readyz", None).map_err(|error| error.problem)?;
    match reply.status {
        200 => Ok(()),
        503 => Err(Exit::Unhealthy.because(String::from_utf8_lossy(&reply.body).trim_end())),
        status => Err(Exit::Refused.because(not_a_member(status))),
    }
}
