//! A writer, a flusher and a compactor whose merge stalls share one tree, in a child process that is killed at any point.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use fastrand::Rng;

use super::*;

/// The child gets its seed and its directory in this variable.
const CHILD_VARIABLE: &str = "RAFTRING_TREE_CHILD";

const KEYS: u64 = 200;
const VALUE_BYTES_MAX_LOG2: u32 = 20;

/// More runs than lsm-tree can store, if no merge were awaited.
const STALLED_FLUSHES: u64 = 300;

/// The stall ends once the writer has stood still for this time. A slow machine only makes the stall shorter.
const STALL_PATIENCE: Duration = Duration::from_millis(100);

/// The key and the value of the write with this index. Most writes have one of a few keys, and a short value.
fn write_at(seed: u64, index: u64) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut random = Rng::with_seed(seed << 32 | index);
    let hot_keys = random.u64(1..=KEYS);
    let key = vec![1, random.u64(..hot_keys) as u8];
    let log2_max = random.u32(..=VALUE_BYTES_MAX_LOG2);
    let length = 1 << random.u32(..=log2_max);
    (key, (random.u8(..8) > 0).then(|| vec![index as u8; length]))
}

/// Writes until it is killed, and prints the index of each write that is durable.
fn write_forever(seed: u64, dir: &Path) -> ! {
    let tree = Tree::open(dir, &Shared::new()).expect("the tree opens");
    thread::scope(|scope| {
        scope.spawn(|| {
            loop {
                stall_merges(&tree);
                tree.flush();
                while tree.compact() {}
                if tree.garbage_bytes() > tree.table_bytes() / 2 {
                    tree.compact_fully();
                }
            }
        });
        loop {
            let index = tree.applied() + 1;
            let (key, value) = write_at(seed, index);
            let former_length = tree.get(&key).map(|old| old.len());
            tree.commit(index, vec![Change { key, value, former_length, weight: 1 }]);
            match index % 3 {
                0 => drop(tree.frozen_range(..)),
                1 => _ = tree.seal_if_above(1),
                _ => {
                    tree.sync();
                    println!("durable {index} runs {}", tree.lsm.l0_run_count());
                }
            }
        }
    })
}

fn stall_merges(tree: &Tree) {
    let _compaction = lock(&tree.compaction);
    let first = tree.applied();
    let mut last = None;
    while last.replace(tree.applied()) != Some(tree.applied()) && tree.applied() < first + 2 * STALLED_FLUSHES
    {
        thread::sleep(STALL_PATIENCE);
    }
}

/// Kills a child after it has made this many further writes durable. Returns the index of the last one.
fn run_child(seed: u64, dir: &Path, syncs: usize, delay: Duration) -> u64 {
    let mut child = Command::new(env::current_exe().expect("this test"))
        .args(["a_killed_tree_opens", "--include-ignored", "--nocapture"])
        .env(CHILD_VARIABLE, format!("{seed} {}", dir.display()))
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let mut reports = lines.filter_map(|line| {
        let (index, runs) = line.strip_prefix("durable ")?.split_once(" runs ")?;
        Some((index.parse::<u64>().ok()?, runs.parse::<usize>().ok()?))
    });
    let mut seen = Vec::from_iter(reports.by_ref().take(syncs));
    thread::sleep(delay);
    child.kill().expect("it is killed");
    child.wait().expect("it exits");
    assert_eq!(seen.len(), syncs, "seed {seed}: the child has exited");
    seen.extend(reports);
    assert!(seen.iter().all(|(_, runs)| *runs <= RUNS_MAX), "seed {seed}: {seen:?}");
    seen.last().map_or(0, |(index, _)| *index)
}

#[test]
#[ignore = "long"]
fn a_killed_tree_opens_and_has_every_durable_write() {
    if let Ok(order) = env::var(CHILD_VARIABLE) {
        let (seed, dir) = order.split_once(' ').expect("a seed and a directory");
        write_forever(seed.parse().expect("a seed"), Path::new(dir));
    }
    for seed in 0..env::var("RAFTRING_SIM_SEEDS").map_or(2, |count| count.parse().expect("a number")) {
        let dir = tempfile::tempdir().expect("a directory");
        let mut random = Rng::with_seed(seed);
        for _ in 0..4 {
            let delay = Duration::from_micros(random.u64(..5_000));
            let durable = run_child(seed, dir.path(), random.usize(1..100), delay);

            let tree = Tree::open(dir.path(), &Shared::new()).expect("the tree opens");
            assert!(tree.applied() >= durable, "seed {seed}: write {durable} is lost");
            let mut expected = BTreeMap::from_iter((1..=tree.applied()).map(|index| write_at(seed, index)));
            expected.retain(|_, value| value.is_some());
            let rows = tree.range(vec![1]..).map(|(key, value)| (key.to_vec(), Some(value.to_vec())));
            assert!(rows.eq(expected), "seed {seed}: the rows are not those of write {}", tree.applied());
            assert_eq!(tree.live_bytes(), count_live_bytes(&tree.lsm).expect("the tables"), "seed {seed}");
        }
    }
}

#[test]
fn samples_estimate_the_live_bytes_until_a_full_compaction_counts_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let tree = Tree::open(dir.path(), &Shared::new()).expect("the tree opens");
    let mut random = Rng::with_seed(1);
    let mut reads = 0;
    for index in 1..=30_000 {
        let key = [&[1], &random.u16(..20_000).to_be_bytes()[..]].concat();
        let value = vec![0; random.usize(..200)];
        let weight = tree.weight(index, value.len());
        let former_length = (weight > 0).then(|| tree.get(&key)).flatten().map(|row| row.len());
        reads += u32::from(weight > 0);
        tree.commit(index, vec![Change { key, value: Some(value), former_length, weight }]);
        if index == 6_000 {
            tree.sync();
        }
    }
    let counted = count_live_bytes(&tree.lsm).expect("the tables");
    assert!(
        reads < 8_000 && tree.live_bytes().abs_diff(counted) < counted / 10,
        "{reads}, {}",
        tree.live_bytes()
    );
    tree.compact_fully();
    assert_eq!(tree.live_bytes(), counted);
}
