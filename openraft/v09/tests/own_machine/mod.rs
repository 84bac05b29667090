//! A `Disk` with a state machine that keeps its snapshots elsewhere: here a `Machine` with a second file.

use openraft::error::Fatal;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{StorageError, Vote};
use raftring::{Cores, CoresConfig};
use raftring_openraft_09::{Disk, Machine, Network};

use crate::both_versions::{CLUSTER, config, empty_disk};
use crate::map::{Map, Types};
use crate::power_cuts::{Entry, Follower, SimulatedFile, Survivors, entry};
use crate::{Member, apply};

fn open(file: &SimulatedFile) -> Disk {
    Disk::with_backend(file.clone(), 2, CLUSTER).expect("it can be opened")
}

/// The file after a power cut now.
fn cut(file: &SimulatedFile) -> Disk {
    open(&file.after_cut(file.operations(), Survivors::None))
}

#[expect(clippy::result_large_err, reason = "the error is openraft's")]
async fn start(network: &Network<Types>, log: Disk, state: Disk) -> Result<Member, Fatal<u64>> {
    Member::with(network.clone(), 2, String::new(), log, Machine::open(state).expect("a map")).await
}

/// The indexes of the last purged entry and of the last entry.
async fn ends(mut log: Disk) -> [Option<u64>; 2] {
    let log = RaftLogStorage::<Types>::get_log_state(&mut log).await.expect("it can be read");
    [log.last_purged_log_id, log.last_log_id].map(|id| id.map(|id| id.index))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_log_is_purged_only_after_the_snapshot_is_installed() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let network = Network::start(config(2).0, &cores).expect("valid settings");
    let entries: Vec<Entry> = (0..9).map(|index| entry(1, index)).collect();
    let (log, state) = (SimulatedFile::default(), SimulatedFile::default());

    // The installation fails. The follower keeps the entries that it has acknowledged.
    let disk = open(&log);
    let follower = start(&network, disk.clone(), open(&state)).await.expect("it starts");
    follower.append(1, None, &entries[..3], None).await;
    let mut leader = Machine::<Types, Map>::open(empty_disk(2)).expect("an empty map");
    apply(&mut leader, &entries[..6]).await;
    let snapshot = leader.build_snapshot().await.expect("a snapshot");
    state.fail_next_flush();
    assert!(follower.raft.install_full_snapshot(Vote::new_committed(1, 1), snapshot).await.is_err());
    assert_eq!(ends(cut(&log)).await, [None, Some(2)]);

    // It succeeds after a restart in the same process. The state is ahead of the log until the next change.
    let state = SimulatedFile::default();
    let follower = start(&network, disk.clone(), open(&state)).await.expect("it starts");
    follower.install(1, &entries[..6]).await;
    let restarted = start(&network, cut(&log), cut(&state)).await.expect("it starts");
    for member in [&restarted, &follower] {
        member.append(1, Some(&entries[5]), &entries[6..], Some(&entries[8])).await;
        assert_eq!(member.map(8).await.len(), 9);
    }
    assert_eq!(ends(cut(&log)).await, [Some(5), Some(8)]);

    // The purge for a snapshot that the follower has built does not wait.
    follower.compact(8).await;
    assert_eq!(ends(cut(&log)).await, [Some(8), Some(8)]);
    Follower::stop(restarted).await;
    follower.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_state_that_is_behind_the_purged_log_is_refused() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let network = Network::start(config(2).0, &cores).expect("valid settings");
    let entries: Vec<Entry> = (0..7).map(|index| entry(1, index)).collect();
    let log = SimulatedFile::default();
    let follower = start(&network, open(&log), empty_disk(2)).await.expect("it starts");
    follower.install(1, &entries[..6]).await;
    follower.append(1, Some(&entries[5]), &entries[6..], None).await;

    let refused = start(&network, cut(&log), empty_disk(2)).await.err();
    assert!(matches!(refused, Some(Fatal::StorageError(_))), "{refused:?}");
    follower.stop().await;
}

struct SeparateFiles;

impl StoreBuilder<Types, Disk, Machine<Types, Map>> for SeparateFiles {
    async fn build(&self) -> Result<((), Disk, Machine<Types, Map>), StorageError<u64>> {
        Ok(((), empty_disk(2), Machine::open(empty_disk(2)).expect("an empty map")))
    }
}

/// Applications test their state machine with it, together with a `Disk`.
#[test]
#[ignore = "long"]
fn the_storage_suite_of_openraft_passes() {
    Suite::test_all(SeparateFiles).expect("no storage error");
}
