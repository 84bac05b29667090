//! What the members and their shards do: the rates between two responses of each member.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use raftring_member::ctl::{Detail, MoveDetail, Placement, ReplicaWork};
use serde::Serialize;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::report::fetch_in_detail;
use crate::survey::Survey;

/// The time between the two responses.
const INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a delay. Each one lengthens the later ones: an echo also waits for the CPU.
const PARTS: [&str; 4] = ["cpu", "disk", "state_machine", "network"];

pub(crate) struct Activity {
    /// The members that have told their detail, by their URLs.
    pub(crate) members: BTreeMap<String, MemberActivity>,
    /// All shards in order, or none if no member has told their places.
    pub(crate) shards: Vec<ShardActivity>,
    /// Which figures are missing, and why.
    pub(crate) notes: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct MemberActivity {
    pub(crate) calls_per_second: f64,
    pub(crate) failed_calls_per_second: f64,
    /// The mean latency of the calls that have ended, if any has.
    pub(crate) latency_ms: Option<f64>,
    /// The seconds that its state machines spend in `apply` in each second, and those in queries.
    pub(crate) applying: f64,
    pub(crate) querying: f64,
    /// How long a write would wait if this member led, and for which part.
    pub(crate) delay_ms: f64,
    pub(crate) waits_for: Option<String>,
    #[serde(skip)]
    pub(crate) detail: Detail,
    /// The rates of its replicas, by their shards.
    #[serde(skip)]
    pub(crate) replicas: BTreeMap<u16, Rates>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub(crate) struct Rates {
    pub(crate) writes_per_second: f64,
    pub(crate) queries_per_second: f64,
    /// The share of the time that the state machine spends in `apply`, and that in queries.
    pub(crate) applying: f64,
    pub(crate) querying: f64,
}

#[derive(Serialize)]
pub(crate) struct ShardActivity {
    pub(crate) shard: u16,
    pub(crate) leader: Option<String>,
    pub(crate) replicas: Vec<String>,
    pub(crate) bytes: u64,
    /// The queries are those of all replicas, and the other rates those of the busiest one.
    #[serde(flatten)]
    pub(crate) rates: Option<Rates>,
    /// The most entries by which a follower lags.
    pub(crate) lag: Option<u64>,
    #[serde(rename = "move")]
    pub(crate) moving: Option<MoveDetail>,
}

impl Activity {
    pub(crate) fn measure(client: &Client, survey: &Survey) -> Self {
        let mut members = BTreeMap::new();
        let mut notes = Vec::new();
        for (url, result) in survey.ask_each(|address, _| measure_member(client, address)) {
            match result {
                Ok(member) => _ = members.insert(url, member),
                Err(Problem { message, .. }) => {
                    notes.push(format!("the figures of {url} are missing: {message}"))
                }
            }
        }
        // The root group's leader has the latest table.
        let knows_places = |(_, member): &(&String, &MemberActivity)| !member.detail.placements.is_empty();
        let best = members
            .iter()
            .filter(knows_places)
            .max_by_key(|(url, _)| survey.view.leader.as_ref() == Some(url));
        let describe_all = |(_, MemberActivity { detail, .. }): (_, &MemberActivity)| {
            let places = (0..=u16::MAX).zip(&detail.placements);
            places.map(|(shard, place)| describe_shard(shard, place, &detail.urls, &members)).collect()
        };
        Self { shards: best.map(describe_all).unwrap_or_default(), members, notes }
    }
}

impl Rates {
    pub(crate) fn calls_per_second(self) -> f64 {
        self.writes_per_second + self.queries_per_second
    }

    pub(crate) fn busy(self) -> f64 {
        self.applying + self.querying
    }

    /// All replicas apply the same writes, but each answers other queries.
    fn with_replica(self, other: Self) -> Self {
        let busiest = if other.busy() > self.busy() { other } else { self };
        Self {
            writes_per_second: self.writes_per_second.max(other.writes_per_second),
            queries_per_second: self.queries_per_second + other.queries_per_second,
            ..busiest
        }
    }
}

fn measure_member(client: &Client, address: &str) -> Result<MemberActivity, Problem> {
    let fetch =
        || fetch_in_detail(client, address).map(|report| (report.start, report.detail.unwrap_or_default()));
    let (start, before) = fetch()?;
    thread::sleep(INTERVAL);
    let (last_start, after) = fetch()?;
    if start != last_start || after.uptime_ms <= before.uptime_ms {
        return Err(Exit::Unreachable.because("it has just restarted"));
    }
    Ok(compare(&before, after))
}

fn compare(before: &Detail, after: Detail) -> MemberActivity {
    let seconds = (after.uptime_ms - before.uptime_ms) as f64 / 1e3;
    let rate = |before: u64, after: u64| after.saturating_sub(before) as f64 / seconds;
    let former = BTreeMap::from_iter(before.replicas.iter().map(|it| ((it.shard, it.id), it)));
    let rates_of = |later: &ReplicaWork| {
        let former = former.get(&(later.shard, later.id))?;
        let rates = Rates {
            writes_per_second: rate(former.writes, later.writes),
            queries_per_second: rate(former.queries, later.queries),
            applying: rate(former.apply_micros, later.apply_micros) / 1e6,
            querying: rate(former.query_micros, later.query_micros) / 1e6,
        };
        Some((later.shard, rates))
    };
    let replicas = BTreeMap::from_iter(after.replicas.iter().filter_map(rates_of));
    let timed_calls = Some(rate(before.timed_calls, after.timed_calls)).filter(|calls| *calls > 0.0);
    let delay = after.delay_micros.values().copied().max().unwrap_or(0);
    let explains_half = |part: &&str| after.delay_micros.get(*part).is_some_and(|micros| *micros > delay / 2);
    MemberActivity {
        calls_per_second: rate(before.calls, after.calls),
        failed_calls_per_second: rate(before.failed_calls, after.failed_calls),
        latency_ms: timed_calls.map(|calls| rate(before.call_micros, after.call_micros) / calls / 1e3),
        applying: replicas.values().fold(0.0, |sum, rates| sum + rates.applying),
        querying: replicas.values().fold(0.0, |sum, rates| sum + rates.querying),
        delay_ms: delay as f64 / 1e3,
        waits_for: PARTS.into_iter().find(explains_half).map(str::to_owned),
        replicas,
        detail: after,
    }
}

fn describe_shard(
    shard: u16,
    place: &Placement,
    urls: &[String],
    members: &BTreeMap<String, MemberActivity>,
) -> ShardActivity {
    let leader = place.leader.and_then(|at| urls.get(at));
    let replica_at = |url: &String| {
        let replicas = &members.get(url)?.detail.replicas;
        replicas.get(replicas.binary_search_by_key(&shard, |replica| replica.shard).ok()?)
    };
    let leading_replica = leader.and_then(replica_at);
    let largest_bytes =
        || members.keys().filter_map(replica_at).map(|it| it.bytes).fold(place.bytes, u64::max);
    let mut replicas = Vec::from_iter(place.members.iter().filter_map(|at| urls.get(*at)).cloned());
    replicas.sort();
    ShardActivity {
        shard,
        leader: leader.cloned(),
        replicas,
        bytes: leading_replica.map_or_else(largest_bytes, |replica| replica.bytes),
        rates: members.values().filter_map(|it| it.replicas.get(&shard).copied()).reduce(Rates::with_replica),
        lag: leading_replica.and_then(|replica| replica.lag),
        moving: place.moving.clone(),
    }
}
