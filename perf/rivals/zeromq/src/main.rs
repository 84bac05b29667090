//! ZeroMQ: the command `load` of raftring-perf, with its meter and its reports.
//!
//! ```text
//! leader ─> XPUB ══ one TCP connection for each follower ══> XSUB ─> follower
//!        <─      <══════════════════ acks ═════════════════       <─
//! ```
//!
//! Each CPU has a thread for its members, and a context of libzmq, whose I/O thread shares that CPU.
//! libzmq shares each proposal among the connections. One CPU can have up to 1,023 followers. The queues have no high-water mark, so
//! only the window bounds them.
//!
//! - Each message passes through an I/O thread at both ends. More CPUs for a member would help ZeroMQ.
//! - Its threads never poll before they sleep, so each latency includes their wake-ups.
//! - libzmq writes and reads small messages in batches of at most 8 KiB, so it makes more system calls. Only its draft API can change
//!   that size, and Debian's build lacks it.
//!
//! `build.sh PROGRAM` only builds this program. Run `cargo test --features libzmq` in its directory, whose `.cargo/config.toml` selects
//! the library.

mod follower;
mod leader;
mod socket;
mod wire;

use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use anyhow::{Result, ensure};
use futures_util::future::{Either, select};
use raftring::Driver;
use raftring_perf::meter::Meter;
use raftring_perf::plan::{Host, LeaderKind, Mode, Plan, Receive, Sending};
use raftring_perf::player::Player;
use raftring_perf::{affinity, rival};
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::LocalSet;

use crate::leader::Leader;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    rival::main(&ZeroMq)
}

struct ZeroMq;

impl Player for ZeroMq {
    fn name(&self) -> &'static str {
        "zeromq"
    }

    fn can_spin(&self) -> bool {
        false
    }

    fn play(&self, plan: &Plan, meter: &Arc<Meter>, watch: &mut dyn FnMut()) -> Result<()> {
        check(plan)?;
        // A context's I/O thread inherits the CPU of the thread that opens its first socket.
        affinity::pin(plan.cores[0])?;
        let leader = Leader::bind(plan)?;
        affinity::stay_on(&plan.cores)?;
        let address = &leader.address()?;
        thread::scope(|scope| {
            // The threads end when this is dropped, also after an error.
            let running = watch::Sender::new(());
            for (core, &cpu) in plan.cores.iter().enumerate() {
                let followers = Vec::from_iter((0..plan.followers).filter(|it| plan.core_of(it + 1) == core));
                let end = running.subscribe();
                if !followers.is_empty() {
                    scope.spawn(move || run_on(cpu, meter, end, follower::serve_all(followers, address)));
                }
            }
            leader.wait_for_followers(plan.followers)?;
            let end = running.subscribe();
            scope.spawn(move || run_on(plan.cores[0], meter, end, leader.serve(plan, meter)));
            watch();
            Ok(())
        })
    }
}

/// Refuses what this program cannot do.
fn check(plan: &Plan) -> Result<()> {
    ensure!(plan.mode == Mode::Load, "its only command is load");
    ensure!(plan.remote.is_empty(), "its followers are in this process: give a number of --followers");
    let flags = [
        ("--tls", plan.tls),
        ("--ack-only", plan.ack_only),
        ("--leader raft-rs", plan.leader != LeaderKind::Synthetic),
        ("--leader-cores", plan.leader_cores != 1),
        ("--entries-per-message", plan.entries_per_message != 1),
        ("--host thread", plan.host != Host::Core),
        ("--send owned", plan.send != Sending::Lent),
        ("--receive owned", plan.receive != Receive::Lent),
        ("--driver io_uring", plan.driver == Driver::IoUring),
    ];
    for (flag, is_given) in flags {
        ensure!(!is_given, "it has no {flag}: leave it out");
    }
    Ok(())
}

/// Runs `work` on this CPU until the sender of `end` is dropped. An error fails the run.
fn run_on(cpu: usize, meter: &Meter, mut end: watch::Receiver<()>, work: impl Future<Output = Result<()>>) {
    let run = || {
        affinity::pin(cpu)?;
        let runtime = Builder::new_current_thread().enable_io().build()?;
        LocalSet::new().block_on(&runtime, async {
            match select(pin!(work), pin!(end.changed())).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => Ok(()),
            }
        })
    };
    run().unwrap_or_else(|error| meter.fail(error));
}
