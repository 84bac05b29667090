//! Members in this process, around a list of words.

use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

use raftring_member::slog::{self, Drain, Logger, Never, OwnedKVList, Record};
use raftring_member::{Config, Entry, Failure, Member, StateMachine};
use raftring_testkit::{PATIENCE, eventually, own_host};
use tempfile::TempDir;

#[derive(Clone, Default)]
pub(crate) struct Words(pub(crate) Vec<String>);

impl StateMachine for Words {
    /// How many there are.
    type Answer = usize;

    fn apply(&mut self, write: Entry<'_>) -> usize {
        assert_ne!(write.data, b"panic", "as it was told");
        self.0.push(String::from_utf8_lossy(write.data).into_owned());
        self.0.len()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|word| writeln!(to, "{word}"))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        from.lines().collect::<Result<_, _>>().map(Self)
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

/// The directories and URLs of one test. It has a loopback address of its own, so no port is ever in use.
pub(crate) struct Site {
    pub(crate) root: TempDir,
    pub(crate) host: String,
    /// How many initial members there are.
    first: usize,
}

impl Site {
    pub(crate) fn new(first: usize) -> Self {
        Self { root: TempDir::new().expect("a directory"), host: own_host().to_string(), first }
    }

    pub(crate) fn url(&self, at: usize) -> String {
        format!("http://{}:{}", self.host, 23_800 + at)
    }

    pub(crate) fn urls(&self, members: impl IntoIterator<Item = usize>) -> Vec<String> {
        members.into_iter().map(|at| self.url(at)).collect()
    }

    pub(crate) fn dir(&self, at: usize) -> PathBuf {
        self.root.path().join(at.to_string())
    }

    pub(crate) fn files(&self, at: usize) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.dir(at)).expect("a directory");
        let mut files: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
        files.sort();
        files
    }

    pub(crate) fn snapshots(&self, at: usize) -> Vec<PathBuf> {
        self.files(at).into_iter().filter(|path| path.extension().is_some_and(|end| end == "db")).collect()
    }

    pub(crate) fn config(&self, at: usize) -> Config {
        let mut config = Config::new("words", self.url(at), self.urls(0..self.first));
        (config.timeout, config.log_bytes) = (PATIENCE, 16 << 10);
        config
    }

    pub(crate) fn try_open(&self, at: usize, config: Config) -> Result<Member<Words>, Failure> {
        Member::open(self.dir(at), config, Words::default())
    }

    pub(crate) fn open(&self, at: usize) -> Member<Words> {
        self.try_open(at, self.config(at)).expect("a member")
    }

    pub(crate) fn lose(&self, at: usize, member: Member<Words>) {
        drop(member);
        std::fs::remove_dir_all(self.dir(at)).expect("its directory");
    }
}

/// The log lines of a member.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<Line>>>);

struct Line {
    text: String,
    /// The default logger would print it.
    is_warning: bool,
}

impl Log {
    pub(crate) fn of(config: &mut Config) -> Self {
        let log = Self::default();
        config.logger = Logger::root(log.clone(), slog::o!());
        log
    }

    pub(crate) fn has(&self, text: &str) -> bool {
        self.0.lock().expect("no panic").iter().any(|line| line.text.contains(text))
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let lines = self.0.lock().expect("no panic");
        lines.iter().filter(|line| line.is_warning).map(|line| line.text.clone()).collect()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, text: &str) {
        eventually(|| self.has(text));
    }
}

impl Drain for Log {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        let is_warning = record.level().is_at_least(slog::Level::Warning)
            && record.module().starts_with("raftring_member");
        self.0.lock().expect("no panic").push(Line { text: record.msg().to_string(), is_warning });
        Ok(())
    }
}

/// Waits until one of the members leads, and returns its position.
pub(crate) fn leader<S: StateMachine>(members: &[Member<S>]) -> usize {
    let leads =
        |member: &Member<S>| Some(member.status()).is_some_and(|status| status.leader == Some(status.url));
    let mut leader = None;
    eventually(|| members.iter().position(leads).inspect(|at| leader = Some(*at)).is_some());
    leader.expect("it was found")
}

pub(crate) fn metric<S: StateMachine>(member: &Member<S>, name: &str) -> Option<u64> {
    let (text, name) = (member.transport().metrics_text(), format!("raftring_member_{name}{{"));
    text.lines().find_map(|line| line.strip_prefix(&name)?.rsplit(' ').next()?.parse().ok())
}

pub(crate) fn together<T: Send, const N: usize>(start: impl Fn(usize) -> T + Sync) -> [T; N] {
    let start = &start;
    thread::scope(|scope| {
        std::array::from_fn(|at| scope.spawn(move || start(at)))
            .map(|thread| thread.join().expect("no panic"))
    })
}

pub(crate) fn words(member: &Member<Words>) -> Vec<String> {
    member.read(|words| words.0.clone()).wait().expect("a read")
}
