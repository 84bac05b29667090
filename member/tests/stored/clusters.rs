//! The clusters in the archives `0.4.0.tar.gz` to `0.9.0.tar.gz`, and in `0.3.0-removal.tar.gz`.
//!
//! The program of `member/tests/upgrade/` at commit e6379cb5 wrote them, built against each release, and so did the `raftring-ctl`
//! of that release. Each member wrote words without pause, and took a snapshot after about 16 of them. In the end all members were
//! killed. A cluster with shards has three. Its program has version 1, and none with 0.4.0.
//!
//! Each cluster is a directory. It has the data directories `0`, `1` and so on, their `urls.txt`, and `words.txt`, which is what the
//! release read just before the kill, with a line for each shard. The other `.txt` files were read before the step of their name.
//!
//! | cluster | releases | what has happened |
//! |---|---|---|
//! | `single` | all | Three members have no shards. They took `backup`. |
//! | `everywhere` | all | Three members have all shards. From 0.5.0 on they hold their version. They took `backup`. From 0.5.0 on, a copy of them ran on until shard 2 failed, and took `partial`, whose `.txt` has shard 2 as in `backup`. |
//! | `restored` | all | That `backup` was restored at member 0. No member has started. |
//! | `moving` | all | Three members with spread shards took `part-0` to `part-2`. Then a fourth joined, and hung in the restore of its first snapshot. |
//! | `restored-parts` | all | Each of those parts was restored at one member. No member has started. |
//! | `recovered` | all | Five members have spread shards. Shard 0 was recovered from an outdated replica. The other two replicas returned, and from 0.5.0 on were set aside. |
//! | `repaired` | from 0.5.0 | Three members with spread shards took `backup`. The replica of shard 1 at member 2 got the noise 7, and was rebuilt and kept. From 0.6.0 on its successor got the noise 8, and `check` marked it. 0.8.0 saved the kept state by itself. 0.9.0 saved a copy of it as `state.backup`. |
//! | `unfinished-recovery` | 0.4.0 | Shard 0 has no leader, after a recovery from a replica that had missed a move. Three of the six members are gone. |
//! | `pending-removal` | 0.3.0 | Three members have no shards. Member 2 was killed, and then the removal of member 1 stayed pending. |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use raftring_member::{Config, Layout, Member, Shards};
use raftring_testkit::{Claim, PATIENCE, own_host, take_turn};
use tempfile::TempDir;

use crate::words::{Header, Words, local_state, text_of};
use crate::{retry, settle, unpack};

pub(crate) const RELEASES: [&str; 6] = ["0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"];

pub(crate) const EVERYWHERE: Layout = Layout::everywhere(3).with_raft_threads(1);
pub(crate) const SPREAD: Layout = Layout::spread(3, 3).with_raft_threads(1);

/// The releases from this one on.
pub(crate) fn since(first: &str) -> impl Iterator<Item = &'static str> {
    RELEASES.into_iter().skip_while(move |release| *release != first)
}

/// The files of one cluster, and the URLs of its members.
pub(crate) struct Cluster {
    root: TempDir,
    release: &'static str,
    name: &'static str,
    pub(crate) urls: Vec<String>,
    /// The exclusive use of the URLs in the data directories. A cluster for a restore has none.
    turn: Option<Claim>,
}

impl Cluster {
    /// The members have the URLs that are in their data directories.
    pub(crate) fn unpack(release: &'static str, name: &'static str) -> Self {
        let mut cluster = Self::for_restore(release, name, 0);
        cluster.urls = cluster.lines("urls.txt");
        cluster.turn = Some(take_turn(&cluster.urls[0]));
        cluster
    }

    /// So many members have new URLs, and no data directories.
    pub(crate) fn for_restore(release: &'static str, name: &'static str, members: usize) -> Self {
        println!("the cluster `{name}` of {release}");
        let host = own_host();
        let urls = (0..members).map(|at| format!("http://{host}:238{at}")).collect();
        Self { root: unpack(release), release, name, urls, turn: None }
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.root.path().join(self.name).join(file)
    }

    pub(crate) fn open(&self, file: &str) -> File {
        File::open(self.path(file)).expect("a file")
    }

    pub(crate) fn lines(&self, file: &str) -> Vec<String> {
        fs::read_to_string(self.path(file)).expect("a file").lines().map(str::to_owned).collect()
    }

    pub(crate) fn directory(&self, at: usize) -> PathBuf {
        let is_restore = self.turn.is_none();
        self.path(&if is_restore { format!("new-{at}") } else { at.to_string() })
    }

    pub(crate) fn config(&self, at: usize) -> Config {
        let mut config = Config::new("upgrade", &self.urls[at], &self.urls);
        config.timeout = PATIENCE;
        config.election_timeout = Duration::from_millis(500);
        config.log_bytes = 64 << 10;
        config
    }

    /// The settings of a later version of the program with shards.
    pub(crate) fn shards_config(&self, at: usize) -> Config {
        let mut config = self.config(at);
        config.app_version = 2;
        config
    }

    /// The empty state of a shard.
    pub(crate) fn new_shard(&self) -> Words {
        Words { list: Vec::new(), header: (self.release != "0.4.0").then(Header::default) }
    }

    pub(crate) fn start_members(&self, members: impl IntoIterator<Item = usize>) -> Vec<Member<Words>> {
        let start = |at| Member::start(self.directory(at), self.config(at), Words::default());
        let starts = Vec::from_iter(members.into_iter().map(start));
        starts.into_iter().map(|start| start.wait().expect("a member")).collect()
    }

    pub(crate) fn start_shards(
        &self,
        layout: Layout,
        members: impl IntoIterator<Item = usize>,
    ) -> Vec<Shards<Words>> {
        let start = |at| {
            let state = self.new_shard();
            Shards::start(self.directory(at), self.shards_config(at), layout, move |_, _| Ok(state.clone()))
        };
        let starts = Vec::from_iter(members.into_iter().map(start));
        starts.into_iter().map(|start| start.wait().expect("a member")).collect()
    }

    /// Starts all members without shards, and checks them as [`Self::check_running`] does.
    #[track_caller]
    pub(crate) fn check_members(&self, words: &str) {
        self.check_running(&self.start_members(0..self.urls.len()), words);
    }

    /// Checks that each of these members has the words in this file, and takes a write.
    #[track_caller]
    pub(crate) fn check_running(&self, members: &[Member<Words>], words: &str) {
        for member in members {
            assert_continues(&retry(|| member.read(Words::text)), &self.lines(words)[0]);
            assert_eq!(member.status().voters, self.urls);
        }
        retry(|| members[0].write("new"));
    }

    /// Starts all members, and checks that each replica has the words in this file, and that each shard takes a write.
    #[track_caller]
    pub(crate) fn check_shards(&self, layout: Layout, words: &str) -> Vec<Shards<Words>> {
        let members = self.start_shards(layout, 0..self.urls.len());
        settle(&members);
        let words = self.lines(words);
        for member in &members {
            assert_eq!(member.status().voters, self.urls);
            assert_eq!(member.all().len(), words.len());
            for (shard, words) in member.all().zip(&words) {
                let text = local_state(&shard).map_or_else(|| text_of(&shard), |state| state.text());
                assert_continues(&text, words);
            }
        }
        for shard in members[0].all() {
            retry(|| shard.write("new"));
        }
        members
    }
}

/// Checks that a state begins with exactly the words that a release has read. More writes were in flight then, and may follow once.
#[track_caller]
pub(crate) fn assert_continues(state: &str, read: &str) {
    let found = Vec::from_iter(state.split(' '));
    assert!(!read.is_empty());
    assert!(
        found.starts_with(&Vec::from_iter(read.split(' '))),
        "the state\n{state}\ndoes not begin with\n{read}"
    );
    assert_eq!(BTreeSet::from_iter(&found).len(), found.len(), "a write is applied twice: {state}");
}
