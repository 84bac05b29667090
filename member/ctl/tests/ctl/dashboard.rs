//! `docs/dashboard.json` with a real Prometheus, which scrapes a cluster with shards.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{fs, thread};

use raftring_member::Layout;
use raftring_member::raftring::{Cores, CoresConfig, GetOptions, get};
use raftring_testkit::{Need, PATIENCE, Process, skip, wait_until};
use serde_json::{Value, json};

use crate::fixtures::Site;
use crate::sharded::{start_with, under_load};
use crate::spread::BALANCED;

const DASHBOARD: &str = include_str!("../../../../docs/dashboard.json");

const SCRAPE_INTERVAL: Duration = Duration::from_millis(500);

/// These change only with faults that this test does not cause. They must have a value all the same.
const CALM_PANELS: [&str; 3] = ["Panics, 1 h", "Backpressure", "Queued messages"];

/// The first is empty without TLS. The second shows what an engine reports, and members have the panel "Lag".
const EMPTY_PANELS: [&str; 2] = ["Certificates expire in", "Lag of followers"];

/// The results that each panel has shown, by its title.
struct Panels {
    cores: Cores,
    prometheus: String,
    shown: BTreeMap<String, BTreeSet<String>>,
}

impl Panels {
    fn refresh(&mut self) {
        let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
        for panel in dashboard["panels"].as_array().expect("a list") {
            let Some(targets) = panel["targets"].as_array() else { continue };
            let samples = Vec::from_iter(
                targets.iter().flat_map(|it| self.query(it["expr"].as_str().expect("a query"))),
            );
            let shown = self.shown.entry(panel["title"].as_str().expect("a title").to_owned()).or_default();
            shown.extend((!samples.is_empty()).then(|| samples.join(" ")));
        }
    }

    /// Returns each sample with its labels, or none while Prometheus starts.
    fn query(&self, query: &str) -> Vec<String> {
        let query =
            query.replace("$job", "shop").replace("$instance", ".*").replace("$__rate_interval", "5s");
        let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
        let reply = get(
            &self.cores,
            &GetOptions::within(PATIENCE),
            &self.prometheus,
            &format!("/api/v1/query?query={encoded}"),
        );
        let Some(reply) = reply.ok().filter(|reply| reply.status != 503) else { return Vec::new() };
        let response: Value = serde_json::from_slice(&reply.body).expect("JSON");
        let samples = response["data"]["result"].as_array().unwrap_or_else(|| panic!("{query}: {response}"));
        let has_number = |sample: &&Value| sample["value"][1] != "NaN";
        let described =
            samples.iter().filter(has_number).map(|it| format!("{}={}", it["metric"], it["value"][1]));
        BTreeSet::from_iter(described).into_iter().collect()
    }

    fn has_nonzero(&self, query: &str) -> bool {
        !self.query(&format!("({query}) > 0")).is_empty()
    }

    fn unchanged(&self) -> Vec<String> {
        let needed = |title: &str| if CALM_PANELS.contains(&title) { 1 } else { 2 };
        let lacking = self
            .shown
            .iter()
            .filter(|(title, shown)| !EMPTY_PANELS.contains(&title.as_str()) && shown.len() < needed(title));
        lacking.map(|(title, _)| title.clone()).collect()
    }

    #[track_caller]
    fn refresh_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        wait_until(what, || {
            let before = self.unchanged();
            self.refresh();
            if self.unchanged() != before {
                println!("unchanged so far: {:?}", self.unchanged());
            }
            thread::sleep(SCRAPE_INTERVAL);
            is_done(self)
        });
    }
}

#[test]
#[ignore = "long"]
fn each_panel_has_changing_data_under_a_sharded_load_with_a_move() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return skip(
            Need::Prometheus,
            "Prometheus is not installed (tests/run.sh --all fetches it from Debian)",
        );
    }
    let site = Site::new();
    let targets = Vec::from_iter((0..4).map(|at| site.url(at).replace("http://", "")));
    let scraping = json!({"job_name": "shop", "scrape_interval": format!("{SCRAPE_INTERVAL:?}"), "static_configs": [{"targets": targets}]});
    fs::write(site.path("prometheus.yml"), json!({"scrape_configs": [scraping]}).to_string())
        .expect("a file");
    let address = format!("{}:9090", site.host);
    let mut command = Command::new("prometheus");
    command.args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=series",
        "--web.listen-address",
        &address,
    ]);
    let _prometheus = Process::spawn(command.current_dir(&site.root).stderr(Stdio::null()));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let mut panels = Panels { cores, prometheus: format!("http://{address}"), shown: BTreeMap::new() };

    let start = |members| {
        start_with(&site, "", members, Layout::spread(4, 3), |_, config| {
            config.move_bytes_per_second = 256 << 10;
            // The last calls have no majority, and the stop at the end waits for them.
            config.timeout = Duration::from_secs(30);
        })
    };
    let mut members = start(0..3);
    site.expect(0, BALANCED);
    (0..4).for_each(|shard| members[0].write(shard, vec![0; 1 << 20]));
    let root_leader = members.iter().position(|it| it.shards.status().leader == Some(it.shards.status().url));
    let root_leader = members.remove(root_leader.unwrap_or(0));
    let load = || {
        for shard in members[0].shards.all() {
            drop((shard.write("a"), shard.query("nothing")));
        }
        thread::sleep(Duration::from_millis(40));
    };
    under_load(load, || {
        panels.refresh_until("writes", |it| it.has_nonzero("rate(raftring_member_applied_writes_total[5s])"));
        // Only the new member changes this panel, so it must have shown the others first.
        panels.refresh_until("the first members", |it| !it.shown["Ids and URLs"].is_empty());
        let new = start(3..4);
        panels.refresh_until("a move", |it| {
            it.has_nonzero("max_over_time(raftring_member_snapshot_unsent_bytes[1m])")
        });
        panels.refresh_until("its end", |it| !it.has_nonzero("raftring_member_moves_left"));

        members[0].faults.holds_queries.store(true, SeqCst);
        panels.refresh_until("a slow query", |it| it.has_nonzero("raftring_member_unapplied_bytes"));
        members[0].faults.holds_queries.store(false, SeqCst);

        new[0].faults.refuses_snapshots.store(true, SeqCst);
        site.run(&format!("snapshot -e {}", site.url(3)));
        panels.refresh_until("a failed snapshot", |it| {
            it.has_nonzero("raftring_member_snapshot_failures_total")
        });

        drop(root_leader);
        panels.refresh_until("a dead member", |it| it.has_nonzero("raftring_member_shards_under_replicated"));
        drop(new);
        panels.refresh_until("each panel changes", |it| it.unchanged().is_empty());
    });
}
