//! A replica that is kept, and the steps of `repair.md` that get its state back.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::process::Command;

use raftring_testkit::release::Build;
use raftring_testkit::{Ctl, Process, eventually, wait_for};

use crate::cluster::{Cluster, PROGRAM, files_in};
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
    assert!(mixed.save(0, &kept).contains("is saved in"));
    mixed.launch(0, &build);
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
    mixed.ctl(&build, &format!("rebuild-replica {} 0", mixed.cluster.url(0)));
    let kept = wait_for("the replica is kept", || directories(&mixed.cluster, 0, "replaced-").pop());
    let rows = mixed.cluster.path(&format!("0/database/trees/{}", key_of(&kept)));
    mixed.check(0, &build);
    mixed.cluster.stop(0);
    let free = || rustix::fs::statvfs(&kept).map(|it| it.f_bavail * it.f_frsize).expect("a volume");
    // The state fits, but only into the reserve.
    io::copy(&mut io::repeat(1).take(free() - (12 << 20)), &mut File::create(&ballast).expect("a file"))
        .expect("room");

    let refusal = mixed.save(0, &kept);
    assert!(refusal.contains("must stay free") && rows.exists(), "{refusal}");
    assert!(free() > 10 << 20);

    fs::remove_file(ballast).expect("it is deleted");
    assert!(mixed.save(0, &kept).contains("is saved in"));
    mixed.launch(0, &build);
    eventually(|| !rows.exists() && volume.hidden_bytes() < 1 << 20);
    assert!(fs::metadata(kept.join("state.backup")).expect("the state").len() > 8 << 20);
}

#[test]
#[ignore = "long"]
fn a_damaged_kept_replica_stops_no_member_and_the_advice_frees_its_rows() {
    let build = Build::todays(PROGRAM);
    let mut mixed = Mixed::start(&build, &[0, 1, 2], 1);
    assert_eq!(fill(&mixed.cluster, 2, ""), Ok(()));
    mixed.check(0, &build);
    mixed.cluster.stop(0);
    let replica = directories(&mixed.cluster, 0, "shard-0-").pop().expect("a replica");
    let rows = mixed.cluster.path(&format!("0/database/trees/{}", key_of(&replica)));
    let size = |table: &PathBuf| fs::metadata(table).expect("a file").len();
    let table = files_in(&rows.join("tables")).into_iter().max_by_key(size).expect("a table");
    let mut bytes = fs::read(&table).expect("a table");
    let damaged = bytes.len() / 3;
    bytes[damaged] ^= 1;
    fs::write(table, bytes).expect("a table");

    mixed.ctl(&build, &format!("rebuild-replica {} 0", mixed.cluster.url(0)));
    // The member exits if it reads the damaged block before it has learned of the rebuild, so a supervisor restarts it.
    let start = || Process::spawn(&mut mixed.cluster.command(0));
    let mut member = start();
    wait_for("the replica is kept", || {
        if member.try_wait().expect("a status").is_some() {
            member = start();
        }
        directories(&mixed.cluster, 0, "replaced-").pop()
    });
    drop(member);
    mixed.launch(0, &build);
    mixed.ctl(&build, "wait --balanced --can-lose-voter");
    mixed.increment(0);

    let advice = wait_for("the advice", || {
        let status = mixed.ctl(&build, "status");
        Some(status.split('`').find(|text| text.starts_with("rm -r "))?.to_owned())
    });
    let shell = Command::new("sh").args(["-c", &advice]).current_dir(mixed.cluster.directory(0)).status();
    assert!(shell.expect("it starts").success());
    eventually(|| !rows.exists());
    mixed.check(0, &build);
}
