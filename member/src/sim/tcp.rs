//! A network that behaves like TCP over real lines: nothing is lost or reordered, and everything can be late.
//!
//! Each directed link has one connection for bulk data, one for small messages and one for snapshots. The connections of a machine share its line.

use super::network::MACHINES_MAX;
use super::world::{MS, SECOND};

/// The headers of a message, and the payload of a full packet.
const HEADER_BYTES: u64 = 80;
const SEGMENT_BYTES: u64 = 1_400;

/// A lost packet is sent again after this time, which doubles with each further loss.
const RETRANSMISSION_TIME: u64 = 200 * MS;

/// No message arrives later than this, which is after the end of any run.
const LATENESS_MAX: u64 = 1_000 * SECOND;

/// A probability is a number of these parts.
pub(super) const CERTAIN: u64 = 1_000_000;

/// One direction of the line between a machine and the network.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Line {
    pub(super) delay: u64,
    pub(super) loss: u64,
    pub(super) byte_nanos: u64,
    /// While a snapshot crosses the line, it fills a buffer in which all other packets wait for this time.
    pub(super) buffer: u64,
    /// The simulated states are small, so each snapshot takes this much longer.
    pub(super) snapshot_time: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Urgent,
    Bulk,
    Snapshot,
}

#[derive(Clone, Copy, Default)]
struct Connection {
    busy_until: u64,
    last_arrival: u64,
}

#[derive(Default)]
pub(super) struct Tcp {
    /// The one-way time between two machines.
    pub(super) distances: [[u64; MACHINES_MAX]; MACHINES_MAX],
    pub(super) uplinks: [Line; MACHINES_MAX],
    pub(super) downlinks: [Line; MACHINES_MAX],
    /// What one direction of a single link adds.
    pub(super) paths: [[Line; MACHINES_MAX]; MACHINES_MAX],
    connections: [[[Connection; 3]; MACHINES_MAX]; MACHINES_MAX],
}

impl Tcp {
    /// Returns when a message arrives. `random` returns a number below its argument.
    pub(super) fn send(
        &mut self,
        (from, to): (usize, usize),
        kind: Kind,
        payload_bytes: u64,
        now: u64,
        mut random: impl FnMut(u64) -> u64,
    ) -> u64 {
        let (uplink, downlink) = (self.uplinks[from], self.downlinks[to]);
        let path = self.paths[from][to];
        let own = self.connections[from][to][kind as usize];
        let is_busy = |connection: &&Connection| connection.busy_until > now;
        let joins = u64::from(!is_busy(&&own));
        let sending = self.connections[from].iter().flatten().filter(is_busy).count() as u64 + joins;
        let receiving = self.connections.iter().flat_map(|it| &it[to]).filter(is_busy).count() as u64 + joins;
        let byte_nanos = (uplink.byte_nanos * sending).max(downlink.byte_nanos * receiving);
        let has_snapshot = |connections: &[Connection; 3]| is_busy(&&connections[Kind::Snapshot as usize]);
        let sends_snapshot = self.connections[from].iter().any(has_snapshot);
        let receives_snapshot = self.connections.iter().any(|it| has_snapshot(&it[to]));
        let queued =
            uplink.buffer * u64::from(sends_snapshot) + downlink.buffer * u64::from(receives_snapshot);
        let bytes = HEADER_BYTES + payload_bytes;
        let snapshot_time =
            if matches!(kind, Kind::Snapshot) { uplink.snapshot_time.max(downlink.snapshot_time) } else { 0 };
        let busy_until = own.busy_until.max(now) + bytes * byte_nanos / 1_000 + snapshot_time;

        let mut retransmitted_after = || {
            let mut time = 0;
            while time < LATENESS_MAX
                && [uplink, path, downlink].iter().any(|line| random(CERTAIN) < line.loss)
            {
                time = 2 * time + RETRANSMISSION_TIME;
            }
            time
        };
        let stall = (0..bytes.div_ceil(SEGMENT_BYTES)).map(|_| retransmitted_after()).max().unwrap_or(0);
        let distance = self.distances[from][to];
        let way = distance + random(distance / 10 + 1) + uplink.delay + path.delay + downlink.delay + queued;
        let last_arrival = own.last_arrival.max(busy_until + stall + way + 1);
        self.connections[from][to][kind as usize] = Connection { busy_until, last_arrival };
        last_arrival
    }
}
