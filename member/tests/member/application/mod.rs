//! What protects the application's state: versions, checks, repair, submitted writes, and more shards.

mod bulk_work;
mod checks;
mod rebuilds;
mod splits;
mod submits;
mod versions;

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftring_member::{Config, Entry, Layout, LocalCluster, Sharded, Shards, StateMachine};
use raftring_testkit::{PATIENCE, eventually};

type ShardedCluster = LocalCluster<Counters, Shards<Counters>>;

/// Each write names a counter, which then grows by 1 plus the version of the application.
#[derive(Clone, Default)]
struct Counters {
    counts: BTreeMap<String, u64>,
    /// A wrong program adds this too.
    error: u64,
    /// `retain` fails.
    is_interrupted: bool,
}

impl StateMachine for Counters {
    /// The new count, as text.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let count = self.counts.entry(String::from_utf8_lossy(write.data).into_owned()).or_default();
        *count += 1 + u64::from(write.app_version) + self.error;
        count.to_string().into()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(to, &self.counts)?)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        Ok(Self { counts: serde_json::from_reader(from)?, ..self })
    }

    fn digest(&self) -> Option<u64> {
        Some(self.counts.values().sum())
    }
}

impl Sharded for Counters {
    /// The names of all counters, one in each line.
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.counts.keys().flat_map(|name| [name, "\n"]).collect::<String>().into()
    }

    fn query_at(&self, query: &[u8], now: SystemTime) -> Vec<u8> {
        match query {
            b"time" => now.duration_since(UNIX_EPOCH).expect("after 1970").as_secs().to_string().into(),
            _ => self.query(query),
        }
    }

    fn retain(&mut self, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        if self.is_interrupted {
            return Err(io::Error::other("it was interrupted"));
        }
        self.counts.retain(|name, _| is_own(name.as_bytes()));
        Ok(())
    }
}

fn configure(config: &mut Config) {
    config.timeout = PATIENCE;
    config.election_timeout = Duration::from_millis(500);
}

fn text(answer: Vec<u8>) -> String {
    String::from_utf8(answer).expect("text")
}

fn start_sharded(count: usize, layout: Layout) -> ShardedCluster {
    let cluster = LocalCluster::start_sharded(
        count,
        layout,
        |_, config| configure(config),
        |_, _| Ok(Counters::default()),
    );
    cluster.expect("a cluster")
}

#[track_caller]
fn wait_for_health(member: &Shards<Counters>) {
    eventually(|| {
        let status = member.status();
        let is_whole = status
            .shards
            .is_some_and(|it| it.under_replicated.is_empty() && it.failed.is_empty() && it.moving.is_empty());
        status.can_lose_voter
            && is_whole
            && status.problems.iter().all(|problem| !problem.kind().ends_with("_replica"))
    });
}
