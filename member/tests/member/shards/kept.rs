//! A member that runs leaves the state of a kept replica alone. A start in that replica's directory saves it.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::{fs, mem};

use raftring_member::{
    Config, Entry, Failure, Layout, LocalCluster, Sharded, Shards, StateMachine, read_set_aside,
};
use raftring_testkit::{eventually, wait_for};

use super::{List, configure, health, retry, shard, write_to_all};

const LAYOUT: Layout = Layout::spread(1, 3);

/// A leader that steps down before it has logged the write spoils an attempt.
const ATTEMPTS_MAX: usize = 10;

/// What the states of a program share.
#[derive(Default)]
struct Program {
    /// The directory of each state that was opened.
    opened: Mutex<Vec<PathBuf>>,
    /// Each write that was applied, with its `is_salvaged`.
    feed: Mutex<Vec<(String, bool)>>,
    /// `save` writes until it gets an error.
    saves_without_end: AtomicBool,
    is_saving: AtomicBool,
    config: Mutex<Option<Config>>,
}

impl Program {
    fn new_state(self: &Arc<Self>) -> impl Fn(u16, &Path) -> io::Result<Published> + use<> {
        let program = Arc::clone(self);
        move |_, dir| {
            program.opened.lock().expect("no panic").push(dir.to_owned());
            Ok(Published(List::default(), Arc::clone(&program)))
        }
    }

    fn start_cluster(self: &Arc<Self>, count: usize) -> LocalCluster<Published, Shards<Published>> {
        let program = Arc::clone(self);
        let remember = move |_, config: &mut Config| {
            configure(config);
            *program.config.lock().expect("no panic") = Some(config.clone());
        };
        let cluster =
            LocalCluster::start_sharded(count, LAYOUT, remember, self.new_state()).expect("a cluster");
        write_to_all(cluster.member(0), "word");
        cluster
    }

    fn config(&self) -> Config {
        self.config.lock().expect("no panic").clone().expect("a member has started")
    }

    fn take_feed(&self) -> Vec<(String, bool)> {
        mem::take(&mut self.feed.lock().expect("no panic"))
    }

    fn kept_directory(&self, prefix: &str) -> Option<PathBuf> {
        let opened = self.opened.lock().expect("no panic").clone();
        let data_directories = opened.iter().filter_map(|state| state.ancestors().nth(2));
        let mut entries = data_directories.filter_map(|data| fs::read_dir(data).ok()).flatten().flatten();
        Some(entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix))?.path())
    }
}

struct Published(List, Arc<Program>);

impl StateMachine for Published {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let word = String::from_utf8_lossy(write.data).into_owned();
        self.1.feed.lock().expect("no panic").push((word, write.is_salvaged));
        self.0.apply(write)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        while self.1.saves_without_end.load(SeqCst) {
            self.1.is_saving.store(true, SeqCst);
            to.write_all(&[b'\n'; 1024])?;
            std::thread::yield_now();
        }
        self.0.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        Ok(Self(self.0.restore(from)?, self.1))
    }
}

impl Sharded for Published {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        self.0.query(query)
    }
}

fn words_in(kept: &Path) -> Vec<String> {
    read_set_aside(kept, |_| Ok(List::default())).expect("a state").words
}

/// Returns false if the leader has not logged the write.
fn remove_a_leader_with_an_uncommitted_write() -> bool {
    let program = Arc::<Program>::default();
    let mut cluster = program.start_cluster(4);
    eventually(|| health(cluster.member(0)).moves_left == 0);
    let leader = cluster.leader_of(0);
    let url = cluster.member(leader).status().url;
    let other = (leader + 1) % 4;
    // This write wakes the shard, so that the leader logs the next one at once.
    retry(|| shard(cluster.member(leader), 0).submit("word"));
    cluster.partition(&[leader]);
    let write = shard(cluster.member(leader), 0).submit("never");
    eventually(|| shard(cluster.member(leader), 0).status().leader.is_none());
    // A stop would wait for the outcome of the write.
    cluster.crash(leader).expect("a crash");
    drop(write);
    cluster.heal();
    // A call that is forwarded to a leader which has stopped waits for its whole timeout.
    eventually(|| cluster.member(other).status().leader.is_some_and(|leader| leader != url));
    retry(|| cluster.member(other).remove(&url));
    // The new leader of the shard would overwrite the write in a replica that it still lists.
    let has_left = |at| {
        let status = shard(cluster.member(at), 0).status();
        status.voters.len() == 3 && !status.voters.contains(&url) && status.learners.is_empty()
    };
    eventually(|| (0..4).filter(|at| *at != leader).all(has_left));

    let ended = cluster.restart(leader).and_then(|()| cluster.member(leader).ended().wait());
    assert!(matches!(ended, Err(Failure::Removed)), "{ended:?}");
    let kept = program.kept_directory("set-aside-").expect("a replica is set aside");
    assert!(!kept.join("state.backup").exists(), "a removed member has copied its state");
    assert!(program.take_feed().iter().all(|(word, is_salvaged)| word == "word" && !is_salvaged));
    let words = words_in(&kept);
    if words.last().is_none_or(|word| word != "never") {
        return false;
    }

    let failure = Shards::open(&kept, program.config(), LAYOUT, program.new_state()).expect_err("no member");
    assert!(matches!(&failure, Failure::KeptReplica(Some(file)) if file.exists()), "{failure}");
    assert_eq!(program.take_feed().last(), Some(&("never".to_owned(), true)));
    assert_eq!(words_in(&kept), words);
    true
}

#[test]
#[ignore = "long"]
fn a_removed_member_copies_no_state_and_only_a_salvage_applies_its_uncommitted_write() {
    assert!((0..ATTEMPTS_MAX).any(|_| remove_a_leader_with_an_uncommitted_write()));
}

#[test]
#[ignore = "long"]
fn a_save_beside_the_member_can_be_cancelled_and_repeated_wherever_the_directory_is() {
    let program = Arc::<Program>::default();
    let cluster = program.start_cluster(3);
    eventually(|| program.feed.lock().expect("no panic").len() == 3);
    retry(|| shard(cluster.member(1), 0).rebuild(&cluster.member(0).status().url));
    let kept = wait_for("the old directory", || program.kept_directory("replaced-"));
    eventually(|| health(cluster.member(0)).unsaved.len() == 1);

    // Without a shared database, the state leaves with its directory.
    let moved = kept.with_file_name("moved");
    fs::rename(kept, &moved).expect("a move");
    eventually(|| health(cluster.member(0)).unsaved.is_empty());

    let salvager = Arc::<Program>::default();
    let mut of_other_cluster = program.config();
    of_other_cluster.name.push('2');
    let failure =
        Shards::open(&moved, of_other_cluster, LAYOUT, salvager.new_state()).expect_err("no member");
    assert!(matches!(failure, Failure::OtherCluster { .. }), "{failure}");

    salvager.saves_without_end.store(true, SeqCst);
    let starting = Shards::start(&moved, program.config(), LAYOUT, salvager.new_state());
    eventually(|| salvager.is_saving.load(SeqCst));
    starting.cancel().wait().expect("it ends");
    assert!(!moved.join("state.backup").exists());

    salvager.saves_without_end.store(false, SeqCst);
    for _ in 0..2 {
        let failure =
            Shards::open(&moved, program.config(), LAYOUT, salvager.new_state()).expect_err("no member");
        assert!(matches!(failure, Failure::KeptReplica(Some(_))), "{failure}");
    }
    assert_eq!(words_in(&moved), ["word"]);

    fs::write(moved.join("state.backup"), "cut").expect("a file");
    let failure =
        Shards::open(&moved, program.config(), LAYOUT, salvager.new_state()).expect_err("no member");
    assert!(failure.to_string().contains("cannot be saved"), "{failure}");
}
