//! Asks one member what it says about itself and its cluster.

use std::thread;
use std::time::Instant;

use raftring_member::MEMBERS_MAX;
use raftring_member::ctl::{Report, normalize_url};
use raftring_member::raftring::GetReply;

use crate::client::{Client, NEEDS_CERTIFICATE, RETRY_PAUSE, is_overloaded};
use crate::exit::{Exit, Problem};

/// The metrics of a member with 63 peers have about an eighth of this size.
const BODY_BYTES_MAX: usize = 8 << 20;

const REQUIRES_TLS: &str = "it requires TLS: its URL begins with https://";

pub(crate) fn fetch(client: &Client, address: &str) -> Result<Report, Problem> {
    fetch_at(client, address, "/status")
}

/// Like `fetch`, with [`Report::detail`].
pub(crate) fn fetch_in_detail(client: &Client, address: &str) -> Result<Report, Problem> {
    fetch_at(client, address, "/status?detail")
}

fn fetch_at(client: &Client, address: &str, path: &str) -> Result<Report, Problem> {
    let reply = get_patiently(client, address, path)?;
    let report = match reply.status {
        200 => serde_json::from_slice(&reply.body).ok().filter(|report: &Report| !report.release.is_empty()),
        400 if reply.body.ends_with(b"HTTPS server.\n") => {
            return Err(match client.options.tls {
                Some(_) => Problem { may_try_https: true, ..Exit::Unreachable.because(REQUIRES_TLS) },
                None => Exit::Unauthorized.because(format!("{REQUIRES_TLS}, and {NEEDS_CERTIFICATE}")),
            });
        }
        503 => return Err(Exit::Unreachable.because("it is overloaded or stopping (status 503)")),
        _ => None,
    };
    report.filter(is_valid).ok_or_else(|| Exit::Unreachable.because(not_a_member(reply.status)))
}

pub(crate) fn not_a_member(status: u16) -> String {
    format!("status {status}, and not the response of a member of 0.9.0 or later: give its peer URL")
}

/// The URLs will be dialled, so they are bounded and spelled as members spell them.
fn is_valid(report: &Report) -> bool {
    let is_normal = |url: &String| normalize_url(url).is_ok_and(|normal| normal == *url);
    let lengths = [report.members().count(), report.listed.len(), report.moving.len()];
    lengths.iter().all(|length| *length <= MEMBERS_MAX)
        && report.urls().chain(&report.listed).chain([&report.url]).all(is_normal)
}

/// An overloaded member responds with 503, or closes the connection. Then this asks again, within the response timeout.
pub(crate) fn get_patiently(client: &Client, address: &str, path: &str) -> Result<GetReply, Problem> {
    let (mut options, began) = (client.options.clone(), Instant::now());
    options.body_bytes_max = BODY_BYTES_MAX;
    loop {
        let response = client.request(&options, address, path, None);
        options.timeout = client.options.timeout.saturating_sub(began.elapsed() + RETRY_PAUSE);
        let may_pass = response.as_ref().map_or_else(|none| none.may_have_arrived, is_overloaded);
        if !may_pass || options.timeout < RETRY_PAUSE {
            return response.map_err(|none| none.problem);
        }
        thread::sleep(RETRY_PAUSE);
    }
}
