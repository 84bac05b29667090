//! What happens to the files of a member that is not running.

use super::World;
use crate::Failure;
use crate::limits::limits;
use crate::sim::SimDir;
use crate::sim::faults::End;
use crate::snapshot::base::MemberBase;
use crate::wal::frame::Place;
use crate::wal::record::Record;
use crate::wal::scan::{Scanned, scan};
use crate::wal::{format1, manifest, segments};

/// With this for `log_bytes` all entries stay in memory.
const WHOLE_LOG: u64 = u64::MAX;

impl World<'_> {
    /// Kills a member whose disk is well, and returns its log.
    fn kill_and_read(&mut self, at: usize) -> Option<(SimDir, Scanned<MemberBase>)> {
        self.machines[at].process.as_ref()?;
        self.end(at, End::Kill);
        let dir = self.machines[at].dir.clone();
        dir.disk.fail_after(None);
        let log = scan::<MemberBase>(&dir, WHOLE_LOG).ok()??;
        let is_well = dir.only_cached.borrow().is_none();
        is_well.then_some((dir, log))
    }

    /// Zeroes or garbles a block that is not the last write's alone. The log must then be refused, or be whole.
    pub(super) fn damage_block(&mut self, at: usize, may_lose_disk: bool) {
        let Some((dir, before)) = self.kill_and_read(at) else { return };
        let Some((last, _)) = before.last_frame else { return };
        // The blocks just before the last write are the hardest case.
        let segment = last.segment.saturating_sub(self.random(4) / 3);
        let name = segments::name(segment);
        let byte = [0, 0xa5][self.random(2) as usize];
        let Some(bytes) = dir.disk.read(&name) else { return };
        let blocks = if segment == last.segment { last.offset } else { bytes.len() as u64 }
            .div_ceil(limits().block_bytes);
        let Some(block) = blocks.checked_sub(1 + self.random(3).pow(2)) else { return };
        let place = Place { segment, offset: block * limits().block_bytes };
        dir.disk.write_at(&name, place.offset as usize, &vec![byte; limits().block_bytes as usize]);
        self.counts.damaged_blocks += 1;
        match scan::<MemberBase>(&dir, WHOLE_LOG) {
            Ok(Some(after)) => {
                assert!(after.last_frame == before.last_frame, "damage at {place:?} has cut the log off")
            }
            Err(Failure::Damaged(_)) if may_lose_disk => self.end(at, End::LostDisk),
            Err(Failure::Damaged(_)) => dir.disk.write_at(&name, 0, &bytes),
            _ => panic!("damage at {place:?} is taken for something else"),
        }
    }

    /// Cuts the segment with the end of the log short. The log must then be refused, or be whole.
    pub(super) fn cut_segment(&mut self, at: usize, may_lose_disk: bool) {
        let Some((dir, before)) = self.kill_and_read(at) else { return };
        let Some((last, _)) = before.last_frame else { return };
        let name = segments::name(last.segment);
        let size = self.random(last.offset + 1);
        let Some(bytes) = dir.disk.read(&name) else { return };
        dir.disk.set_len(&name, size as usize);
        self.counts.cut_segments += 1;
        match scan::<MemberBase>(&dir, WHOLE_LOG) {
            Err(Failure::Damaged(_)) if may_lose_disk => self.end(at, End::LostDisk),
            Err(Failure::Damaged(_)) => dir.disk.write_at(&name, 0, &bytes),
            _ => panic!("{name} is cut to {size} bytes, and is not refused"),
        }
    }

    /// Gives a member the files that format 1 would have, and may cut the power while it migrates them.
    pub(super) fn downgrade(&mut self, at: usize) {
        let Some((dir, Scanned { manifest, entries, .. })) = self.kill_and_read(at) else { return };
        if manifest.base.checkpoint.file_bytes.is_none() || manifest.base.checkpoint.head.shift > 0 {
            return;
        }
        let entries = entries.tail_from(manifest.base.checkpoint.snapshot.index + 1).cloned().collect();
        let bytes = format1::encode(
            &manifest.base,
            manifest.hard_state,
            &[Record { hard_state: manifest.hard_state, entries }],
        );
        dir.disk.set_len(manifest::NAME, 0);
        dir.disk.append(manifest::NAME, &bytes);
        dir.disk.sync(manifest::NAME);
        for segment in segments::numbers(&dir).expect("names") {
            dir.disk.remove(&segments::name(segment));
        }
        dir.disk.sync_folder();
        dir.disk.fail_after(Some(1 + self.random(60)).filter(|changes| *changes < 30));
        self.counts.migrations += 1;
    }
}
