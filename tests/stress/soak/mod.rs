//! The soak mode: one long run in which members on shared cores send Raft messages under random faults. Meanwhile no message is
//! invented, duplicated or reordered. Afterwards all streams recover, and all resources are freed. There are five members,
//! and the faults overlap and include wrong URLs and panics of the application.
//!
//! `RAFTRING_SOAK_SECONDS=600 cargo test --release --test stress soak:: -- --ignored --nocapture` runs it for ten minutes.
//! `RAFTRING_SOAK_SEED` repeats the random choices of another run.

mod chaos;
mod leaks;
pub(crate) mod ledger;
mod load;
pub(crate) mod node;

use std::time::Duration;

use raftring::{Cores, CoresConfig};

use crate::plan::{EngineKind, MemberSetup, Setup, Timeouts};
use crate::run::Run;
use crate::world::Stalled;
use crate::{oracle, selected_number};
use leaks::Baseline;
use raftring_testkit::own_process::is_alone;

const MEMBERS: u64 = 5;

const DURATION_DEFAULT: Duration = Duration::from_secs(20);

/// This limits each wait. It is twice the longest delay of a peer that reconnects too often (30 s).
const TIMEOUT: Duration = Duration::from_secs(60);

fn setup() -> Setup {
    let member = |id| MemberSetup {
        id,
        kind: EngineKind::Raft,
        uses_epoll: false,
        compresses: false,
        has_small_queues: false,
        collects_batches: false,
        returns_at_once: false,
    };
    Setup {
        members: (1..=MEMBERS).map(member).collect(),
        flows: Vec::new(),
        has_tls: false,
        has_proxies: true,
        // The buffers are small, so that a held connection soon blocks its sender.
        proxy_buffer_bytes: Some(64 << 10),
        has_injections: false,
        timeouts: Timeouts::Default,
        patience: TIMEOUT,
    }
}

/// Waits until each sender's messages arrive on each stream.
fn await_new_messages(run: &Run) -> Result<(), Stalled> {
    let ledger = &run.world.ledger;
    let before = ledger.arrivals();
    let obstacle = || ledger.first_stalled(&before).map(|series| format!("{series:?}"));
    run.world.wait("Raft messages flow on every stream", obstacle).inspect_err(|_| {
        for (by, peer) in run.world.setup.pairs() {
            println!("member {by} reports of {peer}: {:?}", run.members[&by].transport.peer_stats(peer));
        }
    })
}

#[test]
#[ignore = "long"]
fn members_recover_from_random_faults_and_leak_nothing() {
    if !is_alone() {
        return;
    }
    let duration = selected_number("RAFTRING_SOAK_SECONDS").map_or(DURATION_DEFAULT, Duration::from_secs);
    let seed = selected_number("RAFTRING_SOAK_SEED").unwrap_or_else(rand::random);
    println!("{} s with RAFTRING_SOAK_SEED={seed}", duration.as_secs());
    let cores = Cores::start(&CoresConfig::default()).expect("the cores start");
    let mut baseline = Baseline::measure();

    let setup = setup();
    let mut history = Run::start(&setup, Some(&cores)).complete(|run| {
        await_new_messages(run)?;
        baseline.measure_under_load();
        chaos::run(run, seed, duration)?;
        await_new_messages(run)?;
        run.stop_all()?;
        run.world.ledger.check_totals(&run.world);
        Ok(())
    });
    oracle::check(&setup, &mut history);
    println!("{:#?}", history.tally);
    assert!(history.violations.is_empty(), "{}", oracle::evidence(seed, &setup, &history));

    let planted_panics = history.tally.get(node::PLANTED_PANICS);
    drop(history);
    baseline.assert_no_leaks(&cores);
    let panics: u64 = leaks::stats(&cores).iter().map(|core| core.panics).sum();
    assert_eq!(panics, planted_panics as u64, "the cores have caught only the planted panics");
}
