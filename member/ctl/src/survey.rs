//! Finds the members through the endpoints, and asks them all at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;
use std::thread::{self, ScopedJoinHandle};

use raftring_member::ctl::Report;
use raftring_member::{MEMBERS_MAX, Refusal};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::report;

/// A survey asks at most this many addresses: the endpoints with both schemes, and two URLs for each member.
const ADDRESSES_MAX: usize = 4 * MEMBERS_MAX;

/// The major and the minor version of the oldest release whose members this program can operate.
const RELEASE_MIN: [u64; 2] = [0, 9];

#[derive(Clone)]
pub(crate) struct Survey {
    /// The responses by the address that was asked, which behind a proxy is not the member's URL.
    pub(crate) answers: BTreeMap<String, Result<Report, Problem>>,
    /// The report that knows the members best.
    pub(crate) view: Report,
}

impl Survey {
    /// Fails unless an endpoint responds, all that do are of one cluster, and no member is outdated.
    pub(crate) fn take(client: &Client) -> Result<Self, Problem> {
        let mut answers = ask(client, &client.endpoints, true)?;
        let endpoints = Vec::from_iter(client.endpoints.iter().map(|url| {
            with_tls(url, &answers[url])
                .filter(|url| answers.contains_key(url))
                .unwrap_or_else(|| url.clone())
        }));
        let given = endpoints.iter().filter_map(|url| Some((url, answers[url].as_ref().ok()?)));
        let mut given = Vec::from_iter(given);
        given.sort_by_key(|(_, report)| report.cluster.is_none());
        let Some(&(first_url, first)) = given.first() else {
            return Err(none_responds(&endpoints, &answers));
        };
        if let Some((url, other)) = given.iter().find(|(_, report)| !is_same_cluster(first, report)) {
            let (one, other) = (cluster_of(first), cluster_of(other));
            return Err(Exit::Usage.because(format!(
                "the endpoints are of different clusters: {first_url} is of {one}, and {url} of {other}"
            )));
        }
        // A new member knows only its list.
        let found = answers.values().flatten().find(|it| it.cluster.is_some() && is_same_cluster(first, it));
        let anchor = found.unwrap_or(first).clone();
        for answer in answers.values_mut() {
            if let Some(other) = answer.as_ref().ok().filter(|report| !is_same_cluster(&anchor, report)) {
                *answer =
                    Err(Exit::Unreachable.because(format!("a member of {} runs there", cluster_of(other))));
            }
        }
        Self::of(answers, anchor)
    }

    /// Asks only the members that have responded, so no answer grows old while a silent member is awaited.
    pub(crate) fn repeat(&self, client: &Client) -> Result<Self, Problem> {
        let addresses = Vec::from_iter(self.reports().map(|(address, _)| address.clone()));
        self.updated(ask(client, &addresses, false)?)
    }

    /// Asks all known members and any new ones, so a long command goes on when its endpoints have stopped.
    pub(crate) fn renew(&self, client: &Client) -> Result<Self, Problem> {
        let addresses = Vec::from_iter(self.answers.keys().cloned());
        self.updated(ask(client, &addresses, true)?)
    }

    fn updated(&self, newer: BTreeMap<String, Result<Report, Problem>>) -> Result<Self, Problem> {
        let mut answers = self.answers.clone();
        answers.extend(newer);
        answers.retain(|_, answer| {
            answer.as_ref().is_ok_and(|it| is_same_cluster(&self.view, it)) || answer.is_err()
        });
        Self::of(answers, self.view.clone())
    }

    fn of(answers: BTreeMap<String, Result<Report, Problem>>, fallback: Report) -> Result<Self, Problem> {
        if let Some(outdated) = answers.values().flatten().find(|report| is_outdated(&report.release)) {
            return Err(
                Exit::Refused.because(format!("refused: {}", Refusal::Outdated(outdated.url.clone())))
            );
        }
        let rank = |it: &&Report| {
            let has_members = it.members().next().is_some();
            (has_members, it.leader.as_ref().map(|_| it.term), it.leads(), it.committed)
        };
        let view = answers.values().flatten().max_by_key(rank).cloned().unwrap_or(fallback);
        Ok(Self { answers, view })
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = (&String, &Report)> {
        self.answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)))
    }

    /// Where the member with this URL has responded, and what it said. Its own URL is preferred, because an endpoint may be a
    /// load balancer.
    pub(crate) fn find(&self, member: &str) -> Result<(&String, &Report), Problem> {
        let moved = self.view.moves_to(member);
        let found = self.reports().filter(|(_, it)| it.url == member || Some(&it.url) == moved);
        let best = found.max_by_key(|(address, it)| (it.cluster.is_some(), **address == it.url));
        best.ok_or_else(|| match self.answers.get(member) {
            Some(Err(problem)) => problem.clone(),
            Some(Ok(other)) => Exit::Unreachable.because(format!("the member {} responds there", other.url)),
            None => Exit::Unreachable.because("it was not asked"),
        })
    }

    /// Calls `ask` for all members that have responded at the same time, with their addresses and reports. Returns the results by
    /// the members' URLs.
    pub(crate) fn ask_each<T: Send>(
        &self,
        ask: impl Fn(&str, &Report) -> Result<T, Problem> + Sync,
    ) -> BTreeMap<String, Result<T, Problem>> {
        let ask = &ask;
        thread::scope(|scope| {
            let begin = |url: &String| {
                let (address, report) = self.find(url)?;
                let thread = thread::Builder::new().spawn_scoped(scope, move || ask(address, report));
                thread.map_err(|error| Exit::Failed.because(error).at("a thread"))
            };
            let threads = Vec::from_iter(self.members().into_iter().map(|url| (url.clone(), begin(url))));
            let join = |thread: ScopedJoinHandle<'_, _>| thread.join().expect("no question panics");
            threads.into_iter().map(|(url, thread)| (url, thread.and_then(join))).collect()
        })
    }

    /// The URLs of the members, sorted. Before a bootstrap they are those of the initial members.
    pub(crate) fn members(&self) -> BTreeSet<&String> {
        let members = BTreeSet::from_iter(self.view.members());
        if members.is_empty() { self.view.listed.iter().collect() } else { members }
    }
}

/// With `follows`, this also asks each member that a response names.
fn ask(
    client: &Client,
    addresses: &[String],
    follows: bool,
) -> Result<BTreeMap<String, Result<Report, Problem>>, Problem> {
    let (sender, responses) = mpsc::channel();
    let (mut asked, mut answers, mut next) = (BTreeSet::new(), BTreeMap::new(), addresses.to_vec());
    loop {
        for address in next.drain(..) {
            if asked.len() < ADDRESSES_MAX && asked.insert(address.clone()) {
                let (client, sender) = (client.clone(), sender.clone());
                let fetch = move || _ = sender.send((report::fetch(&client, &address), address));
                thread::Builder::new()
                    .spawn(fetch)
                    .map_err(|error| Exit::Failed.because(error).at("a thread"))?;
            }
        }
        if answers.len() == asked.len() {
            return Ok(answers);
        }
        let (answer, address) = responses.recv().expect("this thread has a sender");
        if let Some(report) = answer.as_ref().ok().filter(|_| follows) {
            next.extend(report.urls().cloned());
            if next.is_empty() {
                next.clone_from(&report.listed);
            }
        }
        next.extend(with_tls(&address, &answer).filter(|_| follows && addresses.contains(&address)));
        answers.insert(address, answer);
    }
}

/// The URL to ask instead of an endpoint whose member has changed its URL to https. There is no such step in the other direction.
fn with_tls(url: &str, answer: &Result<Report, Problem>) -> Option<String> {
    answer.as_ref().err().filter(|problem| problem.may_try_https)?;
    Some(format!("https:{}", url.strip_prefix("http:")?))
}

fn is_outdated(release: &str) -> bool {
    let version = Vec::from_iter(release.split('.').map_while(|number| number.parse::<u64>().ok()));
    version[..] < RELEASE_MIN[..]
}

fn is_same_cluster(one: &Report, other: &Report) -> bool {
    one.name == other.name && one.cluster.as_ref().zip(other.cluster.as_ref()).is_none_or(|(a, b)| a == b)
}

pub(crate) fn cluster_of(report: &Report) -> String {
    format!("cluster {:?} ({})", report.name, report.cluster.as_deref().unwrap_or("no id yet"))
}

/// A wrong certificate says more than a member that is down.
fn none_responds(endpoints: &[String], answers: &BTreeMap<String, Result<Report, Problem>>) -> Problem {
    let problems = endpoints.iter().filter_map(|url| Some(answers[url].clone().err()?.at_member(url)));
    let problems = Vec::from_iter(problems);
    let exit = problems.iter().map(|problem| problem.exit).find(|exit| *exit != Exit::Unreachable);
    let mut causes = Vec::from_iter(problems.into_iter().map(|problem| problem.message));
    causes.dedup();
    exit.unwrap_or(Exit::Unreachable).because(causes.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        for release in ["0.4.0", "0.8.0", "0.8.11"] {
            assert!(is_outdated(release), "{release}");
        }
        for release in ["0.9.0", "0.10.0", "0.10.0-rc.1", "1.0.0"] {
            assert!(!is_outdated(release), "{release}");
        }
    }
}
