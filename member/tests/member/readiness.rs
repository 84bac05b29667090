//! The probes at the peer port.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use raftring_member::{Config, Entry, Layout, LocalCluster, Sharded, StateMachine};
use raftring_testkit::{PATIENCE, eventually, wait_for};

use crate::erased::ErasedShard;
use crate::routes::Operator;

/// A state whose `apply` waits while a test holds its gate.
struct Gated(Arc<RwLock<()>>);

impl StateMachine for Gated {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        drop(self.0.read());
        Vec::new()
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Gated {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
}

fn configure(_: usize, config: &mut Config) {
    config.timeout = PATIENCE;
    config.election_timeout = Duration::from_millis(500);
}

/// Returns a state for this directory. Only the states of member 2 get `gate`.
fn gate_at(dir: &Path, gate: &Arc<RwLock<()>>) -> ErasedShard {
    let gate = if dir.iter().any(|name| name == "2") { Arc::clone(gate) } else { Arc::default() };
    ErasedShard::shard(Gated(gate))
}

fn probe(operator: &Operator, path: &str) -> (u16, String) {
    let (status, body) = operator.get(path);
    (status, String::from_utf8(body).expect("text"))
}

fn wait_for_readiness(operator: &Operator, status: u16, text: &str) {
    wait_for(text, || Some(probe(operator, "/readyz")).filter(|it| it.0 == status && it.1.contains(text)));
    assert_eq!(probe(operator, "/livez").0, 200);
}

#[test]
fn a_member_is_ready_from_its_catch_up_to_its_stop_whatever_the_others_do() {
    let gate = Arc::<RwLock<()>>::default();
    let shared = Arc::clone(&gate);
    let mut cluster =
        LocalCluster::start_with(3, configure, move |dir| gate_at(dir, &shared)).expect("a cluster");
    let operator = Operator::at(cluster.member(2).status().url);
    wait_for_readiness(&operator, 200, "ready");

    cluster.stop(2).expect("it stops");
    eventually(|| cluster.member(0).write("missed").wait().is_ok());
    let closed = gate.write();
    cluster.restart(2).expect("a restart");
    let committed = cluster.member(0).status().committed;
    eventually(|| cluster.member(2).status().committed >= committed);
    assert_eq!(probe(&operator, "/readyz").0, 503);
    drop(closed);
    wait_for_readiness(&operator, 200, "ready");

    cluster.stop(0).expect("it stops");
    cluster.stop(1).expect("it stops");
    eventually(|| cluster.member(2).status().leader.is_none());
    wait_for_readiness(&operator, 200, "ready");
    cluster.member(2).announce_stop();
    assert_eq!(probe(&operator, "/readyz"), (503, "the member is stopping\n".to_owned()));

    cluster.restart(2).expect("a restart");
    wait_for_readiness(&operator, 503, "has heard no leader");
}

#[test]
#[ignore = "long"]
fn a_member_with_shards_is_ready_only_when_all_its_replicas_have_caught_up() {
    for layout in [Layout::everywhere(3), Layout::spread(3, 3)] {
        let gate = Arc::<RwLock<()>>::default();
        let shared = Arc::clone(&gate);
        let cluster =
            LocalCluster::start_sharded(3, layout, configure, move |_, dir| Ok(gate_at(dir, &shared)));
        let mut cluster = cluster.expect("a cluster");
        let operator = Operator::at(cluster.member(2).status().url);
        wait_for_readiness(&operator, 200, "ready");

        cluster.stop(2).expect("it stops");
        eventually(|| cluster.member(0).of("key").write("missed").wait().is_ok());
        let closed = gate.write();
        cluster.restart(2).expect("a restart");
        wait_for_readiness(&operator, 503, "1 of the member's replicas");
        drop(closed);
        wait_for_readiness(&operator, 200, "ready");

        cluster.crash(0).expect("a crash");
        eventually(|| !cluster.member(2).status().can_lose_voter);
        wait_for_readiness(&operator, 200, "ready");
    }
}
