//! `docs/alerts.yml` and `docs/dashboard.json`: their queries are valid, and name only what a transport or a member exports.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use raftring::metrics::{Family, Kind};
use raftring::{DropReason, Families, RejectReason};
use raftring_testkit::{Need, skip};

use crate::common::Pair;

const ALERTS: &str = include_str!("../../../docs/alerts.yml");
const DASHBOARD: &str = include_str!("../../../docs/dashboard.json");

/// The metrics that `raftring-member` adds. Its tests compare this list with a running member.
const MEMBER_METRICS: &str = include_str!("../../../member/tests/member/metric_names.txt");

fn exported_families() -> Families {
    let mut families = Pair::start().one.transport().families();
    for line in MEMBER_METRICS.lines() {
        let words = Vec::from_iter(line.split(' ')).leak();
        let mut kinds = [Kind::Counter, Kind::Gauge, Kind::Histogram].into_iter();
        let kind = kinds.find(|kind| kind.name() == words[1]).expect("a type");
        families.begin(kind, words[0], &words[2..], "");
    }
    families
}

/// The text after each `start`, up to the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).map(move |rest| rest.split(end).next().unwrap_or(rest))
}

/// Each alert's expression, with the labels that its summary shows.
fn alert_queries() -> impl Iterator<Item = String> {
    between(ALERTS, "expr:", "\n\n").map(|rule| {
        let (expression, rest) = rule.split_once("labels:").expect("each alert has a severity");
        between(rest, "{{", "}}").fold(expression.to_owned(), |query, label| query + label)
    })
}

/// The dashboard has each query on one line, together with its legend.
fn dashboard_lines(key: &'static str) -> impl Iterator<Item = &'static str> {
    DASHBOARD.lines().filter(move |line| line.contains(key))
}

fn has_series(family: &Family, name: &str) -> bool {
    let suffixes: &[_] = if family.kind == Kind::Histogram { &["_bucket", "_sum", "_count"] } else { &[""] };
    name.strip_prefix(family.name).is_some_and(|suffix| suffixes.contains(&suffix))
}

/// The metrics, labels and reasons of a query that do not exist. Labels are the words with a capital letter.
fn unknown_names(query: &str, families: &Families) -> Vec<String> {
    let query = query.replace('\\', "").replace("=~", "=");
    let words = || query.split(|c: char| !c.is_alphanumeric() && c != '_');
    let family = |name| families.iter().find(|family| has_series(family, name));
    let metrics = words().filter(|word| word.starts_with("raftring_") || word.starts_with("etcd_"));
    let known_labels: Vec<_> = metrics.clone().filter_map(family).flat_map(|family| family.labels).collect();
    let labels = words().filter(|word| word.len() > 1 && word.starts_with(char::is_uppercase));
    let known_reasons = [
        &Vec::from_iter(DropReason::ALL.iter().map(|reason| reason.name()))[..],
        &RejectReason::ALL.map(RejectReason::name),
    ];
    let reasons = between(&query, "Reason=\"", "\"").flat_map(|names| names.split('|'));
    metrics
        .filter(|name| family(name).is_none())
        .chain(labels.filter(|label| !known_labels.contains(&label)))
        .chain(reasons.filter(|reason| !known_reasons.concat().contains(reason)))
        .map(str::to_owned)
        .collect()
}

/// The gauges in `rate` or `increase`, which take every decrease for a restart of a counter.
fn gauges_as_counters<'a>(query: &'a str, families: &Families) -> Vec<&'a str> {
    let arguments = ["rate(", "increase("].into_iter().flat_map(|function| between(query, function, "["));
    let is_gauge =
        |name: &&str| families.iter().any(|family| family.name == *name && family.kind == Kind::Gauge);
    arguments.filter_map(|argument| argument.split('{').next()).filter(is_gauge).collect()
}

/// The dashboard's queries as recording rules, with values for their variables. A JSON string is valid YAML.
fn dashboard_rules() -> String {
    let mut rules = "groups:\n- name: dashboard\n  rules:\n".to_owned();
    for (number, line) in dashboard_lines("\"expr\"").enumerate() {
        let (_, query) = line.split_once("\"expr\"").expect("it was selected for that");
        let query = query.trim_end_matches([',', '}']).replace("$__rate_interval", "1m");
        let query = query.replace("$job", "a").replace("$instance", ".*");
        let is_commit_rate = query.contains("raftring_member_commit_index") && query.contains("[1m]");
        let name = if is_commit_rate { "commits".to_owned() } else { format!("query_{number}") };
        rules += &format!("  - {{record: {name}, expr{query}}}\n");
    }
    rules
}

#[test]
fn alerts_and_dashboard_name_only_metrics_labels_and_reasons_that_are_exported() {
    let families = exported_families();
    let wrong =
        r#"raftring_stage_seconds + raftring_dropped_messages_total{From="1", Reason=~"paused|full"}"#;
    assert_eq!(unknown_names(wrong, &families), ["raftring_stage_seconds", "From", "full"]);
    assert_eq!(gauges_as_counters("rate(raftring_member_term[1m])", &families), ["raftring_member_term"]);

    assert_eq!(alert_queries().count(), ALERTS.matches("- alert:").count());
    let panels = dashboard_lines("\"expr\"");
    let variables = dashboard_lines("label_values(").flat_map(|line| between(line, "label_values(", ")"));
    for query in alert_queries().chain(panels.chain(variables).map(str::to_owned)) {
        assert!(query.contains("raftring_") || query.contains("etcd_"), "no metric in {query}");
        let unknown = unknown_names(&query, &families);
        assert!(unknown.is_empty(), "{unknown:?} in {query}");
        assert_eq!(gauges_as_counters(&query, &families), [""; 0], "use `deriv` in {query}");
    }
}

#[test]
#[ignore = "long"]
fn promtool_accepts_all_queries_and_the_alerts_fire_when_they_should() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("dashboard-{}", std::process::id()));
    let panel_cases = directory.join("panels.yml");
    std::fs::create_dir_all(&directory).expect("a directory");
    std::fs::write(directory.join("dashboard.yml"), dashboard_rules()).expect("a file");
    std::fs::write(&panel_cases, include_str!("panels.yml")).expect("a file");
    let commands = [
        ["test", "rules", panel_cases.to_str().expect("UTF-8")],
        ["check", "rules", "docs/alerts.yml"],
        ["test", "rules", "tests/transport/alerts/cases.yml"],
    ];
    let outputs = commands.map(|arguments| Command::new("promtool").args(arguments).output());
    std::fs::remove_dir_all(&directory).expect("it was written");
    for output in outputs {
        if output.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return skip(
                Need::Promtool,
                "promtool is not installed (tests/run.sh --long fetches it from Debian)",
            );
        }
        let output = output.expect("promtool starts");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}
