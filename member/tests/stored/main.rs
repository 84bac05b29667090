//! Today's code opens what releases have stored, and finds all of its contents.
//!
//! Real builds wrote the archives in `tests/fixtures/`, so no archive may ever change. [`clusters`] describes those that are named
//! after 0.4.0 and later releases. Each other archive is described beside its tests.

mod backups;
mod clusters;
mod directories;
mod entries;
mod first_shards;
mod first_spread;
mod kept;
mod log_formats;
mod words;

use raftring_member::{Pending, Sharded, Shards};
use raftring_testkit::{unpack_fixture, wait_for, wait_until};
use tempfile::TempDir;

fn unpack(archive: &str) -> TempDir {
    let root = TempDir::new().expect("a directory");
    unpack_fixture(env!("CARGO_MANIFEST_DIR"), archive, &root);
    root
}

/// Repeats a call until it succeeds.
#[track_caller]
fn retry<T>(call: impl Fn() -> Pending<T>) -> T {
    wait_for("the call succeeds", || {
        call().wait().inspect_err(|error| println!("repeated after: {error}")).ok()
    })
}

/// Waits until these members have all replicas between them, and see nothing to move or repair.
#[track_caller]
fn settle<S: Sharded>(members: &[Shards<S>]) {
    wait_until("the shards settle", || {
        let healths = Vec::from_iter(members.iter().map(|it| it.status().shards.expect("it has shards")));
        let replicas: usize = healths.iter().map(|health| health.local.len()).sum();
        replicas == usize::from(healths[0].count) * members.len().min(3)
            && healths.iter().all(|health| {
                let unsettled = [&health.leaderless, &health.under_replicated, &health.moving];
                health.moves_left == 0 && unsettled.iter().all(|shards| shards.is_empty())
            })
    });
}
