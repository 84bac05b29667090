//! Members with shards, around a list of words in each shard.

mod calls;
mod directories;
mod kept;
mod keys;
mod leadership;
mod limits;
mod machines;
mod membership;
mod orders;
mod processes;
mod restores;
mod routes;
mod shared_database;
mod spread;
mod status_json;

use std::io::{self, BufRead, Write};
use std::time::Duration;

use raftring_member::{
    ClientId, Config, Entry, Error, Failure, Layout, LocalCluster, Pending, Shard, ShardHealth, Sharded,
    Shards, StateMachine,
};
use raftring_testkit::{PATIENCE, eventually};

use crate::cluster::Site;

/// No multiple of the members or of the raft threads.
const SHARDS: u16 = 7;
const LAYOUT: Layout = Layout::everywhere(SHARDS);
const ONE_THREAD: Layout = LAYOUT.with_raft_threads(1);
const THREE_THREADS: Layout = LAYOUT.with_raft_threads(3);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

type Cluster = LocalCluster<List, Shards<List>>;

#[derive(Clone, Default)]
struct List {
    words: Vec<String>,
    /// The number of words in the last snapshot that it has restored.
    restored: usize,
    /// It panics at the word "poison".
    is_fragile: bool,
}

impl StateMachine for List {
    /// The number of words, as text.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        // Spaces only fill the log.
        let word = String::from_utf8_lossy(write.data.trim_ascii_end());
        assert!(!(self.is_fragile && word == "poison"), "it was poisoned");
        self.words.push(word.into_owned());
        self.words.len().to_string().into()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.words.iter().try_for_each(|word| writeln!(to, "{word}"))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let words: Vec<_> = from.lines().collect::<Result<_, _>>()?;
        Ok(Self { restored: words.len(), words, ..self })
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

impl Sharded for List {
    /// The words that begin with the query.
    fn query(&self, query: &[u8]) -> Vec<u8> {
        assert_ne!(query, b"panic", "as it was told");
        let words = self.words.iter().filter(|word| word.as_bytes().starts_with(query));
        Vec::from_iter(words.map(String::as_str)).join(" ").into()
    }
}

fn configure(config: &mut Config) {
    (config.timeout, config.election_timeout, config.log_bytes) = (PATIENCE, ELECTION_TIMEOUT, 1 << 20);
}

/// Returns when all shards are healthy.
fn start(count: usize, layout: Layout) -> Cluster {
    let cluster =
        Cluster::start_sharded(count, layout, |_, config| configure(config), |_, _| Ok(List::default()));
    let cluster = cluster.expect("a cluster");
    wait_for_health(&cluster, &Vec::from_iter(0..count));
    cluster
}

fn config(site: &Site, at: usize) -> Config {
    let mut config = site.config(at);
    configure(&mut config);
    config
}

fn try_open(site: &Site, at: usize, config: Config, layout: Layout) -> Result<Shards<List>, Failure> {
    Shards::open(site.dir(at), config, layout, |_, _| Ok(List::default()))
}

fn open(site: &Site, at: usize) -> Shards<List> {
    try_open(site, at, config(site, at), LAYOUT).expect("a member")
}

fn shard<S: Sharded>(member: &Shards<S>, number: u16) -> Shard<S> {
    member.all().nth(number.into()).expect("a shard")
}

fn health<S: Sharded>(member: &Shards<S>) -> ShardHealth {
    member.status().shards.expect("it has shards")
}

/// True if the root group and all shards have a leader and exactly these voters, which keep up.
fn is_healthy<S: Sharded>(member: &Shards<S>, voters: &[String]) -> bool {
    let mut groups = member.all().map(|shard| shard.status()).chain([member.status()]);
    let health = health(member);
    groups.all(|it| {
        it.leader.is_some() && it.voters == voters && it.learners.is_empty() && it.leaving.is_empty()
    }) && [health.leaderless, health.under_replicated, health.failed].iter().all(Vec::is_empty)
}

#[track_caller]
fn wait_for_health<S: Sharded>(cluster: &LocalCluster<S, Shards<S>>, members: &[usize]) {
    let urls = Vec::from_iter(members.iter().map(|at| cluster.member(*at).status().url));
    eventually(|| members.iter().all(|at| is_healthy(cluster.member(*at), &urls)));
}

/// Repeats a call until it succeeds.
#[track_caller]
fn retry<T>(call: impl Fn() -> Pending<T>) -> T {
    let mut answer = None;
    eventually(|| {
        answer = call().wait().inspect_err(|error| println!("repeated after: {error}")).ok();
        answer.is_some()
    });
    answer.expect("it has succeeded")
}

/// Writes exactly once to each of these shards, whatever happens to their leaders.
#[track_caller]
fn write_to<S: Sharded>(mut shards: Vec<Shard<S>>, client: ClientId, data: &str) {
    eventually(|| {
        let writes = Vec::from_iter(shards.iter().map(|shard| shard.write_once(client, 1, data)));
        let mut answers = writes.into_iter().map(Pending::wait);
        shards.retain(|shard| match answers.next() {
            Some(Ok(_) | Err(Error::AppliedBefore)) => false,
            answer => {
                println!("{shard:?} repeats a write after: {answer:?}");
                true
            }
        });
        shards.is_empty()
    });
}

#[track_caller]
fn write_to_all<S: Sharded>(member: &Shards<S>, data: &str) {
    write_to(member.all().collect(), retry(|| member.new_client()), data);
}

#[track_caller]
fn query<S: Sharded>(shard: &Shard<S>, query: &str) -> String {
    String::from_utf8(retry(|| shard.query(query))).expect("text")
}

#[track_caller]
fn assert_all_have<S: Sharded>(member: &Shards<S>, expected: &str) {
    for shard in member.all() {
        assert_eq!(query(&shard, ""), expected, "{shard:?}");
    }
}

fn metric<S: Sharded>(member: &Shards<S>, name: &str) -> Option<u64> {
    let (text, name) = (member.transport().metrics_text(), format!("raftring_member_{name}{{"));
    text.lines().find_map(|line| line.strip_prefix(&name)?.rsplit(' ').next()?.parse().ok())
}
