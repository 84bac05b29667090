//! One call at one member: it is begun once, polled until it has an outcome, and closed.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, thread};

use raftring_member::ctl::{ClusterKind, Report};
use raftring_member::raftring::{GetOptions, GetReply};
use serde::Deserialize;
use serde_json::Value;

use crate::advice::Diagnosis;
use crate::client::{Client, NoResponse, RETRY_PAUSE, is_overloaded};
use crate::exit::{Exit, Problem};
use crate::output::note;
use crate::survey::Survey;

/// A member holds a request for up to half of this time while the call runs.
const POLL_TIME: Duration = Duration::from_secs(1);

/// Requests are repeated for this time after the last response.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(20);

/// The most attempts to close an operation at an overloaded member.
const CLOSES_MAX: usize = 5;

/// A call that takes longer gets a line on standard error.
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// An operation is closed when this value or a clone is dropped.
#[derive(Clone)]
pub(crate) struct Operation {
    client: Client,
    /// These options have the token, if the member needs it.
    options: GetOptions,
    address: String,
    path: String,
    cluster: Option<String>,
    /// The `start` of the member, unless the address is not its own and so may lead to any member.
    start: Option<String>,
    cluster_kind: ClusterKind,
    is_open: Arc<AtomicBool>,
}

/// The body of each response but a chunk.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    state: String,
    pub(crate) message: String,
    #[serde(flatten)]
    diagnosis: Diagnosis,
    try_another: bool,
    full: bool,
    pub(crate) index: u64,
    pub(crate) bytes: u64,
    /// After a recovery, this is the member whose replica goes on, and the term of its entry at `index`.
    pub(crate) url: String,
    pub(crate) term: u64,
    /// After a check, this is the digest at `index`, in hexadecimal.
    pub(crate) digest: Option<String>,
    /// The id of the replica with that digest.
    pub(crate) replica: Option<u64>,
    /// The replica counts as different.
    pub(crate) marked: bool,
    /// The replica was copied from another one, and its answers have not agreed with those of all the others since.
    pub(crate) copy: bool,
    /// The id of the replica of which this one is a copy, until a check vouches for it. A copy that 0.6.0 has made names none.
    pub(crate) source: Option<u64>,
}

/// An operation has not succeeded.
pub(crate) struct Setback {
    pub(crate) problem: Problem,
    /// The operation has surely had no effect, and the cause may lie with this member.
    pub(crate) try_another: bool,
    /// The member has too many open operations. This one may be run again.
    pub(crate) is_full: bool,
}

impl Setback {
    pub(crate) const fn local(problem: Problem) -> Self {
        Self { problem, try_another: true, is_full: false }
    }

    /// A snapshot changes nothing, so one with an unknown outcome can be taken elsewhere.
    pub(crate) fn of_snapshot(self) -> Self {
        match self.problem.exit {
            Exit::Unknown => {
                Self::local(Exit::Unreachable.because("the member has stopped responding, or restarted"))
            }
            _ => self,
        }
    }

    pub(crate) const fn last(problem: Problem) -> Self {
        Self { problem, try_another: false, is_full: false }
    }
}

/// Runs `attempt` at one member after the other, while each setback allows that: first at the endpoints, in their order. The
/// member with the URL `last` comes last.
pub(crate) fn at_any_member<T>(
    client: &Client,
    survey: &Survey,
    last: Option<&str>,
    mut attempt: impl FnMut(&Operation, &Report) -> Result<T, Setback>,
) -> Result<T, Problem> {
    let (mut tried, mut skipped) = (None, None);
    for (address, report) in in_order(client, survey, last) {
        match Operation::new(client, address, report) {
            Err(problem) => skipped = Some(problem.at_member(address)),
            Ok(operation) => {
                if let Some(Problem { message, .. }) = &tried {
                    note(&format!("{message}; trying {address}"));
                }
                match attempt(&operation, report) {
                    Ok(done) => return Ok(done),
                    Err(Setback { problem, try_another: true, .. }) => {
                        tried = Some(problem.at_member(address))
                    }
                    Err(Setback { problem, .. }) => return Err(problem.at_member(address)),
                }
            }
        }
    }
    Err(tried
        .or(skipped)
        .unwrap_or_else(|| Exit::Unreachable.because("no member responds: see `raftring-ctl status`")))
}

/// The members that have responded, with their addresses, in the order of [`at_any_member`].
pub(crate) fn in_order<'a>(
    client: &Client,
    survey: &'a Survey,
    last: Option<&str>,
) -> Vec<(&'a String, &'a Report)> {
    let mut members = Vec::from_iter(survey.members().into_iter().filter_map(|url| survey.find(url).ok()));
    members.sort_by_key(|(_, report)| {
        let is_it = |endpoint| survey.answers[endpoint].as_ref().is_ok_and(|it| it.url == report.url);
        let position = client.endpoints.iter().position(is_it).unwrap_or(usize::MAX);
        (report.leader.is_none(), report.differs(None), Some(&*report.url) == last, position)
    });
    members
}

impl Operation {
    /// Sends nothing yet. Fails if the member would not accept the order.
    pub(crate) fn new(client: &Client, address: &str, report: &Report) -> Result<Self, Problem> {
        if report.state == "starting" {
            return Err(Exit::Refused.because("the member is starting: see `raftring-ctl status`"));
        }
        let mut options = client.options.clone();
        options.timeout += POLL_TIME;
        options.bearer_token = token_for(client.token.as_ref(), &client.endpoints, address, &report.access)?;
        let path = format!("/operations/{:016x}", RandomState::new().hash_one(()));
        Ok(Self {
            client: client.clone(),
            options,
            address: address.to_owned(),
            path,
            cluster: report.cluster.clone(),
            start: report.start.clone().filter(|_| address == report.url),
            cluster_kind: report.cluster_kind(),
            is_open: Arc::default(),
        })
    }

    /// Waits as long as the member responds that the call runs.
    pub(crate) fn run(&self, order: Value) -> Result<Outcome, Setback> {
        let mut order = self.signed(order);
        let unknown = |cause: &str| {
            Setback::last(Exit::Unknown.because(format!(
                "the outcome is unknown ({cause}): it may take effect, now or later; see `raftring-ctl status`"
            )))
        };
        let deadline = self.client.order_time_max.map(|time| Instant::now() + time);
        let mut response = self.begin(&order.to_string())?;
        // With `start` the order takes effect at most once, so it is repeated until the member has it.
        order["start"] = self.start.clone().into();
        let mut repetition = self.start.is_some().then(|| order.to_string());
        let (mut heard, mut note_at) = (Instant::now(), Some(Instant::now() + NOTE_AFTER));
        loop {
            let cause = match response.map(|reply| (reply.status, Outcome::of(&reply))) {
                Ok((200, outcome)) => match &*outcome.state {
                    "running" if deadline.is_none_or(|time| Instant::now() < time) => None,
                    "done" => return Ok(outcome),
                    "refused" => {
                        let Outcome { message, diagnosis, try_another, full: is_full, .. } = outcome;
                        let message = diagnosis.describe(&message, self.cluster_kind);
                        let problem = Exit::Refused.because(format!("refused: {message}"));
                        return Err(Setback { problem, try_another, is_full });
                    }
                    _ => return Err(unknown("the cluster has not decided in time")),
                },
                Ok((429 | 500.., outcome)) => Some(outcome.message),
                Ok((_, outcome)) => return Err(unknown(&outcome.message)),
                Err(none) => Some(none.problem.message),
            };
            match cause {
                None => (heard, repetition) = (Instant::now(), None),
                Some(cause) if heard.elapsed() >= RETRY_TIME => return Err(unknown(&cause)),
                Some(_) => thread::sleep(RETRY_PAUSE),
            }
            if note_at.take_if(|time| Instant::now() >= *time).is_some() {
                note(&format!("waiting for {}; an interruption would not cancel a change", self.address));
            }
            response = self.request("", repetition.as_deref());
        }
    }

    /// Sends an order once, and returns true if the member has carried it out at once.
    pub(crate) fn tell(&self, order: Value) -> bool {
        let response = self.request("", Some(&self.signed(order).to_string()));
        let is_done = response.is_ok_and(|reply| Outcome::of(&reply).state == "done");
        self.is_open.store(is_done, Relaxed);
        is_done
    }

    /// The id of the member's cluster. The member accepts the order only if that is still its cluster.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        u64::from_str_radix(self.cluster.as_ref()?, 16).ok()
    }

    fn signed(&self, mut order: Value) -> Value {
        order["cluster"] = self.cluster.clone().into();
        order["user"] = user().into();
        order
    }

    /// Sends the order until it may have begun the call, and returns that response.
    fn begin(&self, order: &str) -> Result<Result<GetReply, NoResponse>, Setback> {
        self.is_open.store(true, Relaxed);
        let began = Instant::now();
        loop {
            match self.request("", Some(order)) {
                Err(NoResponse { problem, may_have_arrived: false }) => return Err(Setback::local(problem)),
                // The transport refuses such a certificate before any route sees the order.
                Ok(reply) if reply.status == 403 && reply.body.starts_with(b"the certificate has OU=") => {
                    let advice =
                        "the certificate of --cert is read-only: changes and backups need another one";
                    return Err(Setback::last(Exit::Unauthorized.because(advice)));
                }
                Ok(reply) if matches!(reply.status, 401 | 403) => {
                    return Err(Setback::last(Exit::Unauthorized.because(Outcome::of(&reply).message)));
                }
                Ok(reply) if matches!(reply.status, 400 | 404 | 409 | 412) => {
                    return Err(Setback::local(Exit::Refused.because(Outcome::of(&reply).message)));
                }
                Ok(reply) if is_overloaded(&reply) && began.elapsed() >= RETRY_TIME => {
                    return Err(Setback::local(Exit::Refused.because("the member is overloaded: try again")));
                }
                Ok(reply) if is_overloaded(&reply) => thread::sleep(RETRY_PAUSE),
                response => return Ok(response),
            }
        }
    }

    /// Asks for a part of a backup.
    pub(crate) fn fetch(&self, offset: u64, length: usize) -> Result<GetReply, NoResponse> {
        let mut options = self.options.clone();
        options.timeout = options.timeout.max(RETRY_TIME / 2);
        options.body_bytes_max = length;
        let path = format!("{}/bytes?offset={offset}&length={length}", self.path);
        self.client.request(&options, &self.address, &path, None)
    }

    /// Keeps the member from closing the operation as abandoned. A later request shows whether that has succeeded.
    pub(crate) fn keep_open(&self) {
        let _ = self.request("", None);
    }

    fn request(&self, part: &str, body: Option<&str>) -> Result<GetReply, NoResponse> {
        self.client.request(&self.options, &self.address, &format!("{}{part}", self.path), body)
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        // The operation counts as open meanwhile, so that a signal does not end the process before the member has the request.
        if self.is_open.load(Relaxed) {
            // Otherwise the member closes the operation after a minute.
            for _ in 0..CLOSES_MAX {
                let response = self.request("/close", Some(""));
                if !response.as_ref().is_ok_and(is_overloaded) {
                    break;
                }
                thread::sleep(RETRY_PAUSE);
            }
            self.is_open.store(false, Relaxed);
        }
    }
}

impl Outcome {
    pub(crate) fn of(reply: &GetReply) -> Self {
        let other = || Self { message: format!("status {}", reply.status), ..Self::default() };
        serde_json::from_slice(&reply.body).unwrap_or_else(|_| other())
    }
}

/// The name under which the cluster's history has the calls of this command.
fn user() -> Option<String> {
    ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .find_map(|name| env::var(name).ok().filter(|it| !it.is_empty()))
}

/// The token goes only to a member that needs it, and in plain text only if the user has given a plain endpoint.
fn token_for(
    token: Option<&String>,
    endpoints: &[String],
    address: &str,
    access: &str,
) -> Result<Option<String>, Problem> {
    let is_plain = |url: &str| url.starts_with("http:");
    let advice = match (access, token) {
        ("certificate", _) => return Ok(None),
        ("none", _) => {
            "changes and backups need mutual TLS or a token, and the member has neither: restart it with \
             `Config::admin_token`, which `Config::with_env` reads from RAFTRING_TOKEN"
        }
        (_, None) => "the member needs its token: set RAFTRING_TOKEN, or give --token-file",
        _ if is_plain(address) && !endpoints.iter().any(|url| is_plain(url)) => {
            "the token would travel in plain text, and all endpoints are https: add this URL to --endpoints"
        }
        (_, Some(token)) => return Ok(Some(token.clone())),
    };
    Err(Exit::Unauthorized.because(advice))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn a_change_goes_to_another_member_only_if_it_had_no_effect() {
        let cli =
            Cli::parse_from(["", "status", "--endpoints", "http://a:3,http://a:2", "--token", "secret"]);
        let client = Client::new(&cli.connection).expect("a client");
        let urls = [1, 2, 3, 4].map(|port| format!("http://a:{port}"));
        let report = |url: &String| Report {
            url: url.clone(),
            state: if *url == urls[3] { "starting" } else { "running" }.to_owned(),
            leader: Some(urls[0].clone()),
            voters: urls.to_vec(),
            ..Report::default()
        };
        let answers = urls.iter().map(|url| (url.clone(), Ok(report(url)))).collect();
        let survey = Survey { answers, view: report(&urls[0]) };
        let ports = |last, setback: fn(Problem) -> Setback| {
            let mut ports = String::new();
            let result = at_any_member::<()>(&client, &survey, last, |operation, _| {
                ports.extend(operation.address.chars().last());
                Err(setback(Exit::Failed.because("no")))
            });
            assert_eq!(result.map_err(|problem| problem.exit), Err(Exit::Failed));
            ports
        };
        assert_eq!([ports(None, Setback::local), ports(None, Setback::last)], ["321", "3"]);
        assert_eq!(ports(Some("http://a:3"), Setback::local), "213");
    }

    #[test]
    fn the_token_is_sent_only_where_it_is_needed_and_expected() {
        let token = "secret".to_owned();
        let sent = |endpoint: &str, address, access| {
            token_for(Some(&token), &[endpoint.to_owned()], address, access).map_err(|problem| problem.exit)
        };
        assert_eq!(sent("http://a:1", "http://b:1", "token"), Ok(Some(token.clone())));
        assert_eq!(sent("https://a:1", "https://b:1", "token"), Ok(Some(token.clone())));
        assert_eq!(sent("https://a:1", "http://b:1", "token"), Err(Exit::Unauthorized));
        assert_eq!(sent("http://a:1", "http://a:1", "none"), Err(Exit::Unauthorized));
        assert_eq!(sent("http://a:1", "https://b:1", "certificate"), Ok(None));
    }
}
