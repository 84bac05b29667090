//! Shards that have replicas at only some members.

mod calls;
mod layouts;
mod moves;
mod recovery;
mod repair;
mod restores;

use std::io::Read;
use std::time::Instant;

use raftring_member::{Config, Layout, LocalCluster, Sharded, Shards};
use raftring_testkit::{PATIENCE, eventually};

use super::{Cluster, List, SHARDS, configure, health, retry, shard};

const SPREAD: Layout = Layout::spread(SHARDS, 3);
const ONE_THREAD: Layout = SPREAD.with_raft_threads(1);
const THREE_THREADS: Layout = SPREAD.with_raft_threads(3);

fn start(count: usize, layout: Layout) -> Cluster {
    start_with(count, layout, |_, _| ())
}

fn start_with(count: usize, layout: Layout, change: impl Fn(usize, &mut Config)) -> Cluster {
    start_around(List::default, count, layout, change)
}

/// Returns when the replicas are even.
fn start_around<S: Sharded>(
    new_state: fn() -> S,
    count: usize,
    layout: Layout,
    change: impl Fn(usize, &mut Config),
) -> LocalCluster<S, Shards<S>> {
    let configure = |at, config: &mut Config| {
        configure(config);
        change(at, config);
    };
    let cluster = LocalCluster::start_sharded(count, layout, configure, move |_, _| Ok(new_state()))
        .expect("a cluster");
    wait_for_even(&cluster, 0..count);
    cluster
}

fn url(cluster: &Cluster, at: usize) -> String {
    cluster.member(at).status().url
}

/// Those of the first `count` members that have a replica of the shard, and the others.
fn homes<S: Sharded>(
    cluster: &LocalCluster<S, Shards<S>>,
    count: usize,
    number: u16,
) -> (Vec<usize>, Vec<usize>) {
    (0..count).partition(|at| shard(cluster.member(*at), number).local().is_some())
}

/// True if these members have all replicas, agree on where they are, and see nothing to move or repair.
fn is_settled<S: Sharded>(members: &[&Shards<S>]) -> bool {
    let is_placed = |number| {
        let views = Vec::from_iter(members.iter().map(|member| shard(member, number)));
        let homes = Vec::from_iter(views.iter().filter(|it| it.local().is_some()).map(|it| it.status().url));
        homes.len() == members.len().min(health(members[0]).replicas.into())
            && views.iter().all(|it| it.status().voters == homes)
    };
    let mut healths = members.iter().map(|member| health(member));
    (0..health(members[0]).count).all(is_placed)
        && healths.all(|it| it.moves_left == 0 && it.leaderless.is_empty() && it.under_replicated.is_empty())
}

#[track_caller]
fn wait_for_even<S: Sharded>(cluster: &LocalCluster<S, Shards<S>>, members: impl IntoIterator<Item = usize>) {
    wait_for_even_at(members.into_iter().map(|at| cluster.member(at)));
}

/// Waits until these members are settled with equal shares.
#[track_caller]
fn wait_for_even_at<'a, S: Sharded>(members: impl IntoIterator<Item = &'a Shards<S>>) {
    let members = Vec::from_iter(members);
    let began = Instant::now();
    eventually(|| {
        let healths = Vec::from_iter(members.iter().map(|member| health(member)));
        assert!(began.elapsed() < PATIENCE * 9 / 10, "the replicas are not even: {healths:?}");
        let least = healths.iter().map(|it| it.local.len()).min().expect("a member");
        healths.iter().all(|it| it.local.len() <= least + 1) && is_settled(&members)
    });
}

/// The backup of each shard, from any member that has it.
fn backups(members: &[&Shards<List>]) -> Vec<Vec<u8>> {
    let backup = |number| {
        let replica = members.iter().find_map(|member| shard(member, number).local()).expect("a replica");
        let mut bytes = Vec::new();
        retry(|| replica.backup()).read_to_end(&mut bytes).expect("a whole backup");
        bytes
    };
    (0..health(members[0]).count).map(backup).collect()
}
