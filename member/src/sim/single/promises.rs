//! What an operator can rely on, even after a mistake.
//!
//! | rule | checked in |
//! |---|---|
//! | optional work never stops a member | `Single::judge`, `check_reserve`, `check_snapshots_go` |
//! | a refused call has no effect, and a pending effect is visible | `History::refused`, `remove_wrong_member` |
//! | an unfinished operation never looks like one that did not begin | `World::restore_cluster` |
//! | while `can_lose_voter` is true, any one voter can stop | `check_can_lose_voter` |
//! | no identifier is given out twice | `History::state`, `History::client` |

use std::time::Duration;

use super::url_changes::host;
use super::{FAULTS_END, MACHINES, World};
use crate::Error;
use crate::apply::saving::kept_free;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::world::{FOR_EVER, MS};
use crate::snapshot::checkpoint::SnapshotMeta;
use crate::snapshot::snapshot_file;

const ELECTION_TIMEOUT: u64 = 1_000 * MS;

/// Until then the network repeats old heartbeats.
const REPETITIONS_END: u64 = FAULTS_END + 2_000 * MS;

impl World<'_> {
    pub(super) fn check_reserve(&self, at: usize) -> Result<(), Broken> {
        let machine = &self.machines[at];
        let left = machine.dir.left_by_snapshot.take().filter(|_| machine.process.is_some());
        check(left.is_none_or(|(left, size)| left >= kept_free(machine.reserve(), left + size)), || {
            "a snapshot uses the reserve up".into()
        })
    }

    /// Call it while all members serve. A state that syncs needs no snapshot file then.
    pub(super) fn check_snapshots_go(&mut self) -> Result<(), Broken> {
        for at in 0..MACHINES {
            let end = self.now + 3_000 * MS;
            let is_tidy = |world: &Self| {
                let machine = &world.machines[at];
                // A state without writes cannot show that it has synced.
                let has_writes = |index| {
                    let snapshot = SnapshotMeta { index, ..SnapshotMeta::default() };
                    snapshot_file::checkpoint(&machine.dir, snapshot).is_ok_and(|it| it.head.last_write > 0)
                };
                let files = snapshot_file::indexes(&machine.dir).expect("names");
                !machine.app.state.kinds.syncs || !files.into_iter().any(has_writes)
            };
            self.run_until(|world| is_tidy(world) || world.now >= end)?;
            let files = snapshot_file::indexes(&self.machines[at].dir);
            check(is_tidy(self), || {
                format!("machine {at} keeps {files:?}, which no member needs: {}", self.describe())
            })?;
        }
        Ok(())
    }

    pub(super) fn announce_stop(&mut self, at: usize) {
        if let Some(process) = &mut self.machines[at].process {
            process.has_announced_stop = true;
        }
        self.input(at, Input::AnnounceStop);
    }

    pub(super) fn note_health(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let is_well = machine.process.as_ref().is_some_and(|process| {
            let waits_for_disk = machine.disk_until == FOR_EVER;
            let is_cut_off = self.now < machine.unreachable_until();
            !waits_for_disk && !is_cut_off && !process.has_announced_stop
        });
        machine.app.unwell_since = machine.app.unwell_since.or(Some(self.now)).filter(|_| !is_well);
    }

    /// Faults of the last election timeout do not count.
    pub(super) fn check_can_lose_voter(&self, at: usize) -> Result<(), Broken> {
        let is_due = self.now > REPETITIONS_END + ELECTION_TIMEOUT;
        let Some(process) =
            self.machines[at].process.as_ref().filter(|it| is_due && it.view().can_lose_voter)
        else {
            return Ok(());
        };
        let view = process.view().clone().at(Duration::from_micros(self.now));
        // A change of members that this one has not applied yet is as recent as those faults.
        let membership = &view.membership;
        let differs = |other: &View| {
            other.committed >= view.committed && !other.membership.voters().eq(membership.voters())
        };
        if self.processes().any(|(_, other)| differs(&other.view())) {
            return Ok(());
        }
        let counts = |id: &u64| {
            let machine =
                self.machines.iter().find(|it| host(&it.config.url) == host(membership.url_of(*id)));
            machine.is_some_and(|it| {
                it.app.unwell_since.is_none_or(|since| self.now <= since + ELECTION_TIMEOUT)
            })
        };
        let well = membership.voters().filter(counts).count();
        let all = membership.voters().count();
        check(!view.can_lose_voter || well > all / 2 + 1, || {
            format!("`can_lose_voter` is true, with {well} of {all} voters well: {}", self.describe())
        })
    }

    /// While a voter is unreachable, the operator removes a healthy member instead.
    pub(super) fn remove_wrong_member(&mut self, healthy: &[usize]) -> Result<(), Broken> {
        self.run_for(3 * ELECTION_TIMEOUT / 2)?;
        let is_unreachable = |at: usize| {
            let machine = &self.machines[at];
            machine.is_off || machine.unreachable_until() == FOR_EVER
        };
        if !(0..MACHINES).any(is_unreachable) || self.cluster.removed.is_some() {
            return Ok(());
        }
        let [operator, wrong] = [(); 2].map(|()| healthy[self.random(healthy.len() as u64) as usize]);
        let id = self.process(wrong).identity.id;
        self.cluster.mistaken = Some(id);
        let call = self.order_removal(operator, ConfChangeRequest::Remove, wrong);
        if matches!(self.answer_of(call)?, Err(Error::Refused(_))) {
            self.counts.refused_removals += 1;
            self.cluster.mistaken = None;
        }
        let is_armed =
            self.processes().any(|(_, process)| process.view().membership.leaving().any(|it| it == id));
        check(!is_armed, || "a removal stays armed after its call".into())
    }
}
