//! The rows of a shared database. A deletion takes effect at once, and no power cut takes it back.

use super::World;
use super::cases::SHARDS;
use super::moves::assert_needs;
use super::run::Shape;
use crate::disk::Dir as _;
use crate::rules::Rule;
use crate::shards::storage::set_aside::replica_in;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::SECOND;
use crate::wire::ids::ReplicaId;

impl World<'_> {
    /// A replica has one key in all its starts, and no other replica has that key.
    pub(super) fn open_rows(&mut self, at: usize, shard: u16, replica: u64) -> Result<(), Broken> {
        let key = self.member(at).keys.get().of(shard, ReplicaId(replica));
        let rows = &mut self.machines[at].app.rows;
        rows.entry(key).or_insert((shard, replica));
        let keys = rows.iter().filter(|(_, owner)| **owner == (shard, replica)).map(|(key, _)| *key);
        check(keys.eq([key]), || format!("replica {replica} of shard {shard} has another key: {rows:?}"))
    }

    /// Does what the sweep of a member does, also just after a write to the disk has failed.
    pub(super) fn sweep_rows(&mut self, at: usize) -> Result<(), Broken> {
        let keys = self.member(at).keys.get();
        let machine = &mut self.machines[at];
        let dir = &machine.dir;
        let garbage = machine.app.rows.extract_if(.., |key, _| keys.is_garbage(*key, dir).unwrap_or(false));
        for (_, (shard, replica)) in garbage {
            let is_listed = self.cluster.root.table().shards[usize::from(shard)]
                .listed()
                .any(|it| it.id == ReplicaId(replica));
            let is_kept = dir
                .names()
                .unwrap_or_default()
                .iter()
                .any(|name| replica_in(name) == Some((shard, ReplicaId(replica))));
            check(!is_listed && !is_kept, || {
                format!("the rows of replica {replica} of shard {shard} are deleted")
            })?;
        }
        Ok(())
    }

    /// True if this machine has the rows of exactly the replicas whose directories it has.
    pub(super) fn has_no_garbage(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let names = machine.dir.names().expect("names");
        machine
            .app
            .rows
            .values()
            .all(|&(shard, id)| names.iter().any(|name| replica_in(name) == Some((shard, ReplicaId(id)))))
    }
}

#[test]
#[ignore = "long"]
fn rows_outlast_a_missing_directory_and_a_rebuild_until_its_directory_is_deleted() {
    let rules = [Rule::OnlyReleasedRowsAreDeleted, Rule::KeptReplicaKeepsRows];
    assert_needs(&rules, Shape::EVERYWHERE, |world| {
        let (name, id) = world.replica_directory(0, 0).ok_or("no replica")?;
        world.move_replica_away(0, 0);
        for _ in 0..2 {
            world.run_for(5 * SECOND)?;
            world.end(0, End::PowerCut);
        }
        world.put_replicas_back(0);
        world.run_until_healthy()?;

        world.rebuild_until_dropped(0, 0, id)?;
        world.run_until_healthy()?;
        let count_rows = |world: &World<'_>| world.machines[0].app.rows.len();
        check(count_rows(world) == usize::from(SHARDS) + 1, || "the rebuilt replica has no rows".into())?;
        world.machines[0].dir.remove_child(&format!("replaced-{name}")).map_err(|error| error.to_string())?;
        world.poll_until(|world| count_rows(world) == usize::from(SHARDS))
    });
}
