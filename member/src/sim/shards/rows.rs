//! The rows of a shared database. A deletion takes effect at once, and no power cut takes it back.

use std::io;
use std::sync::Arc;

use super::World;
use super::cases::SHARDS;
use super::moves::assert_needs;
use super::run::Shape;
use super::state::ShardList;
use crate::disk::Dir as _;
use crate::rules::Rule;
use crate::shards::storage::kept_state;
use crate::shards::storage::names::replica_of;
use crate::shards::storage::set_aside::{self, replica_in};
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::SECOND;
use crate::snapshot::kept_backup;
use crate::wire::ids::ReplicaId;

/// The prefix of a kept directory that the operator has moved out of the member's sight.
pub(super) const MOVED: &str = "moved-";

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
            let is_unsaved = |name: &String| {
                replica_in(name.trim_start_matches(MOVED)) == Some((shard, ReplicaId(replica)))
                    && !dir.child(name).has(kept_backup::NAME).unwrap_or(true)
            };
            let has_state = machine
                .app
                .state_files
                .remove(&(shard, replica))
                .is_some_and(|it| !it.after_crash().writes.is_empty());
            let is_needed = is_listed || has_state && dir.names().unwrap_or_default().iter().any(is_unsaved);
            check(!is_needed, || format!("the rows of replica {replica} of shard {shard} are deleted"))?;
        }
        Ok(())
    }

    /// The operator has the kept replicas of this machine saved, as far as its disk allows.
    pub(super) fn save_kept_replicas(&self, at: usize) -> io::Result<()> {
        let machine = &self.machines[at];
        for (shard, id) in set_aside::list_unsaved(&machine.dir)? {
            let Some(name) = set_aside::find_directory(&machine.dir, shard, id)? else { continue };
            let files = machine.app.state_files.get(&(shard, id.0));
            let open = |_| Ok(ShardList(files.map(|it| it.after_crash()).unwrap_or_default(), 0));
            let kept = machine.dir.child(&name);
            let save = || kept_state::save(&kept, open, self.router(at).config(), u64::MAX, &Arc::default());
            let is_saved = || if kept.has(kept_backup::NAME)? { Ok(kept.sync()?) } else { save() };
            if replica_of(&name).is_none() && is_saved().is_ok() {
                machine.dir.remove(&set_aside::unsaved_name(shard, id))?;
            }
        }
        Ok(())
    }

    /// The operator moves each kept directory away, whether its state is saved or not.
    pub(super) fn move_kept_replicas_away(&mut self) -> Result<(), Broken> {
        for dir in self.machines.iter().map(|machine| &machine.dir) {
            for name in set_aside::kept_names(dir).expect("names") {
                dir.rename(&name, &format!("{MOVED}{name}")).expect("the disk works");
            }
        }
        self.run_for(SECOND)
    }

    /// True if this machine has only the rows of replicas whose directories it has, or that are not saved.
    pub(super) fn has_no_garbage(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let mut owners = set_aside::list_unsaved(&machine.dir).expect("names");
        owners.extend(machine.dir.names().expect("names").iter().filter_map(|name| replica_in(name)));
        machine.app.rows.values().all(|&(shard, id)| owners.contains(&(shard, ReplicaId(id))))
    }
}

#[test]
#[ignore = "long"]
fn rows_outlast_a_missing_directory_and_a_rebuild_until_its_state_is_saved() {
    let rules = [Rule::OnlyReleasedRowsAreDeleted, Rule::KeptReplicaKeepsRows];
    assert_needs(&rules, Shape::EVERYWHERE, |world| {
        let (_, id) = world.replica_directory(0, 0).ok_or("no replica")?;
        world.move_replica_away(0, 0);
        for _ in 0..2 {
            world.run_for(5 * SECOND)?;
            world.end(0, End::PowerCut);
        }
        world.put_replicas_back(0);
        world.run_until_healthy()?;

        world.rebuild_until_dropped(0, 0, id)?;
        world.run_until_healthy()?;
        world.poll_until(|world| world.machines[0].app.rows.len() == usize::from(SHARDS))
    });
}
