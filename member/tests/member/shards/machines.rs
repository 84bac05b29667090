//! State machines that panic, hang, or have their own files.

use std::io::{self, BufRead, Write};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, RwLock};
use std::time::Duration;
use std::{fs, thread};

use raftring_member::{
    CALLS_MAX, Config, Entry, Error, Failure, Layout, LocalCluster, Refusal, Sharded, Shards, StateMachine,
};
use raftring_testkit::eventually;

use super::{
    LAYOUT, List, ONE_THREAD, THREE_THREADS, assert_all_have, config, configure, health, is_healthy, metric,
    query, retry, shard, wait_for_health, write_to, write_to_all,
};
use crate::cluster::{Log, Site, together};
use crate::erased::ErasedShard;

const POISONED: u16 = 2;

fn open(site: &Site, at: usize, layout: Layout, is_fragile: bool) -> (Shards<List>, Log) {
    let mut config = config(site, at);
    let log = Log::of(&mut config);
    let new = move |_, _: &Path| Ok(List { is_fragile, ..List::default() });
    (Shards::open(site.dir(at), config, layout, new).expect("a member"), log)
}

#[track_caller]
fn assert_only_the_poisoned_shard_has_failed(member: &Shards<List>, log: &Log) {
    eventually(|| health(member).failed == [POISONED] && metric(member, "shards_failed") == Some(1));
    log.wait_for(&format!("shard {POISONED} has stopped"));
    let failed = shard(member, POISONED);
    for answer in [failed.write("no").wait(), failed.query("").wait()] {
        let Err(Error::Refused(Refusal::ShardFailed(cause))) = answer else { panic!("{answer:?}") };
        assert!(cause.contains("it was poisoned"), "{cause}");
    }
    let others = member.all().filter(|shard| shard.number() != POISONED);
    write_to(others.collect(), retry(|| member.new_client()), "served");
    assert!(member.status().is_running && !member.status().can_lose_voter && !failed.status().is_running);
}

#[test]
#[ignore = "long"]
fn a_panic_stops_only_its_shard_at_its_member() {
    let site = Site::new(3);
    let [(fragile, log), (second, _), (third, _)] = together(|at| open(&site, at, ONE_THREAD, at == 0));
    eventually(|| is_healthy(&second, &site.urls(0..3)));
    write_to(vec![shard(&second, POISONED)], retry(|| second.new_client()), "poison");
    assert_only_the_poisoned_shard_has_failed(&fragile, &log);
    write_to(vec![shard(&third, POISONED)], retry(|| third.new_client()), "more");
    eventually(|| health(&second).under_replicated == [POISONED] && !second.status().can_lose_voter);

    fragile.stop().wait().expect("a stop");
    let (fixed, _) = open(&site, 0, ONE_THREAD, false);
    assert_eq!(query(&shard(&fixed, POISONED), ""), "poison more");
    eventually(|| is_healthy(&fixed, &site.urls(0..3)));
}

#[test]
fn a_panic_at_the_replay_stops_only_its_shard() {
    let site = Site::new(1);
    let (member, _) = open(&site, 0, THREE_THREADS, false);
    write_to(vec![shard(&member, POISONED)], retry(|| member.new_client()), "poison");
    drop(member);
    for _ in 0..2 {
        let (member, log) = open(&site, 0, THREE_THREADS, true);
        assert_only_the_poisoned_shard_has_failed(&member, &log);
    }
    let (fixed, _) = open(&site, 0, THREE_THREADS, false);
    assert_eq!([POISONED, 0].map(|number| query(&shard(&fixed, number), "")), ["poison", "served served"]);
}

#[test]
fn a_start_at_which_no_state_can_be_opened_fails_and_names_a_shard() {
    let site = Site::new(1);
    let new = |_, _: &Path| Err::<List, _>(io::Error::other("no luck"));
    let failure = Shards::open(site.dir(0), config(&site, 0), LAYOUT, new).expect_err("a failure");
    assert!(matches!(&failure, Failure::Open(error) if error.to_string() == "shard 0: no luck"), "{failure}");
    write_to_all(&super::open(&site, 0), "later");
}

/// Its `apply` of "hang" waits for the gate.
#[derive(Clone, Default)]
struct Gated {
    gate: Arc<RwLock<()>>,
    arrivals: Arc<AtomicUsize>,
}

impl StateMachine for Gated {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        if write.data == b"hang" {
            self.arrivals.fetch_add(1, SeqCst);
            drop(self.gate.read());
        }
        write.data.into()
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Gated {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        query.into()
    }
}

#[test]
#[ignore = "long"]
fn more_hanging_state_machines_than_cpus_and_their_callers_leave_room_for_the_other_shards() {
    let hanging = thread::available_parallelism().map_or(1, NonZero::get) + 2;
    for threads in [1, 3] {
        let (layout, state) =
            (Layout::everywhere(hanging as u16 + 1).with_raft_threads(threads), Gated::default());
        let Gated { gate, arrivals } = state.clone();
        let open = move |_, _: &Path| Ok(ErasedShard::shard(state.clone()));
        let cluster = LocalCluster::start_sharded(1, layout, |_, it| configure(it), open);
        let cluster = cluster.expect("a cluster");
        let (shards, closed) = (Vec::from_iter(cluster.member(0).all()), gate.write().expect("no panic"));
        let hung = Vec::from_iter(shards[..hanging].iter().map(|shard| shard.write("hang")));
        eventually(|| arrivals.load(SeqCst) == hanging);

        let mut waiting = Vec::new();
        for replica in shards[..2].iter().map(|shard| shard.local().expect("a replica")) {
            let refusal = (0..=CALLS_MAX).find_map(|_| {
                replica.read_stale(|_| ()).wait_timeout(Duration::ZERO).map_err(|it| waiting.push(it)).ok()
            });
            assert_eq!(refusal, Some(Err(Refusal::Busy.into())));
        }
        let healthy = &shards[hanging];
        for call in Vec::from_iter((0..200).flat_map(|_| [healthy.write("on"), healthy.query("on")])) {
            assert_eq!(call.wait(), Ok(b"on".into()));
        }
        retry(|| cluster.member(0).new_client());

        drop(closed);
        hung.into_iter().for_each(|write| assert_eq!(write.wait(), Ok(b"hang".into())));
        waiting.into_iter().for_each(|read| assert_eq!(read.wait(), Ok(())));
        write_to_all(cluster.member(0), "again");
    }
}

/// Stands for a database: a start finds only what was synced.
struct Counter {
    file: PathBuf,
    applied: u64,
    count: u64,
    /// The count at its start, and the calls since then.
    found: u64,
    applies: u64,
    restores: u64,
}

impl Counter {
    fn open(dir: &Path) -> io::Result<ErasedShard> {
        let file = dir.join("counter");
        let [applied, count] = if file.exists() { parse(&fs::read_to_string(&file)?)? } else { [0, 0] };
        Ok(ErasedShard::shard(Self { file, applied, count, found: count, applies: 0, restores: 0 }))
    }
}

fn parse(text: &str) -> io::Result<[u64; 2]> {
    let numbers = Vec::from_iter(text.split(' ').map_while(|number| number.parse().ok()));
    Ok(numbers.try_into().map_err(|_| io::ErrorKind::InvalidData)?)
}

impl StateMachine for Counter {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        (self.applied, self.count, self.applies) = (write.index, self.count + 1, self.applies + 1);
        Vec::new()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        write!(to, "{} {}", self.applied, self.count)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let [applied, count] = parse(&io::read_to_string(from)?)?;
        Ok(Self { applied, count, restores: self.restores + 1, ..self })
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.save(&mut fs::File::create(&self.file)?).map(|()| true)
    }

    fn applied(&self) -> u64 {
        self.applied
    }
}

impl Sharded for Counter {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.count.to_string().into()
    }
}

#[test]
#[ignore = "long"]
fn a_state_in_a_database_gets_only_the_writes_that_it_lacks_and_reaches_a_new_member() {
    let small_log = |_, config: &mut Config| {
        configure(config);
        config.log_bytes = 16 << 10;
    };
    let cluster = LocalCluster::start_sharded(1, THREE_THREADS, small_log, |_, dir| Counter::open(dir));
    let (mut cluster, mut count) = (cluster.expect("a cluster"), 0);
    let replicas =
        |member: &Shards<ErasedShard>| Vec::from_iter(member.all().filter_map(|shard| shard.local()));
    eventually(|| {
        write_to_all(cluster.member(0), &" ".repeat(2_000));
        count += 1;
        let has_synced = |state: &ErasedShard| state.get::<Counter>().file.exists();
        replicas(cluster.member(0)).iter().all(|replica| retry(|| replica.read(has_synced)))
    });
    write_to_all(cluster.member(0), "");
    count += 1;

    cluster.crash(0).expect("a crash");
    cluster.restart(0).expect("a restart");
    for replica in replicas(cluster.member(0)) {
        let counts = |state: &ErasedShard| {
            let counter = state.get::<Counter>();
            (counter.found, counter.applies, counter.restores)
        };
        let (found, applies, restores) = retry(|| replica.read(counts));
        assert!(found > 0 && found + applies == count && restores == 0, "{found} {applies} {restores}");
    }
    cluster.add(|_| ()).expect("a member");
    wait_for_health(&cluster, &[0, 1]);
    cluster.restart(1).expect("a restart");
    assert_all_have(cluster.member(1), &count.to_string());
}

#[test]
#[ignore = "long"]
fn a_start_goes_on_without_a_state_that_does_not_open_and_a_stop_still_succeeds() {
    let (site, gate) = (Site::new(1), Arc::new(RwLock::new(())));
    let (closed, waiting) = (gate.write().expect("no panic"), Arc::clone(&gate));
    let new = move |shard, _: &Path| {
        drop((shard == 0).then(|| waiting.read()));
        Ok(List::default())
    };
    let member = Shards::open(site.dir(0), config(&site, 0), LAYOUT, new).expect("a member");
    assert_eq!(shard(&member, 0).query("").wait(), Err(Refusal::CatchingUp.into()));
    assert_eq!(shard(&member, 1).write("one").wait(), Ok(b"1".into()));

    let ended = member.stop();
    eventually(|| member.transport().is_stopped());
    drop(closed);
    ended.wait().expect("a stop");
}
