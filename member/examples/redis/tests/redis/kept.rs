//! A replica that is kept, and the steps of `repair.md` that get its state back.

use std::fs::{self, File};
use std::io::{self, Read as _};

use raftring_testkit::release::Build;
use raftring_testkit::{Ctl, eventually, wait_for};

use crate::cluster::{Cluster, PROGRAM};
use crate::mixed::{Mixed, directories, key_of};
use crate::resources::{Volume, fill};

#[test]
#[ignore = "long"]
fn a_kept_replica_is_moved_away_and_restored_in_place_of_its_shard() {
    let build = Build::todays(PROGRAM);
    let mut mixed = Mixed::start(&build, &[0, 1, 2], 2);
    mixed.check(0, &build);
    let kept = mixed.rebuild(0, &build);
    let rows = mixed.cluster.path(&format!("0/database/trees/{}", key_of(&kept)));
    eventually(|| !rows.exists() && mixed.ctl(&build, "status").contains("may be moved away"));
    fs::rename(kept, mixed.cluster.path("moved")).expect("a move");

    let [state, backup] =
        ["moved/state.backup", "today.backup"].map(|it| mixed.cluster.path(it).display().to_string());
    assert!(mixed.cluster.ctl(&format!("verify {state}")).contains("kept state of shard 0"));
    mixed.ctl(&build, &format!("backup {backup}"));
    let overwrite =
        Ctl::new(&build.ctl, &mixed.cluster, 0).command(&["backup", &state]).output().expect("it starts");
    assert!(String::from_utf8_lossy(&overwrite.stderr).contains("kept replica"), "{overwrite:?}");
    let mut restored = Cluster::new(1, 2);
    let member = format!("{} {}", restored.directory(0).display(), restored.url(0));
    restored.ctl(&format!("restore --name redis {state} --fill-from {backup} {member}"));
    restored.start(&[0]);
    // Only the other shard has the increments after the rebuild.
    let values = restored.exchange(0, &String::from_iter((0..32).map(|key| format!("GET {key};"))));
    let [former, later] = ["1", "2"].map(|value| values.lines().filter(|line| *line == value).count());
    assert!(former > 0 && later > 0 && former + later == 32, "{values}");
}

#[test]
#[ignore = "long"]
fn a_state_without_room_keeps_its_rows_until_it_is_saved() {
    let build = Build::todays(PROGRAM);
    let mut mixed = Mixed { cluster: Cluster::new(3, 1), value: 0 };
    let Some(volume) = Volume::mount(mixed.cluster.directory(0), 256) else { return };
    mixed.cluster.start(&[0, 1, 2]);
    assert_eq!(fill(&mixed.cluster, 8, ""), Ok(()));
    mixed.check(0, &build);
    let ballast = mixed.cluster.path("0/ballast");
    let free = rustix::fs::statvfs(mixed.cluster.directory(0))
        .map(|it| it.f_bavail * it.f_frsize)
        .expect("a volume");
    io::copy(&mut io::repeat(1).take(free - (32 << 20)), &mut File::create(&ballast).expect("a file"))
        .expect("room");

    mixed.ctl(&build, &format!("rebuild-replica {} 0", mixed.cluster.url(0)));
    let kept = wait_for("the replica is kept", || directories(&mixed.cluster, 0, "replaced-").pop());
    let rows = mixed.cluster.path(&format!("0/database/trees/{}", key_of(&kept)));
    eventually(|| mixed.cluster.log(0).contains("is not saved"));
    assert!(rows.exists());

    fs::remove_file(ballast).expect("it is deleted");
    eventually(|| !rows.exists() && volume.hidden_bytes() < 1 << 20);
    assert!(fs::metadata(kept.join("state.backup")).expect("the state").len() > 8 << 20);
}
