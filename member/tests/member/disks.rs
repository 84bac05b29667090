//! Processes on file systems in images, which fill up, hang and lose their power. They need root, and are skipped without.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::Command;

use raftring_member::{Config, Failure, Member, restore};
use raftring_testkit::{Need, eventually, skip};

use crate::cluster::{Site, Words, metric, together};
use crate::erased::Erased;
use crate::processes::Example;
use crate::snapshots::Database;

/// It is unmounted when it is dropped.
struct Image {
    file: PathBuf,
    mounted: PathBuf,
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

impl Image {
    fn new(site: &Site) -> Option<Self> {
        Self::of_size(site, 512 << 20)
    }

    fn of_size(site: &Site, bytes: u64) -> Option<Self> {
        let image = Self { file: site.root.path().join("image"), mounted: site.root.path().join("disk") };
        fs::create_dir(&image.mounted).expect("a directory");
        File::create(&image.file).and_then(|file| file.set_len(bytes)).expect("an image");
        if succeeds(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image.file)) && image.mount()
        {
            return Some(image);
        }
        skip(Need::LoopDevices, "no image of a file system can be mounted here");
        None
    }

    /// Nothing reaches the image just because time has passed.
    fn mount(&self) -> bool {
        succeeds(Command::new("mount").args(["-o", "loop,commit=3600"]).args([&self.file, &self.mounted]))
    }

    fn freeze(&self, flag: &str) -> bool {
        succeeds(Command::new("fsfreeze").arg(flag).arg(&self.mounted))
    }

    /// Goes on with a copy of the image, which lacks what the system had only in memory.
    fn cut_power(&self) {
        let copy = self.file.with_extension("copy");
        assert!(succeeds(Command::new("cp").arg("--sparse=always").args([&self.file, &copy])));
        eventually(|| succeeds(Command::new("umount").arg(&self.mounted)));
        fs::rename(copy, &self.file).expect("the copy");
        assert!(self.mount());
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        self.freeze("--unfreeze");
        succeeds(Command::new("umount").arg("--lazy").arg(&self.mounted));
    }
}

/// Thaws an image before the processes that wait for it are killed.
struct Frozen<'a>(&'a Image);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.freeze("--unfreeze");
    }
}

/// The first member, which bootstraps the cluster and leads it, is on the image.
fn start(site: &Site, image: &Image, at: usize) -> Example {
    Example::map(site, at, &if at == 0 { image.mounted.join("0") } else { site.dir(at) })
}

#[test]
#[ignore = "long"]
fn a_power_cut_of_all_members_loses_no_write() {
    let site = Site::new(3);
    let Some(image) = Image::new(&site) else { return };
    let start = |at: usize| Example::map(&site, at, &image.mounted.join(format!("new/{at}")));
    let mut members = [0, 1, 2].map(start);
    (0..30).for_each(|number| _ = members[number % 3].ask(&format!("set {number} kept")));
    drop(members);
    image.cut_power();
    let mut members = [0, 1, 2].map(start);
    (0..30).for_each(|number| assert_eq!(members[number % 3].ask(&format!("get {number}")), "kept"));
}

#[test]
#[ignore = "long"]
fn a_member_whose_disk_is_full_ends_and_comes_back() {
    let site = Site::new(3);
    let Some(image) = Image::new(&site) else { return };
    let mut members = [0, 1, 2].map(|at| start(&site, &image, at));
    members[0].ask("set before full");
    // It takes all that is left, and then fails.
    let filler = image.mounted.join("filler");
    assert!(!succeeds(Command::new("fallocate").args(["--length", "1G"]).arg(&filler)));
    eventually(|| {
        members[1].ask(&format!("set large {}", "x".repeat(1 << 20)));
        members[0].has_failed()
    });
    let errors = fs::read_to_string(site.dir(0).with_extension("errors")).expect("a file");
    assert!(errors.contains("/disk/0/") && errors.contains("make room"), "{errors}");
    members[1].ask("set while full");
    fs::remove_file(filler).expect("room");
    members[0] = start(&site, &image, 0);
    assert_eq!([members[0].ask("get before"), members[0].ask("get while")], ["full"; 2]);
}

#[test]
#[ignore = "long"]
fn a_leader_whose_disk_hangs_is_replaced() {
    let site = Site::new(3);
    let Some(image) = Image::new(&site) else { return };
    let mut members = [0, 1, 2].map(|at| start(&site, &image, at));
    members[0].ask("set before hang");
    let frozen = Frozen(&image);
    assert!(image.freeze("--freeze"));
    members[1].ask("set while hang");
    let hanging = format!("leader: Some({:?})", site.url(0));
    eventually(|| !members[1].ask("status").contains(&hanging));
    // The member whose disk hangs cannot publish that itself.
    eventually(|| {
        let status = members[0].ask("status");
        !status.contains(&hanging) && status.contains("can_lose_voter: false")
    });
    drop(frozen);
    assert_eq!(members[0].ask("get while"), "hang");
}

#[test]
#[ignore = "long"]
fn a_probe_that_fails_is_logged_with_its_cause() {
    let site = Site::new(3);
    let mut members = [0, 1, 2].map(|at| Example::map(&site, at, &site.dir(at)));
    members[0].ask("set before failure");
    let probe = site.dir(0).join("member.probe");
    // The file is replaced in one step. After a probe with another error, the next warning would come only a minute later.
    let link = site.dir(0).with_extension("link");
    std::os::unix::fs::symlink(".", &link).and_then(|()| fs::rename(&link, probe)).expect("a link");
    eventually(|| {
        let errors = fs::read_to_string(site.dir(0).with_extension("errors")).expect("a file");
        errors.lines().any(|line| line.contains("a probe of the disk") && line.contains("Is a directory"))
    });
    assert_eq!(members[0].ask("get before"), "failure");
}

#[test]
#[ignore = "long"]
fn a_disk_that_hangs_in_an_idle_cluster_is_noticed() {
    let site = Site::new(3);
    let Some(image) = Image::new(&site) else { return };
    let mut members = [0, 1, 2].map(|at| start(&site, &image, at));
    let mut all_say =
        |can| members.iter_mut().all(|it| it.ask("status").contains(&format!("can_lose_voter: {can}")));
    eventually(|| all_say(true));
    let frozen = Frozen(&image);
    assert!(image.freeze("--freeze"));
    eventually(|| all_say(false));
    drop(frozen);
    eventually(|| all_say(true));
}

#[test]
fn a_cluster_bootstraps_on_a_small_volume_and_a_member_without_room_says_so() {
    let site = Site::new(2);
    let Some(image) = Image::of_size(&site, 40 << 20) else { return };
    let open = |at: usize| {
        let config = Config::new("words", site.url(at), site.urls(0..2));
        Member::open(image.mounted.join(at.to_string()), config, Words::default())
    };
    let _members = together::<_, 2>(|at| open(at).expect("a member"));
    let volume = rustix::fs::statvfs(&image.mounted).expect("a volume");
    let filler = vec![1; (volume.f_bavail * volume.f_frsize) as usize - (2 << 20)];
    fs::write(image.mounted.join("filler"), filler).expect("room");
    let failure = open(2).expect_err("too little room").to_string();
    assert!(failure.contains("KiB must stay free for the log: make room"), "{failure}");
}

#[test]
fn a_disk_without_inodes_is_named_as_such() {
    let site = Site::new(1);
    let Some(image) = Image::of_size(&site, 40 << 20) else { return };
    let open = || {
        Member::open(image.mounted.join("0"), Config::new("words", site.url(0), [""; 0]), Words::default())
    };
    fs::create_dir(image.mounted.join("0")).expect("a directory");
    let mut fillers = 0;
    while File::create(image.mounted.join(format!("filler-{fillers}"))).is_ok() {
        fillers += 1;
    }
    let failure = open().expect_err("no inode is free").to_string();
    assert!(failure.contains("inodes"), "{failure}");
}

#[test]
#[ignore = "long"]
fn a_backup_that_does_not_fit_is_refused_and_leaves_the_reserve() {
    let site = Site::new(1);
    let Some(image) = Image::of_size(&site, 40 << 20) else { return };
    let config = Config::new("words", site.url(0), [""; 0]);
    let database = Erased::new(Database::padded(12 << 20));
    let member = Member::open(image.mounted.join("0"), config, database).expect("a member");
    member.write("").wait().expect("a write");
    let mut backup = Vec::new();
    member.backup().wait().expect("there is room").read_to_end(&mut backup).expect("its bytes");
    let free = || rustix::fs::statvfs(&image.mounted).map(|it| it.f_bavail * it.f_frsize).expect("a volume");
    eventually(|| free() > 24 << 20);
    let filler = image.mounted.join("filler");
    fs::write(&filler, vec![1; free() as usize - (10 << 20)]).expect("room");
    eventually(|| metric(&member, "snapshot_room_bytes") < metric(&member, "snapshot_size_bytes"));

    let refusal = member.backup().wait().expect_err("no room").to_string();
    assert!(refusal.contains("must stay free for the log: make room"), "{refusal}");
    assert!(member.write("").wait().is_ok());
    eventually(|| free() > 9 << 20);

    let (dir, other) = (image.mounted.join("1"), Config::new("words", site.url(1), [""; 0]));
    let failure = restore(&dir, &other, &*backup).expect_err("no room").to_string();
    assert!(failure.contains("make room on the disk, and try again"), "{failure}");
    assert!(matches!(Member::open(&dir, other, Erased::new(Database::default())), Err(Failure::Unrestored)));

    fs::remove_file(&filler).expect("room");
    eventually(|| free() > 24 << 20);

    // Writes need the space of a backup that is not read.
    let mut unread = member.backup().wait().expect("there is room");
    fs::write(&filler, vec![1; free() as usize - (1 << 20)]).expect("room");
    eventually(|| free() > 12 << 20);
    let cancelled = io::copy(&mut unread, &mut io::sink()).expect_err("it has lost its file").to_string();
    assert!(cancelled.contains("disk is nearly full") && member.write("").wait().is_ok(), "{cancelled}");
}
