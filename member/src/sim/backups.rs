//! Each backup is restored and compared with the history. Some become the next cluster.

use std::io::Read;

use super::faults::End;
use super::history::{List, check};
use super::world::{MACHINES, World};
use super::{Broken, SimDir};
use crate::backup::restore_in;
use crate::protocol::PROTOCOL;
use crate::start::{self, Start};
use crate::{Backup, Failure};

impl World<'_> {
    pub(super) fn check_backup(&mut self, mut backup: Backup, seen: usize) -> Result<(), Broken> {
        let mut bytes = Vec::new();
        backup.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let (dir, config) = (SimDir::default(), &self.machines[0].config);
        let restore = || -> Result<_, Failure> {
            let index = restore_in(&dir, config, 1, 1, &*bytes)?;
            let log = start::read_log(&dir, config, 0)?.expect("a restored member is not new");
            Ok((index, Start::resume(&dir, config, log, List::default())?.applier.state.writes))
        };
        let (index, writes) = restore().map_err(|failure| failure.to_string())?;
        let expected = self.history.writes.iter().take_while(|[_, at, ..]| *at <= backup.index());
        check((index, bytes.len() as u64) == (backup.index(), backup.size()), || {
            "a backup misstates itself".into()
        })?;
        check(writes.iter().eq(expected), || format!("backup {index} is not the state at its index"))?;
        check(writes.len() >= seen, || format!("backup {index} lacks writes that were seen before it"))?;
        self.counts.backups += 1;
        self.backup = Some((bytes, writes.len()));
        Ok(())
    }

    /// All disks are lost, and the operator restores the last backup. The power may fail while that is done.
    pub(super) fn restore_cluster(&mut self) -> Result<(), Broken> {
        let Some((bytes, count)) = self.backup.take() else { return Ok(()) };
        for at in 0..MACHINES {
            self.end(at, End::LostDisk);
            self.machines[at].config.protocol = PROTOCOL;
        }
        let (at, cluster, id) = (self.random(3) as usize, self.random(u64::MAX), self.random(u64::MAX));
        let changes = 1 + self.random(60);
        let machine = &mut self.machines[at];
        machine.dir.disk.fail_after(Some(changes));
        let _ = restore_in(&machine.dir, &machine.config, cluster, id, &*bytes);
        machine.dir.disk = machine.dir.disk.after_power_cut(id);
        match restore_in(&machine.dir, &machine.config, cluster, id, &*bytes) {
            Ok(_) | Err(Failure::NotEmpty) => {}
            Err(failure) => return Err(failure.to_string()),
        }
        self.history = std::mem::take(&mut self.history).restored(count);
        self.repeater = Default::default();
        self.counts.restores += 1;
        self.run_until_all_serve()
    }
}

#[test]
fn a_backup_that_is_cut_changed_or_extended_is_refused() {
    let mut counts = Default::default();
    let mut world = World::calm(0, 1 << 10, &mut counts);
    world.takes_backups = true;
    world.run_until(|world| world.backup.as_ref().is_some_and(|(_, count)| *count > 0)).expect("a backup");
    let (bytes, _) = world.backup.take().expect("a backup");
    let (dir, config) = (SimDir::default(), &world.machines[0].config);
    let is_refused = |bytes: &[u8]| {
        let failure = restore_in(&dir, config, 1, 1, bytes).err();
        matches!(failure, Some(Failure::Backup(_) | Failure::Format(_)))
            && matches!(start::find_log(&dir, config), Ok(None))
    };
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 2;
        assert!(is_refused(&changed) && is_refused(&bytes[..at]), "at {at}");
    }
    assert!(is_refused(&[&bytes[..], b"\n"].concat()) && !is_refused(&bytes));
}
