//! A new cluster from the backups of all shards.

use std::io::Read;
use std::mem;
use std::sync::mpsc::channel;

use super::root::RootModel;
use super::world::{SECOND, URLS, World};
use crate::cluster::gap::Origin;
use crate::cluster::open::{Start, read_log};
use crate::disk::Dir as _;
use crate::shards::files::{ROOT, find_member, root_config};
use crate::shards::part::Part;
use crate::shards::restore::{restore_in, restore_part_in};
use crate::shards::table::{Root, Table};
use crate::sim::Broken;
use crate::sim::clients::poll;
use crate::sim::faults::End;
use crate::sim::history::check;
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
        let count =
            self.histories[usize::from(shard)].writes.partition_point(|write| write[1] <= backup.index());
        check(count >= seen, || format!("a backup has {count} of {seen} writes"))?;
        let mut bytes = Vec::new();
        Ok(backup.read_to_end(&mut bytes).ok().map(|_| (bytes, count)))
    }

    pub(super) fn restore_cluster(&mut self) -> Result<(), Broken> {
        let (mut bytes, mut counts) = (Vec::new(), Vec::new());
        let shards = 0..self.shards;
        let back_up = |shard| {
            let members = self.homes_of(shard);
            let at = members[self.random(members.len() as u64) as usize];
            (shard, self.histories[usize::from(shard)].seen, self.back_up(at, shard))
        };
        let backups: Vec<_> = shards.map(back_up).collect();
        self.run_for(4 * SECOND)?;
        for (shard, seen, backup) in backups {
            let (part, count) =
                self.read_backup(shard, seen, backup)?.ok_or("a healthy cluster makes no backup")?;
            bytes.splice(..0, part);
            counts.push(count);
        }

        (0..self.machines.len()).for_each(|at| self.end(at, End::LostDisk));
        let origin = Origin { cluster: 2, id: self.next_number(), time: self.clocks().wall };
        let (initial, in_parts) = (self.shape.initial, self.is_spread() && self.random(2) == 0);
        let restoring = if in_parts { initial } else { 1 };
        let restored =
            (0..restoring).try_for_each(|at| self.restore_with_power_cuts(at, origin, &bytes, in_parts));
        let table = restored.and_then(|()| self.restored_table()).map_err(|failure| failure.to_string())?;
        self.tally.restores_in_parts += u64::from(in_parts);
        let first_id = self.next_number();
        let histories = mem::take(&mut self.histories).into_iter().zip(counts);
        self.histories =
            histories.map(|(history, count)| history.continued(origin.cluster, count, first_id)).collect();
        (self.root, self.repeater, self.removals) =
            (RootModel::new(origin.cluster, initial), self.repeater.abandoned(), Vec::new());
        self.root.change(|first, members| {
            *first = table.into();
            members.add(origin.id, URLS[0]);
            members.promote(origin.id);
        });
        self.machines[0].id = Some(origin.id);
        (0..initial).for_each(|at| self.switch_on(at));
        self.tally.restores += 1;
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
        let (changes, seed) = (1 + self.random(40 + 25 * u64::from(self.shards)), self.random(u64::MAX));
        let restore = |dir: &_| match in_parts {
            true => restore_part_in(dir, &config, origin, bytes).map(drop),
            false => restore_in(dir, &config, origin, bytes).map(drop),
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

    fn restored_table(&self) -> Result<Table, Failure> {
        let (dir, config) = (&self.machines[0].dir, &self.machines[0].config);
        let ((report, tables), (dir, config)) = (channel(), (dir.child(ROOT), root_config(config)));
        let log = read_log(&dir, &config, 0)?.ok_or(Failure::NoData)?;
        Start::resume(&dir, &config, log, Root::new(Table::default(), move |table| _ = report.send(table)))?;
        Ok(Table::clone(&*tables.try_recv().map_err(|_| Failure::NoData)?))
    }
}
