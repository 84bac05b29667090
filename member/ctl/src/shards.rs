//! The command `shards`. The page of `report` has the same tables.

use std::cmp::Ordering;

use indicatif::HumanBytes;
use raftring_member::ctl::MoveDetail;
use serde_json::json;

use crate::activity::{Activity, MemberActivity, Rates, ShardActivity};
use crate::cli::Column;
use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::output::{Output, escape, table};
use crate::survey::Survey;

pub(crate) const SHARD_HEADINGS: [&str; 10] =
    ["SHARD", "LEADER", "REPLICAS", "SIZE", "WRITES/S", "QUERIES/S", "IN APPLY", "IN QUERIES", "LAG", "MOVE"];

pub(crate) const MEMBER_HEADINGS: [&str; 8] =
    ["MEMBER", "CALLS/S", "FAILED/S", "LATENCY", "IN APPLY", "IN QUERIES", "DELAY", "MOSTLY FOR"];

/// A cell names this many replicas. More are only counted.
const NAMED_REPLICAS_MAX: usize = 4;

pub(crate) fn run(
    client: &Client,
    out: &Output,
    column: Column,
    limit: Option<usize>,
) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    if survey.view.shards.is_none() {
        return Err(
            Exit::Refused.because("refused: this cluster has no shards: `report` shows its members' load")
        );
    }
    let Activity { members, mut shards, notes } = Activity::measure(client, &survey);
    if shards.is_empty() {
        let cause = if members.is_empty() { notes.join("; ") } else { "the members are starting".to_owned() };
        return Err(Exit::Refused.because(format!("no member lists the shards: {cause}")));
    }
    shards.sort_by(|one, other| compare(column, one, other));
    shards.truncate(limit.unwrap_or(usize::MAX));

    let mut lines = table(SHARD_HEADINGS, &Vec::from_iter(shards.iter().map(shard_cells)));
    lines.push(String::new());
    lines.extend(table(MEMBER_HEADINGS, &Vec::from_iter(members.iter().map(member_cells))));
    lines.extend(notes.iter().map(escape));
    out.result(&json!({"shards": shards, "members": members, "notes": notes}), &lines)
}

/// Amounts come largest first. Equal shards stay in the order of their numbers.
pub(crate) fn compare(column: Column, one: &ShardActivity, other: &ShardActivity) -> Ordering {
    let by_rate =
        |rate: fn(Rates) -> f64| other.rates.map_or(-1.0, rate).total_cmp(&one.rates.map_or(-1.0, rate));
    let bytes_left = |shard: &ShardActivity| shard.moving.as_ref().map(|moving| moving.bytes_left);
    match column {
        Column::Calls => by_rate(Rates::calls_per_second),
        Column::Shard => one.shard.cmp(&other.shard),
        Column::Leader => one.leader.cmp(&other.leader),
        Column::Replicas => one.replicas.cmp(&other.replicas),
        Column::Size => other.bytes.cmp(&one.bytes),
        Column::Writes => by_rate(|rates| rates.writes_per_second),
        Column::Queries => by_rate(|rates| rates.queries_per_second),
        Column::Busy => by_rate(Rates::busy),
        Column::Lag => other.lag.cmp(&one.lag),
        Column::Move => bytes_left(other).cmp(&bytes_left(one)),
    }
}

pub(crate) fn shard_cells(shard: &ShardActivity) -> [String; 10] {
    let rate = |cell: fn(Rates) -> String| shard.rates.map(cell).unwrap_or_default();
    [
        shard.shard.to_string(),
        shard.leader.as_deref().map_or("none", host_of).to_owned(),
        match shard.replicas.len() {
            0..=NAMED_REPLICAS_MAX => Vec::from_iter(shard.replicas.iter().map(|url| host_of(url))).join(","),
            count => count.to_string(),
        },
        HumanBytes(shard.bytes).to_string(),
        rate(|rates| format!("{:.0}", rates.writes_per_second)),
        rate(|rates| format!("{:.0}", rates.queries_per_second)),
        rate(|rates| percent(rates.applying)),
        rate(|rates| percent(rates.querying)),
        shard.lag.map(|lag| lag.to_string()).unwrap_or_default(),
        shard.moving.as_ref().map(describe_move).unwrap_or_default(),
    ]
}

pub(crate) fn member_cells((url, member): (&String, &MemberActivity)) -> [String; 8] {
    let time_of_shards = |share| if member.replicas.is_empty() { String::new() } else { percent(share) };
    [
        url.clone(),
        format!("{:.0}", member.calls_per_second),
        format!("{:.0}", member.failed_calls_per_second),
        member.latency_ms.map(milliseconds).unwrap_or_default(),
        time_of_shards(member.applying),
        time_of_shards(member.querying),
        milliseconds(member.delay_ms),
        member.waits_for.as_ref().map(|part| part.replace('_', " ")).unwrap_or_default(),
    ]
}

/// Returns a text such as "to 10.0.0.4:2380 from 10.0.0.1:2380: sending, 3.00 MiB left".
pub(crate) fn describe_move(MoveDetail { from, to, stage, bytes_left }: &MoveDetail) -> String {
    let ends = [("to", to), ("from", from)];
    let ends = ends.iter().filter_map(|(word, url)| Some(format!("{word} {}", host_of(url.as_ref()?))));
    let left = (*bytes_left > 0).then(|| format!(", {} left", HumanBytes(*bytes_left)));
    format!("{}: {stage}{}", Vec::from_iter(ends).join(" "), left.unwrap_or_default())
}

/// The URL without its scheme, as the other commands accept it too.
pub(crate) fn host_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, host)| host)
}

fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}

fn milliseconds(ms: f64) -> String {
    format!("{ms:.1}ms")
}
