//! Transfers snapshot databases between files and sockets: helper threads for files, and limits that all cores share. The
//! HTTP requests are in `peer::snapshot` and `server::snapshot`.
//!
//! ```text
//!   send      helper: source --blocks--> ReadAhead --> core: chunks --> socket, at a rate
//!   receive   socket --> core: SnapshotReceiver --pieces--> WriteBehind --> helper: sink
//! ```
//!
//! File operations block, so they run on helper threads, at most 1 MiB ahead of the socket or behind it. The core
//! awaits them like any other operation.
//!
//! Helpers run on any CPU of the process. The core serves other connections between writes of at most 256 KiB, so
//! heartbeats are not delayed.

mod files;
mod handle;
mod incoming;
mod received;
mod retries;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use files::{Ended, Held, HeldSource, ReadAhead, StallTimeout, WriteBehind};
pub use handle::SnapshotHandle;
pub(crate) use handle::{CompletionGuard, Sending};
pub use incoming::SnapshotProgress;
pub(crate) use incoming::{Incoming, PartialSnapshot, Receiving};
pub(crate) use received::OwnedFile;
pub use received::ReceivedFile;
pub(crate) use retries::Retries;

use crate::id::MemberId;
use crate::proto::limiter::{NoSlot, Slots};
use crate::proto::snapshot::RateLimit;
use crate::runtime::helpers::{Helpers, NICE_MAX};
use crate::sync::Mutex;

/// The limits and helper threads that all snapshots of a process share.
pub(crate) struct Snapshots {
    /// By [`SlotKind`].
    slots: Mutex<[Slots<SlotKey>; 3]>,
    rate: Option<Mutex<RateLimit>>,
    /// The largest write. With a low rate limit writes are small, so that no receiver waits for seconds.
    pub(crate) piece_bytes_max: usize,
    /// At normal priority, and at the lowest: a thread cannot raise its priority again.
    helpers: [Arc<Helpers>; 2],
    /// No snapshot begins before this time, because file descriptors have run out.
    scarce_until: Mutex<Instant>,
}

/// A transport of this process, identified by the address of its context, and a peer.
type SlotKey = (usize, MemberId);

#[derive(Clone, Copy)]
pub(crate) enum SlotKind {
    Send,
    Receive,
    /// An unknown sender needs this slot in addition to [`SlotKind::Receive`].
    ReceiveFromUnknown,
}

/// A slot for one snapshot, released when it is dropped.
pub(crate) struct Slot {
    snapshots: Arc<Snapshots>,
    kind: SlotKind,
    key: SlotKey,
}

/// The lowest number of writes per second with a rate limit. Ten transfers that share the limit still write ten times
/// each within a receiver's timeout of 5 s.
const PIECES_PER_SECOND_MIN: u64 = 20;

/// The smallest part of an interrupted snapshot that is worth keeping and resuming.
pub(crate) const PART_BYTES_MIN: u64 = 1 << 20;

/// The connection's deadline while this member waits for its own disk or rate limit: in effect none.
pub(crate) const LOCAL_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The smallest write with a rate limit. Smaller writes would cost more CPU time than the smoother pacing is
/// worth.
const PIECE_BYTES_MIN: usize = 4 << 10;

/// The largest write, so that other connections are not delayed.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// How long no snapshot begins after file descriptors have run out, because streams need them first.
const SCARCE_TIME: Duration = Duration::from_secs(10);

impl Snapshots {
    pub(crate) fn new(max: usize, bytes_per_second: Option<u64>) -> Arc<Self> {
        let piece_bytes =
            |rate| ((rate / PIECES_PER_SECOND_MIN) as usize).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        Arc::new(Self {
            // One slot stays free for members, if there is more than one.
            slots: Mutex::new([max, max, (max - 1).max(1)].map(|max| Slots::new(max, 1))),
            rate: bytes_per_second.map(|rate| Mutex::new(RateLimit::new(rate))),
            piece_bytes_max: bytes_per_second.map_or(PIECE_BYTES_MAX, piece_bytes),
            // One thread per possible snapshot, so that a hanging disk does not delay the others.
            helpers: [0, NICE_MAX].map(|nice| Arc::new(Helpers::new("raftring-files", 2 * max, nice))),
            scarce_until: Mutex::new(Instant::now()),
        })
    }

    pub(crate) fn note_scarcity(&self) {
        *self.scarce_until.lock() = Instant::now() + SCARCE_TIME;
    }

    /// Reserves a slot for a snapshot. Fails if all are taken, if this peer has one, or if no snapshot may begin now.
    pub(crate) fn enter(
        self: &Arc<Self>,
        kind: SlotKind,
        transport: usize,
        peer: MemberId,
    ) -> Result<Slot, NoSlot> {
        if Instant::now() < *self.scarce_until.lock()
            || self.helpers.iter().any(|helpers| helpers.are_stuck())
        {
            return Err(NoSlot::Total);
        }
        let key = (transport, peer);
        self.slots.lock()[kind as usize].enter(key, ())?;
        Ok(Slot { snapshots: Arc::clone(self), kind, key })
    }

    /// The threads for files.
    pub(crate) fn helpers(&self, is_low_priority: bool) -> Arc<Helpers> {
        Arc::clone(&self.helpers[usize::from(is_low_priority)])
    }

    pub(crate) fn may_send_at(&self, bytes: usize, now: Instant) -> Instant {
        self.rate.as_ref().map_or(now, |rate| rate.lock().take(bytes, now))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.snapshots.slots.lock()[self.kind as usize].leave(&self.key, &());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_wait_when_descriptors_run_out() {
        let snapshots = Snapshots::new(2, None);
        let kind = SlotKind::Receive;
        let peer = MemberId(1);
        let slot = snapshots.enter(kind, 0, peer).expect("the first");
        assert_eq!(snapshots.enter(kind, 0, peer).err(), Some(NoSlot::SamePeer));
        let other = snapshots.enter(kind, 1, peer).expect("of another transport");
        assert_eq!(snapshots.enter(kind, 0, MemberId(2)).err(), Some(NoSlot::Total));
        assert!(snapshots.enter(SlotKind::Send, 0, peer).is_ok(), "the other way");
        drop((slot, other));
        snapshots.note_scarcity();
        assert_eq!(snapshots.enter(kind, 0, peer).err(), Some(NoSlot::Total));
        *snapshots.scarce_until.lock() = Instant::now();
        assert!(snapshots.enter(kind, 0, peer).is_ok());
    }

    /// An aborted snapshot leaves a job in the queue, which no helper thread would take.
    #[test]
    fn no_snapshot_begins_while_all_disks_hang() {
        let snapshots = Snapshots::new(1, None);
        let (go_on, hangs) = std::sync::mpsc::channel::<()>();
        let hangs = Arc::new(Mutex::new(hangs));
        for _ in 0..10 {
            let hangs = Arc::clone(&hangs);
            snapshots.helpers(true).run(move || _ = hangs.lock().recv()).expect("a thread");
        }
        let refused = || snapshots.enter(SlotKind::Receive, 0, MemberId(1)).err();
        let deadline = Instant::now() + Duration::from_secs(60);
        assert_eq!(refused(), Some(NoSlot::Total), "two hang, and eight wait");
        drop(go_on);
        while refused().is_some() && Instant::now() < deadline {
            // The helpers have the lowest priority, so a thread that only yields keeps them from running.
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(refused(), None);
    }

    #[test]
    fn a_low_rate_limit_makes_writes_small() {
        assert_eq!(Snapshots::new(2, None).piece_bytes_max, PIECE_BYTES_MAX);
        assert_eq!(Snapshots::new(2, Some(64 << 10)).piece_bytes_max, 4 << 10);
        assert_eq!(Snapshots::new(2, Some(2_000_000)).piece_bytes_max, 100_000);
        assert_eq!(Snapshots::new(2, Some(50_000_000)).piece_bytes_max, PIECE_BYTES_MAX);
    }
}
