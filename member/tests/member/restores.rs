//! Restores and recoveries that fail, are repeated, or are aimed at the wrong members.

use std::io::{self, BufRead, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use raftring_member::{
    ClientId, Config, Entry, Failure, FrozenView, INDEX_GAP_MIN, Member, Refusal, StateMachine, recover,
    restore, verify_backup,
};
use raftring_testkit::eventually;

use crate::cluster::{Log, Site, Words, metric, together, words};
use crate::erased::Erased;
use crate::snapshots::Database;

fn bytes_of<S: StateMachine>(member: &Member<S>) -> Vec<u8> {
    let mut bytes = Vec::new();
    member.backup().wait().expect("a backup").read_to_end(&mut bytes).expect("its bytes");
    bytes
}

/// Has the word "kept".
fn backup() -> Vec<u8> {
    let site = Site::new(1);
    let member = site.open(0);
    member.write("kept").wait().expect("a write");
    bytes_of(&member)
}

/// Reads its bytes, and then ends as a killed process would.
struct Interrupted<'a>(&'a [u8]);

impl Read for Interrupted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        assert!(!self.0.is_empty(), "the restore is interrupted");
        self.0.read(buffer)
    }
}

#[test]
fn no_member_starts_after_a_restore_that_has_not_succeeded() {
    let (site, backup) = (Site::new(1), backup());
    let is_refused = || matches!(site.try_open(0, site.config(0)), Err(Failure::Unrestored));
    for length in [0, 20, backup.len() - 1] {
        let part = &backup[..length];
        assert!(matches!(verify_backup("words", part), Err(Failure::Backup(_))));
        assert!(restore(site.dir(0), &site.config(0), part).is_err() && is_refused(), "{length}");
        fs::remove_dir_all(site.dir(0)).expect("a directory");
        let interrupted = || restore(site.dir(0), &site.config(0), Interrupted(part));
        assert!(thread::scope(|scope| scope.spawn(interrupted).join().is_err()) && is_refused(), "{length}");
    }
    assert!(matches!(recover(site.dir(0), &site.url(0)), Err(Failure::Unrestored)));
    fs::remove_dir_all(site.dir(0)).and_then(|()| fs::create_dir(site.dir(0))).expect("an empty directory");
    let mistyped = Config::new("words", site.url(0), ["no URL"]);
    assert!(matches!(restore(site.dir(0), &mistyped, &*backup), Err(Failure::Config { .. })) && is_refused());
    // A restore that is killed before its last step is repeated, too.
    restore(site.dir(0), &site.config(0), &*backup).expect("a directory");
    fs::write(site.dir(0).join("restoring"), "").expect("a file");
    assert!(is_refused());
    assert!(matches!(verify_backup("shop", &*backup), Err(Failure::OtherCluster { .. })));
    assert!(
        verify_backup("words", &*backup).is_ok() && restore(site.dir(0), &site.config(0), &*backup).is_ok()
    );
    let member = site.open(0);
    assert!(matches!(restore(site.dir(0), &site.config(0), &*backup), Err(Failure::Locked)));
    assert!(matches!(recover(site.dir(0), &site.url(0)), Err(Failure::Locked)));
    assert_eq!(words(&member), ["kept"]);
}

/// Begins a second restore and a recovery of the same directory, while the first restore reads it.
struct Overtaken<'a>(&'a Site, &'a [u8]);

impl Read for Overtaken<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(site, bytes) = self;
        assert!(matches!(restore(site.dir(0), &site.config(0), *bytes), Err(Failure::Locked)));
        assert!(matches!(recover(site.dir(0), &site.url(0)), Err(Failure::Locked)));
        bytes.read(buffer)
    }
}

#[test]
fn a_restore_and_a_recovery_survive_a_second_one_and_a_first_start_that_fails() {
    let (site, backup) = (Site::new(1), backup());
    restore(site.dir(0), &site.config(0), Overtaken(&site, &backup)).expect("a directory");
    for _ in 0..2 {
        // It is another program, and cannot read the snapshot.
        let failure = Member::open(site.dir(0), site.config(0), Last::default()).expect_err("no JSON");
        assert!(matches!(failure, Failure::Restore(_)), "{failure}");
        assert_eq!(words(&site.open(0)), ["kept"]);
        drop(recover(site.dir(0), &site.url(0)).expect("a cluster"));
    }
}

#[test]
#[ignore = "long"]
fn two_directories_that_are_both_recovered_warn_of_each_other() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| site.open(at));
    members.iter().for_each(|member| _ = member.write("word").wait().expect("a write"));
    drop(members);
    let recovered = [0, 1].map(|at| {
        drop(recover(site.dir(at), &site.url(at)).expect("a cluster"));
        site.open(at)
    });
    eventually(|| recovered.iter().all(|member| metric(member, "superseded") == Some(1)));
}

#[test]
fn a_restored_cluster_may_list_a_read_replica() {
    fn restore_with_replica<const MEMBERS: usize>(backup: &[u8]) {
        let site = Site::new(MEMBERS);
        restore(site.dir(0), &site.config(0), backup).expect("a directory");
        let members = together::<_, MEMBERS>(|at| {
            let mut config = site.config(at);
            config.votes = at + 1 < MEMBERS;
            site.try_open(at, config).expect("a member")
        });
        assert_eq!(members[MEMBERS - 1].write("new").wait(), Ok(2));
        let status = members[MEMBERS - 1].status();
        assert_eq!((status.voters, status.replicas), (site.urls(0..MEMBERS - 1), site.urls([MEMBERS - 1])));
    }
    let backup = backup();
    restore_with_replica::<2>(&backup);
    restore_with_replica::<4>(&backup);
}

#[test]
fn a_restored_member_names_those_that_are_in_another_cluster() {
    let (site, backup) = (Site::new(3), backup());
    let [one, _two, three] = together(|at| site.open(at));
    site.lose(0, one);
    restore(site.dir(0), &site.config(0), &*backup).expect("a directory");
    let starting = Member::start(site.dir(0), site.config(0), Words::default());
    let names = |at| format!("{} belongs to another cluster", site.url(at));
    let reason = || starting.watch().progress().to_string();
    eventually(|| reason().contains(&names(1)) && reason().contains(&names(2)));
    drop(three);
    eventually(|| {
        reason().contains(&format!("{} does not answer", site.url(2))) && reason().contains("start it")
    });

    let site = Site::new(2);
    let starting = [0, 1].map(|at| {
        restore(site.dir(at), &site.config(at), &*backup).expect("a directory");
        Member::start(site.dir(at), site.config(at), Words::default())
    });
    let cause = "a backup is restored at one member only";
    eventually(|| starting.iter().all(|start| start.watch().progress().to_string().contains(cause)));
}

/// The index and the term of the last write. It outlives its member, and its views are not frozen.
#[derive(Clone, Default)]
struct Last {
    write: Arc<Mutex<(u64, u64)>>,
    /// A view waits for a write with this index.
    awaited: Arc<AtomicU64>,
}

impl StateMachine for Last {
    /// The index, the term, and the index of the write before.
    type Answer = [u64; 3];

    fn apply(&mut self, write: Entry<'_>) -> [u64; 3] {
        let (before, _) =
            std::mem::replace(&mut *self.write.lock().expect("no panic"), (write.index, write.term));
        [write.index, write.term, before]
    }

    fn applied(&self) -> u64 {
        self.write.lock().expect("no panic").0
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&serde_json::to_vec(&*self.write.lock().expect("no panic"))?)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        *self.write.lock().expect("no panic") = serde_json::from_reader(from)?;
        Ok(self)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let (handle, awaited) = (self.clone(), self.awaited.swap(0, SeqCst));
        Some(Box::new(move |to| {
            eventually(|| handle.applied() >= awaited);
            handle.save(to)
        }))
    }
}

#[test]
fn no_index_term_or_client_id_is_given_out_again() {
    let site = Site::new(1);
    let open = |at| Member::open(site.dir(at), site.config(0), Last::default()).expect("a member");
    let first = open(0);
    first.write("").wait().expect("a write");
    let backup = bytes_of(&first);
    let (mut highest, mut clients) = ([0; 2], Vec::<ClientId>::new());
    let mut serve = |member: Member<Last>| {
        let client = member.new_client().wait().expect("an id");
        for former in &clients {
            assert_eq!(member.write_once(*former, 1, "").wait(), Err(Refusal::UnknownClient.into()));
        }
        let [index, term, before] = member.write_once(client, 1, "").wait().expect("a write");
        assert!(client.0 > highest[0] && term > highest[1] && index < 1 << 53, "{highest:?}");
        assert_eq!(index - before > INDEX_GAP_MIN, !clients.is_empty());
        highest = [index, term];
        clients.push(client);
    };
    // This directory is recovered last, and knows nothing of the clusters between.
    restore(site.dir(3), &site.config(0), &*backup).expect("a directory");
    serve(first);
    for at in 1..3 {
        restore(site.dir(at), &site.config(0), &*backup).expect("a directory");
        serve(open(at));
    }
    for _ in 0..2 {
        drop(recover(site.dir(3), &site.url(0)).expect("a cluster"));
    }
    serve(open(3));
}

#[test]
fn a_backup_from_a_view_that_was_not_frozen_skips_no_new_write() {
    let (site, old) = (Site::new(1), Last::default());
    let member = Member::open(site.dir(0), site.config(0), old.clone()).expect("a member");
    let [index, ..] = member.write("").wait().expect("a write");
    old.awaited.store(index + 20, SeqCst);
    let backup = member.backup();
    eventually(|| old.awaited.load(SeqCst) == 0);
    (0..20).for_each(|_| _ = member.write("").wait().expect("a write"));
    let backup = backup.wait().expect("a backup");
    drop(member);
    assert!(restore(site.dir(1), &site.config(0), backup).is_ok_and(|restored| restored < old.applied()));

    // The old cluster's database is newer than the backup, and is not taken for a part of it.
    let open = |state| Member::open(site.dir(1), site.config(0), state);
    assert!(matches!(open(old), Err(Failure::StateAhead(_))));
    let new = Last::default();
    drop(open(new.clone()).expect("a member"));
    let [.., before] = open(new).expect("a member").write("").wait().expect("a write");
    assert!(before >= index + 20);
}

#[test]
fn a_restored_database_keeps_no_snapshot() {
    let (site, database) = (Site::new(1), Database::default());
    let member = Member::open(site.dir(0), site.config(0), Erased::new(database)).expect("a member");
    member.write("").wait().expect("a write");
    let backup = bytes_of(&member);
    drop(member);
    restore(site.dir(1), &site.config(0), &*backup).expect("a directory");
    let _member =
        Member::open(site.dir(1), site.config(0), Erased::new(Database::default())).expect("a member");
    eventually(|| site.snapshots(1).is_empty());
}

#[test]
#[ignore = "long"]
fn a_lost_site_that_returns_after_a_recovery_warns_and_serves_on() {
    let site = Site::new(2);
    let voters = together::<_, 2>(|at| site.open(at));
    let mut config = site.config(2);
    config.votes = false;
    let replica = site.try_open(2, config).expect("a replica");
    assert_eq!(replica.write("kept").wait(), Ok(1));
    drop((voters, replica));

    let steps = recover(site.dir(2), &site.url(2)).expect("a cluster").to_string();
    assert!(steps.contains("Keep the former members from starting"), "{steps}");
    let config = |at| Config::new("words", site.url(at), site.urls(2..4));
    let mut recovered = config(2);
    let recovered_log = Log::of(&mut recovered);
    let new =
        [site.try_open(2, recovered).expect("a member"), site.try_open(3, config(3)).expect("a member")];

    let old = together::<_, 2>(|at| {
        let mut config = site.config(at);
        let log = Log::of(&mut config);
        (site.try_open(at, config).expect("a member"), log)
    });
    for (member, log) in &old {
        log.wait_for("two clusters may serve");
        eventually(|| metric(member, "superseded") == Some(1));
        assert!(member.write("old").wait().is_ok());
    }
    eventually(|| {
        let _ = new[0].transfer_leadership(&site.url(2)).wait();
        recovered_log.has("runs in the cluster from which this one was recovered")
    });
    assert_eq!(new.each_ref().map(|member| metric(member, "superseded")), [Some(0); 2]);
}
