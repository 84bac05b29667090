//! Damage to the files of one replica, and the operator's rebuild.

use super::{PATIENCE, World};
use crate::Pending;
use crate::disk::Dir as _;
use crate::shards::storage::files::is_of_shard;
use crate::shards::storage::names::replica_of;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{List, check};
use crate::sim::world::SECOND;
use crate::wal::manifest;
use crate::wire::ids::{MemberId, ReplicaId};

/// The prefix of a replica's directory that was moved by mistake.
const AWAY: &str = "away-";

impl World<'_> {
    /// The name of the directory of a shard's replica at this machine, and that replica's id.
    pub(super) fn replica_directory(&self, at: usize, shard: u16) -> Option<(String, u64)> {
        let names = self.machines[at].dir.names().expect("names").into_iter();
        let replicas =
            names.filter_map(|name| Some((replica_of(&name).filter(|(of, _)| *of == shard)?.1, name)));
        replicas.max().map(|(id, name)| (name, id.0))
    }

    /// Kills the process, and deletes the manifest of the replica's own log.
    pub(super) fn damage_replica(&mut self, at: usize, shard: u16) {
        self.end(at, End::Kill);
        let Some((name, id)) = self.replica_directory(at, shard) else { return };
        let dir = self.machines[at].dir.child(&name);
        dir.disk.remove(&dir.path(manifest::NAME));
        dir.disk.sync_directory(&dir.path(""));
        self.cluster.damaged.push((at, shard, id));
        self.counts.damaged_replicas += 1;
    }

    /// Kills the process, and moves the replica's directory to where the member does not look.
    pub(super) fn move_replica_away(&mut self, at: usize, shard: u16) {
        self.end(at, End::Kill);
        let Some((name, id)) = self.replica_directory(at, shard) else { return };
        let dir = &self.machines[at].dir;
        if dir.rename(&name, &format!("{AWAY}{name}")).and_then(|()| dir.sync()).is_ok() {
            self.cluster.damaged.push((at, shard, id));
        }
    }

    /// Kills the process, and takes [`Self::move_replica_away`] back.
    pub(super) fn put_replicas_back(&mut self, at: usize) {
        self.end(at, End::Kill);
        let dir = &self.machines[at].dir;
        for away in dir.names().expect("names") {
            if let Some(name) = away.strip_prefix(AWAY) {
                dir.rename(&away, name).and_then(|()| dir.sync()).expect("the disk works");
            }
        }
    }

    pub(super) fn has_only_damaged_replica(&self, at: usize) -> bool {
        let is_damaged = |name: &String| {
            replica_of(name.trim_start_matches(AWAY))
                .is_some_and(|(shard, id)| self.cluster.damaged.contains(&(at, shard, id.0)))
        };
        let mut names = self.machines[at].dir.names().expect("names");
        names.retain(|name| is_of_shard(name.trim_start_matches(AWAY)));
        let member = MemberId(self.machines[at].id.unwrap_or(0));
        let table = self.cluster.root.table();
        // A member that was down has not created the replicas that it has got meanwhile.
        let rows = table.shards.iter().filter(|row| row.is_at(member) && row.joining_home() != Some(member));
        // An interrupted creation or deletion may have left other directories.
        names.iter().any(is_damaged) && rows.count() <= names.len()
    }

    /// A replica that stops only itself must not hide a bug.
    pub(super) fn check_failed_replicas(&self, at: usize) -> Result<(), Broken> {
        let registry = self.router(at).registry();
        for shard in 0..registry.count() {
            let info = registry.replica(shard);
            let Some((failure, id)) = info.failure().zip(info.id()).filter(|_| info.has_failed()) else {
                continue;
            };
            let is_explained =
                failure.cause.contains(List::FAILURE) || self.cluster.damaged.contains(&(at, shard, id.0));
            let differs = info.view().is_some_and(|view| view.progress.checks.difference().is_some())
                || self.cluster.root.table().row(shard).is_some_and(|row| row.judged_at > 0);
            let is_spared = differs && failure.cause == crate::Failure::DifferentAndBehind.reason();
            check(is_explained || is_spared, || format!("shard {shard} fails: {}", failure.cause))?;
        }
        Ok(())
    }

    /// Asks the member at `caller` to rebuild the replica at the machine `at`.
    pub(super) fn rebuild(&mut self, caller: usize, shard: u16, at: usize) -> Option<Pending<()>> {
        self.counts.rebuilds += 1;
        let url = self.url(at);
        self.call_at(caller, |calls| calls.rebuild(shard, url, None))
    }

    /// Repeats the call at any member while the table has this replica.
    pub(super) fn rebuild_until_dropped(&mut self, at: usize, shard: u16, id: u64) -> Result<(), Broken> {
        let deadline = self.now + PATIENCE;
        while self
            .cluster
            .root
            .table()
            .row(shard)
            .is_some_and(|row| row.listed().any(|it| it.id == ReplicaId(id)))
        {
            check(self.now < deadline, || format!("replica {id} is not rebuilt: {}", self.describe()))?;
            let caller = self.random_machine();
            if self.cluster.root.table().shards[usize::from(shard)].has(ReplicaId(id))
                && let Some(call) = self.rebuild(caller, shard, at)
            {
                drop(self.await_answer(call)?);
            }
            self.run_for(SECOND)?;
        }
        Ok(())
    }

    /// The operator rebuilds the damaged replicas, and restarts a member at which a move has failed.
    pub(super) fn rebuild_damaged(&mut self) -> Result<(), Broken> {
        for (at, shard, id) in self.cluster.damaged.clone() {
            self.rebuild_until_dropped(at, shard, id)?;
            self.poll_until(|world| {
                world.machines[at].is_off
                    || world.replica_directory(at, shard).is_none_or(|(_, present)| present != id)
            })?;
            if self.problems().iter().any(|problem| problem.kind() == "failed_move")
                && !self.machines[at].is_off
            {
                self.end(at, End::Kill);
            }
        }
        self.cluster.damaged.clear();
        Ok(())
    }
}
