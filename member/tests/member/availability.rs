//! A healthy majority takes writes, whatever happens to the state machines and the snapshot files of the others.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use raftring_member::raftring::{Cores, CoresConfig, Event, GetOptions, get};
use raftring_member::{Entry, Failure, Member, StateMachine};
use raftring_testkit::{PATIENCE, eventually};

use crate::cluster::{Log, Site, Words, leader, metric, together, words};
use crate::erased::Erased;

/// Words that wait for the test.
#[derive(Default)]
struct Gated {
    words: Words,
    /// `apply` needs this lock.
    gate: Arc<Mutex<()>>,
    /// `restore` reports that it has begun, and waits for its result.
    restores: Option<(Sender<()>, Receiver<io::Result<()>>)>,
}

impl Gated {
    fn with_slow_restore() -> (Erased, Receiver<()>, Sender<io::Result<()>>) {
        let ((begins, begun), (result, results)) = (channel(), channel());
        (Erased::new(Self { restores: Some((begins, results)), ..Self::default() }), begun, result)
    }
}

impl StateMachine for Gated {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        drop(self.gate.lock());
        self.words.apply(write);
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.words.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        if let Some((begins, results)) = &self.restores {
            let _ = begins.send(());
            results.recv().unwrap_or(Ok(()))?;
        }
        Ok(Self { words: self.words.restore(from)?, ..self })
    }
}

/// Writes at ten ticks of `member`.
fn pass_ticks(member: &Member<Words>) {
    for _ in 0..10 {
        let before = metric(member, "ticks_total");
        member.write("tick").wait().expect("a write");
        eventually(|| metric(member, "ticks_total") > before);
    }
}

/// The nice values of this process's threads with this name.
fn priorities(name: &str) -> BTreeSet<String> {
    let threads = fs::read_dir("/proc/self/task").expect("threads").flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats
        .filter_map(|stat| Some(stat.split_once(&format!("({name}) "))?.1.split(' ').nth(16)?.to_owned()))
        .collect()
}

/// The id of the member at `url`, from the hello of `member`.
fn member_id(member: &Member<Words>, url: &str) -> u64 {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores");
    let hello =
        get(&cores, &GetOptions::within(PATIENCE), &member.status().url, "/member").expect("a hello").body;
    let hello = String::from_utf8_lossy(&hello);
    let id = hello.lines().find_map(|line| line.strip_prefix("member ")?.strip_suffix(url));
    u64::from_str_radix(id.expect("a member").trim(), 16).expect("an id")
}

#[test]
#[ignore = "long"]
fn a_member_whose_restore_fails_has_never_voted() {
    let site = Site::new(3);
    let [one, _two, three] = together(|at| site.open(at));
    drop(three);
    let (state, begun, result) = Gated::with_slow_restore();
    thread::scope(|scope| {
        let joins = scope.spawn(|| Member::open(site.dir(3), site.config(3), state));
        begun.recv_timeout(PATIENCE).expect("a snapshot");
        pass_ticks(&one);
        result.send(Err(io::ErrorKind::OutOfMemory.into())).expect("it waits");
        assert!(matches!(joins.join().expect("no panic"), Err(Failure::Restore(_))));
    });
    assert_eq!((one.status().voters, one.status().learners), (site.urls(0..3), site.urls([3])));
    assert_eq!(one.remove(&site.url(3)).wait(), Ok(()));
}

#[test]
#[ignore = "long"]
fn a_member_that_restores_refuses_the_next_snapshot_before_its_transfer() {
    let site = Site::new(1);
    let config = |at| {
        let mut config = site.config(at);
        config.members = site.urls(0..2);
        config
    };
    drop(site.open(0));
    let (refused, refusals) = channel();
    let mut of_leader = config(0);
    of_leader.observer = Arc::new(move |event: &Event| {
        let _ = event.to_string().contains("still restoring").then(|| refused.send(()));
    });
    let one = site.try_open(0, of_leader).expect("a member");
    let (state, begun, result) = Gated::with_slow_restore();
    thread::scope(|scope| {
        let joins = scope.spawn(|| Member::open(site.dir(1), config(1), state));
        // The threads of that transfer exit when they are idle, so they are watched from its start.
        let mut of_files = BTreeSet::new();
        eventually(|| {
            let has_begun = begun.try_recv().is_ok();
            of_files.extend(priorities("raftring-files"));
            has_begun
        });
        assert!(!of_files.is_empty() && of_files.is_subset(&priorities("raft")), "nice values: {of_files:?}");
        // The leader keeps its log only for a member that responds.
        let id = member_id(&one, &site.url(1));
        eventually(|| {
            one.transport().cut_peer(id);
            (0..2).for_each(|_| pass_ticks(&one));
            // The last segments outlast a checkpoint, so what the other member lacks must be in earlier ones.
            (0..4).for_each(|_| _ = one.write("x".repeat(64 << 10)).wait().expect("a write"));
            one.backup().wait().expect("a checkpoint");
            one.transport().mend_peer(id);
            pass_ticks(&one);
            refusals.try_recv().is_ok()
        });
        drop(result);
        let two = joins.join().expect("no panic").expect("a member");
        assert_eq!(two.read(|state| state.get::<Gated>().words.0.clone()).wait(), Ok(words(&one)));
    });
}

#[test]
#[ignore = "long"]
fn a_leader_whose_state_machine_hangs_transfers_its_leadership() {
    let site = Site::new(3);
    let gates: [Arc<Mutex<()>>; 3] = Default::default();
    let members = together::<_, 3>(|at| {
        let state = Gated { gate: Arc::clone(&gates[at]), ..Gated::default() };
        Member::open(site.dir(at), site.config(at), Erased::new(state)).expect("a member")
    });
    let at = leader(&members);
    let _hangs = gates[at].lock();
    // The leader has room for a fifth of these writes.
    let other = &members[(at + 1) % 3];
    for _ in 0..40 {
        assert_eq!(other.write(vec![b'x'; 128 << 10]).wait(), Ok(()));
    }
    assert_eq!(other.read(|state| state.get::<Gated>().words.0.len()).wait(), Ok(40));
    assert_ne!(other.status().leader, Some(site.url(at)));
}

#[test]
#[ignore = "long"]
fn a_leader_replaces_a_snapshot_file_that_is_deleted_or_damaged() {
    for is_deleted in [true, false] {
        let site = Site::new(3);
        let mut config = site.config(0);
        let log = Log::of(&mut config);
        let [one, two, three] = together(|at| {
            site.try_open(at, if at == 0 { config.clone() } else { site.config(at) }).expect("a member")
        });
        drop(three);
        let snapshots = || site.snapshots(0);
        (0..2).for_each(|_| pass_ticks(&one));
        drop(one);
        let one = site.try_open(0, config.clone()).expect("a member");
        let before = snapshots();
        let mut count = 20;
        // Until the segment with the third member's next entry is gone.
        eventually(|| {
            let has_new = matches!(&snapshots()[..], [file] if !before.contains(file));
            let is_truncated = has_new && metric(&one, "snapshots_total") >= Some(3);
            count += usize::from(!is_truncated && one.write(vec![b'x'; 32 << 10]).wait().is_ok());
            is_truncated
        });
        drop(two);

        let file = snapshots().remove(0);
        let mut bytes = fs::read(&file).expect("its bytes");
        bytes[1_000] ^= 1;
        if is_deleted { fs::remove_file(&file) } else { fs::write(&file, bytes) }.expect("a change");
        // No entry is committed until this member has a snapshot.
        assert_eq!(words(&site.open(2)).len(), count);
        assert!(log.has("is missing or damaged, so a new one is taken"));
    }
}
