//! Sums the load of all shards. The work that a replica has done still counts after it has moved away.

use std::collections::BTreeMap;

use raftring::SnapshotHandle;

use crate::shards::registry::ReplicaRegistry;
use crate::stopwatch::WorkDone;
use crate::system::load::Load;
use crate::wire::ids::ReplicaId;

#[derive(Default)]
pub(super) struct Totals {
    done: WorkDone,
    /// For each shard, the replica that was read last, and what it had done by then.
    last_readings: BTreeMap<u16, (ReplicaId, WorkDone)>,
    /// The snapshots that are being sent.
    transfers: Vec<SnapshotHandle>,
}

impl Totals {
    pub(super) fn add_transfer(&mut self, transfer: SnapshotHandle) {
        self.transfers.push(transfer);
    }

    pub(super) fn load(&mut self, registry: &ReplicaRegistry) -> Load {
        let mut load = Load::default();
        for shard in 0..registry.count() {
            let info = registry.replica(shard);
            let Some((id, view)) = info.running() else { continue };
            load.add_backlog(view);
            load.add_lags(view);

            let reading = view.progress.stopwatch.work_done();
            let former = self.last_readings.insert(shard, (id, reading)).filter(|(former, _)| *former == id);
            self.done.add_change(former.map(|(_, done)| done).unwrap_or_default(), reading);
        }
        self.transfers.retain(|transfer| transfer.outcome().is_none());
        let unsent_bytes = self.transfers.iter().map(|it| it.size().saturating_sub(it.sent())).sum();
        Load { done: self.done, unsent_bytes, ..load }
    }
}
