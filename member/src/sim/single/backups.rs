//! Each backup is restored and compared with the history. Some become the next cluster, as do some data directories.

use std::io::{self, Read};

use super::{MACHINES, World};
use crate::cluster::gap::Origin;
use crate::cluster::open::{self, Start};
use crate::cluster::recover::recover_in;
use crate::limits::PROTOCOL;
use crate::shards::storage::restore::restore_in;
use crate::sim::faults::End;
use crate::sim::history::{List, check};
use crate::sim::world::{EPOCH, MS};
use crate::sim::{Broken, SimDir};
use crate::{Backup, Failure, verify_backup};

const ANY_ORIGIN: Origin = Origin { cluster: 1, id: 1, time: EPOCH };

/// Notes that a backup was read while the machine had power.
struct Watched<'a> {
    bytes: &'a [u8],
    dir: &'a SimDir,
    was_read: bool,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.was_read |= !self.dir.disk.has_failed();
        self.bytes.read(buffer)
    }
}

impl World<'_> {
    pub(super) fn check_backup(&mut self, mut backup: Backup, seen: usize) -> Result<(), Broken> {
        let mut bytes = Vec::new();
        backup.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let dir = SimDir::default();
        let config = &self.machines[0].config;
        let restore = || -> Result<_, Failure> {
            let index = restore_in(&dir, config, ANY_ORIGIN, &*bytes)?;
            let log = open::read_log(&dir, config, 0)?.expect("a restored member is not new");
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
        self.cluster.backup = Some((bytes, writes.len()));
        Ok(())
    }

    /// All disks are lost, and the operator restores the last backup, perhaps twice. The first attempt fails, and the members are
    /// started nevertheless.
    pub(super) fn restore_cluster(&mut self) -> Result<(), Broken> {
        let Some((bytes, count)) = self.cluster.backup.take() else { return Ok(()) };
        for _ in 0..=self.random(2) {
            let at = self.random(3) as usize;
            for at in 0..MACHINES {
                self.wipe(at);
            }
            let origin = self.begin_cluster(count);
            if self.restore_badly(at, origin, &bytes) {
                self.run_for(3_700 * MS)?;
            }
            let machine = &self.machines[at];
            match restore_in(&machine.dir, &machine.config, origin, &*bytes) {
                Ok(_) | Err(Failure::NotEmpty) => {}
                Err(failure) => return Err(failure.to_string()),
            }
            self.counts.restores += 1;
            self.run_until_all_serve()?;
        }
        Ok(())
    }

    /// The power fails, the backup is truncated, or the disk is full. Returns false if the restore had not begun.
    fn restore_badly(&mut self, at: usize, origin: Origin, bytes: &[u8]) -> bool {
        let mishap = self.random(3);
        let changes = 1 + self.random(90);
        let size = self.random(bytes.len() as u64);
        let machine = &mut self.machines[at];
        machine.dir.disk.fail_after((mishap == 0).then_some(changes));
        machine.dir.capacity.set((mishap == 1).then_some(size));
        let bytes = if mishap == 2 { &bytes[..size as usize] } else { bytes };
        let mut backup = Watched { bytes, dir: &machine.dir, was_read: false };
        let _ = restore_in(&machine.dir, &machine.config, origin, &mut backup);
        let was_read = backup.was_read;
        machine.dir.disk = machine.dir.disk.after_power_cut(origin.id);
        machine.dir.capacity.set(None);
        was_read
    }

    /// All disks but one are lost, and the operator recovers that one. The power may fail meanwhile, or the disk be full.
    pub(super) fn recover_cluster(&mut self) -> Result<(), Broken> {
        let at = self.random(3) as usize;
        let changes = 1 + self.random(200);
        let count = self.process(at).applier.as_ref().map_or(0, |applier| applier.state.writes.len());
        self.end(at, End::Kill);
        self.machines[at].config.protocol = PROTOCOL;
        for other in (0..MACHINES).filter(|other| *other != at) {
            self.wipe(other);
        }
        let origin = self.begin_cluster(count);
        let machine = &mut self.machines[at];
        let recover =
            |dir: &SimDir| recover_in(dir, machine.config.url.clone(), origin, machine.config.log_bytes);
        match changes {
            ..150 => machine.dir.disk.fail_after(Some(changes)),
            _ => machine.dir.capacity.set(Some(machine.dir.used_bytes() + changes)),
        }
        let _ = recover(&machine.dir);
        machine.dir.disk = machine.dir.disk.after_power_cut(origin.id);
        machine.dir.capacity.set(None);
        match recover(&machine.dir) {
            Ok(_) => self.counts.recoveries += 1,
            // `damage_snapshot` has done that.
            Err(failure) if failure.to_string().contains(".snap.db") && self.has_damaged_snapshots() => {
                return Ok(());
            }
            Err(failure) => return Err(failure.to_string()),
        }
        self.cluster.may_be_alone = true;
        self.run_until_all_serve()
    }

    fn wipe(&mut self, at: usize) {
        self.end(at, End::LostDisk);
        self.machines[at].config.protocol = PROTOCOL;
    }

    /// Begins the history of a cluster that has the first `count` writes.
    pub(super) fn begin_cluster(&mut self, count: usize) -> Origin {
        let origin =
            Origin { cluster: self.random(u64::MAX), id: self.random(u64::MAX), time: EPOCH + self.now };
        let first_id = self.next_number();
        self.history = std::mem::take(&mut self.history).continued(origin.cluster, count, first_id);
        self.cluster.repeater = Default::default();
        self.cluster.began_at = self.now;
        origin
    }
}

#[test]
fn a_backup_that_is_cut_changed_or_extended_is_refused() {
    let mut counts = Default::default();
    let mut world = World::calm(0, 1 << 10, &mut counts);
    world.cluster.takes_backups = true;
    world
        .run_until(|world| world.cluster.backup.as_ref().is_some_and(|(_, count)| *count > 0))
        .expect("a backup");
    let (bytes, _) = world.cluster.backup.take().expect("a backup");
    let dir = SimDir::default();
    let config = &world.machines[0].config;
    let is_refused = |bytes: &[u8]| {
        let failure = restore_in(&dir, config, ANY_ORIGIN, bytes).err();
        assert_eq!(verify_backup(&config.name, bytes).is_err(), failure.is_some());
        matches!(failure, Some(Failure::Backup(_) | Failure::Format(_)))
            && matches!(open::read_log(&dir, config, 0), Err(Failure::Unrestored))
    };
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 2;
        assert!(is_refused(&changed) && is_refused(&bytes[..at]), "at {at}");
    }
    assert!(is_refused(&[&bytes[..], b"\n"].concat()) && !is_refused(&bytes));
}
