//! Snapshots to a peer whose link has announced that it accepts compression.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftring::{Compression, CoresConfig, StreamKind};
use raftring_testkit::PATIENCE;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::fixtures::{Bits, Two};
use crate::common::compressed_bytes;

pub(super) fn linked(compression: &Compression, bytes_max: u64) -> Two {
    let two = Two::start_with(&CoresConfig::default(), |config| {
        config.links = true;
        config.snapshot_resume_time = crate::common::NEVER;
        config.compression = compression.clone();
        config.snapshot_bytes_max = bytes_max;
    });
    assert_eq!(two.one.transport().until_linked(2, StreamKind::Msgapp).wait(PATIENCE), Ok(()));
    two
}

/// One MiB of noise between two of text.
fn mixed() -> Bits {
    let mut bytes = b"some text, ".repeat((3 << 20) / 11);
    SmallRng::seed_from_u64(0).fill_bytes(&mut bytes[1 << 20..2 << 20]);
    Bits { declared: bytes.len() as u64, bytes: bytes.into(), ..Bits::new(0) }
}

#[test]
fn a_snapshot_shrinks_and_arrives_whole_if_its_peer_is_chosen() {
    let is_chosen = Arc::new(AtomicBool::new(false));
    let choice = Arc::clone(&is_chosen);
    let two = linked(&Compression::To(Arc::new(move |_| choice.load(Ordering::SeqCst))), u64::MAX);
    let bits = mixed();
    for (index, chooses) in [(1, false), (2, true)] {
        assert_eq!(compressed_bytes(two.one.transport()), [0, 0]);
        is_chosen.store(chooses, Ordering::SeqCst);
        assert_eq!(two.send(index, bits.clone()).wait(PATIENCE), Some(Ok(())));
        two.assert_arrived(index, &bits.bytes);
    }
    let [before, after] = compressed_bytes(two.one.transport());
    assert!(before >= bits.declared && after < before * 2 / 3, "{before}, {after}");
}

#[test]
fn the_limit_applies_to_the_expanded_size() {
    let two = linked(&Compression::All, 1 << 20);
    let zeros = Bits { declared: 8 << 20, bytes: vec![0; 8 << 20].into(), ..Bits::new(0) };
    assert!(two.send(1, zeros).wait(PATIENCE).expect("an outcome").is_err());
    assert_eq!(two.receiver.database(1), None);
}
