//! The random faults of the soak mode. Several are in force at once, and none waits until the members have recovered.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::leaks;
use crate::common::NEVER;
use crate::common::dead_endpoint::DeadEndpoint;
use crate::history::CloseKind;
use crate::member::Member;
use crate::plan::{Id, Step, Stopper, ms, pick};
use crate::run::Run;
use crate::world::Stalled;

/// A fault is undone when this many later ones have begun.
const IN_FORCE_MAX: usize = 3;

/// This is the longest pause between two faults.
const PAUSE_MAX: Duration = ms(200);

#[derive(Clone, Copy, Debug)]
enum Kind {
    /// A member is stopped and restarted on the same address.
    Restart,
    /// A peer is removed, and added again.
    Remove,
    /// A peer is cut off for a while.
    Cut,
    /// All peers are paused and resumed.
    Pause,
    /// The application panics in `process`.
    Panic,
    /// The application accepts only half of its next batches.
    Leave,
    /// The application accepts nothing for a while.
    Stall,
    /// A peer moves to another core or to its current one.
    Move,
    /// A connection is reset in the middle of a transfer.
    Reset,
    /// The connections that a member has accepted forward nothing for a while.
    Hold,
    /// A peer gets wrong URLs, and later its own again.
    Misdirect,
}

const KINDS: [Kind; 11] = [
    Kind::Restart,
    Kind::Remove,
    Kind::Cut,
    Kind::Pause,
    Kind::Panic,
    Kind::Leave,
    Kind::Stall,
    Kind::Move,
    Kind::Reset,
    Kind::Hold,
    Kind::Misdirect,
];

/// A fault at a member, or in its view of a peer.
#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: Kind,
    by: Id,
    peer: Id,
}

/// Begins and ends random faults for this long. None is in force afterwards.
pub(super) fn run(run: &mut Run, seed: u64, duration: Duration) -> Result<(), Stalled> {
    let pairs: Vec<_> = run.world.setup.pairs().collect();
    let mut chaos = Chaos { run, random: SmallRng::seed_from_u64(seed), nowhere: DeadEndpoint::refusing() };
    let mut in_force = VecDeque::new();
    let began = Instant::now();
    while began.elapsed() < duration {
        let (by, peer) = pick(&mut chaos.random, &pairs);
        let fault = Fault { kind: pick(&mut chaos.random, &KINDS), by, peer };
        // If a call of the transport hangs, this line shows the fault.
        println!("{:>8.3?} {fault:?}", began.elapsed());
        chaos.run.world.forget_old_notes();
        chaos.begin(fault)?;
        in_force.push_back(fault);
        if in_force.len() > IN_FORCE_MAX {
            chaos.end(in_force.pop_front().expect("it is not empty"));
        }
        thread::sleep(chaos.random.random_range(Duration::ZERO..PAUSE_MAX));
    }
    in_force.into_iter().for_each(|fault| chaos.end(fault));
    Ok(())
}

struct Chaos<'a> {
    run: &'a mut Run,
    random: SmallRng,
    nowhere: DeadEndpoint,
}

impl Chaos<'_> {
    fn begin(&mut self, fault: Fault) -> Result<(), Stalled> {
        let Fault { kind, by, peer } = fault;
        self.run.world.note(format!("{fault:?} begins"));
        self.run.world.count(&format!("faults: {kind:?}"));
        let Member { application, transport, .. } = &self.run.members[&by];
        match kind {
            Kind::Restart => {
                // A stall outlasts the restart.
                let stall = Step::Pause(by, application.rest_of_pause());
                self.run.take_steps(&[Step::Stop(by, Stopper::OneThread), Step::Restart(by), stall])?;
            }
            Kind::Remove => self.run.take_steps(&[Step::RemovePeer { by, peer }])?,
            Kind::Cut => transport.cut_peer(peer),
            Kind::Pause => transport.pause(),
            Kind::Panic => application.panics_next.store(true, SeqCst),
            Kind::Leave => application.slow_down(),
            Kind::Stall => application.pause(NEVER),
            Kind::Move => {
                let core = self.random.random_range(0..self.run.world.cores().count());
                let handle = || Some(transport.move_peer(peer, core).expect("a core"));
                application.close(CloseKind::Move, Some(peer), handle);
            }
            Kind::Reset => self.cut_connection_to(by),
            Kind::Hold => self.run.connections_to(by).iter().for_each(|connection| connection.hold(true)),
            Kind::Misdirect => {
                // The URL leads to a third member, or to an address that refuses connections.
                let others: Vec<_> = self.run.world.setup.ids().filter(|&id| id != by).collect();
                let other = pick(&mut self.random, &others);
                let url = if other == peer { self.nowhere.url() } else { self.run.url(by, other) };
                transport.update_peer(peer, [url]).expect("a valid URL");
                self.cut_connection_to(peer);
            }
        }
        if matches!(kind, Kind::Remove | Kind::Move) && self.random.random() {
            self.run.members[&by].await_closes()?;
        }
        Ok(())
    }

    fn cut_connection_to(&mut self, id: Id) {
        // The choice is drawn in any case, so that the later faults depend only on the seed.
        let choice = self.random.random_range(0..100);
        let connections = self.run.connections_to(id);
        if !connections.is_empty() {
            connections[choice % connections.len()].cut();
        }
    }

    fn end(&self, fault: Fault) {
        let Fault { kind, by, peer } = fault;
        self.run.world.note(format!("{fault:?} ends"));
        let Member { application, transport, .. } = &self.run.members[&by];
        match kind {
            Kind::Restart | Kind::Leave | Kind::Move | Kind::Reset => {}
            Kind::Remove => {
                // Each core responds after the callback that it is in. A callback that began before the removal could otherwise
                // finish after those of the new peer, as `Transport::remove_peer` documents. The old peer may still be stopping.
                leaks::stats(self.run.world.cores());
                self.run.add_peer(by, peer);
            }
            Kind::Cut => transport.mend_peer(peer),
            Kind::Pause => transport.resume(),
            Kind::Panic => application.panics_next.store(false, SeqCst),
            Kind::Stall => application.pause(Duration::ZERO),
            Kind::Hold => self.run.connections_to(by).iter().for_each(|connection| connection.hold(false)),
            Kind::Misdirect => transport.update_peer(peer, [self.run.url(by, peer)]).expect("a valid URL"),
        }
    }
}
