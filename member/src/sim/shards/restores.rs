//! A new cluster from the backups of all shards.

use std::io::Read;
use std::mem;

use super::World;
use super::root::RootHistory;
use crate::cluster::gap::Origin;
use crate::disk::Dir as _;
use crate::shards::storage::files::find_member;
use crate::shards::storage::part::Part;
use crate::shards::storage::restore::{restore_in, restore_part_in};
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{History, check};
use crate::sim::operator::poll;
use crate::sim::world::SECOND;
use crate::{Backup, Failure, Pending};

impl World<'_> {
    /// Returns the bytes of a backup that has succeeded, and the number of its writes. It must have the `seen` ones.
    pub(super) fn read_backup(
        &self,
        shard: u16,
        seen: usize,
        mut backup: Pending<Backup>,
    ) -> Result<Option<(Vec<u8>, usize)>, Broken> {
        let Some(Ok(mut backup)) = poll(&mut backup) else { return Ok(None) };
        let count = self.cluster.histories[usize::from(shard)]
            .writes
            .partition_point(|write| write[1] <= backup.index());
        check(count >= seen, || format!("a backup has {count} of {seen} writes"))?;
        let mut bytes = Vec::new();
        Ok(backup.read_to_end(&mut bytes).ok().map(|_| (bytes, count)))
    }

    pub(super) fn restore_cluster(&mut self) -> Result<(), Broken> {
        let mut backups = Vec::new();
        for shard in 0..self.cluster.shard_count {
            let homes = self.homes_of(shard);
            let at = homes[self.random(homes.len() as u64) as usize];
            backups.push((shard, self.cluster.histories[usize::from(shard)].seen, self.back_up(at, shard)));
        }
        self.run_for(4 * SECOND)?;
        let mut bytes = Vec::new();
        let mut counts = Vec::new();
        for (shard, seen, backup) in backups {
            let (part, count) =
                self.read_backup(shard, seen, backup)?.ok_or("a healthy cluster makes no backup")?;
            bytes.splice(..0, part);
            counts.push(count);
        }

        for at in 0..self.machines.len() {
            self.end(at, End::LostDisk);
        }
        let time = self.machines[0].clocks(self.now).wall;
        let origin = Origin { cluster: self.random(u64::MAX), id: self.random(u64::MAX), time };
        let first_id = self.next_number();
        let histories = mem::take(&mut self.cluster.histories).into_iter().zip(counts);
        self.cluster.histories =
            histories.map(|(history, count)| history.continued(origin.cluster, count, first_id)).collect();
        self.history = History::default();
        self.cluster.root = RootHistory::default();
        self.cluster.repeater.abandon_write();
        self.cluster.removals.clear();

        let initial = self.cluster.shape.initial;
        let in_parts = self.is_spread() && self.random(2) == 0;
        for at in 0..initial {
            self.list_present_members(at);
            if at == 0 || in_parts {
                self.restore_with_power_cuts(at, origin, &bytes, in_parts)
                    .map_err(|failure| failure.to_string())?;
            }
            self.switch_on(at);
        }
        self.counts.restores += 1;
        self.counts.restores_in_parts += u64::from(in_parts);
        self.enlarge_volumes();
        self.run_until_healthy()
    }

    /// No member starts from what an interrupted restore has left.
    fn restore_with_power_cuts(
        &mut self,
        at: usize,
        origin: Origin,
        bytes: &[u8],
        in_parts: bool,
    ) -> Result<(), Failure> {
        let config = self.machines[at].config.clone();
        let changes = 1 + self.random(40 + 25 * u64::from(self.cluster.shard_count));
        let seed = self.random(u64::MAX);
        let restore = |dir: &_| {
            if in_parts {
                restore_part_in(dir, &config, origin, bytes).map(drop)
            } else {
                restore_in(dir, &config, origin, bytes).map(drop)
            }
        };
        let dir = &mut self.machines[at].dir;
        dir.disk.fail_after(Some(changes));
        restore(dir)?;
        dir.disk = dir.disk.after_power_cut(seed);
        match find_member(dir, &config) {
            Ok(member) if member.is_some() || Part::read(dir)?.is_some() => Ok(()),
            Ok(_) if dir.names()?.len() > 1 => Err(Failure::NoData),
            Ok(_) | Err(Failure::Unrestored) => restore(dir),
            Err(failure) => Err(failure),
        }
    }
}
