//! The process of one member, and the writes that the members have acknowledged.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{self, Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{array, thread};

/// Only a failing test waits so long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Members of 0.4.0 and later accept this token from `raftring-ctl`.
pub(crate) const TOKEN: &str = "0123456789abcdef";

/// Each cluster has its own loopback address, so no port is ever in use.
pub(crate) fn loopback_urls<const N: usize>() -> [String; N] {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [low, high, ..] = process::id().to_le_bytes();
    let host = format!("127.{}.{low}.{}", high | 128, NEXT.fetch_add(1, Ordering::Relaxed));
    array::from_fn(|at| format!("http://{host}:{}", 23_900 + at))
}

/// The writes that any process of a cluster has acknowledged.
#[derive(Clone, Default)]
pub(crate) struct Acked(Arc<Mutex<Vec<String>>>);

impl Acked {
    pub(crate) fn of(words: Vec<String>) -> Self {
        Self(Arc::new(Mutex::new(words)))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().expect("no panic").len()
    }

    /// The writes after the first `count`.
    pub(crate) fn since(&self, count: usize) -> Vec<String> {
        self.0.lock().expect("no panic")[count..].to_vec()
    }
}

/// It gets SIGKILL when it is dropped.
pub(crate) struct Process {
    child: Child,
    /// The command line, for messages.
    name: String,
    replies: Receiver<String>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    acked: AtomicUsize,
    restored: AtomicUsize,
}

impl Process {
    pub(crate) fn spawn(mut command: Command, acked: &Acked) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let (sender, replies) = channel();
        let process = Self { child, name: format!("{command:?}"), replies, counts: Arc::default() };
        let counts = Arc::clone(&process.counts);
        let acked = acked.clone();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                match line.split_once(' ') {
                    Some(("acked", word)) => {
                        acked.0.lock().expect("no panic").push(word.to_owned());
                        counts.acked.fetch_add(1, Ordering::SeqCst);
                    }
                    Some(("restored", count)) => {
                        counts.restored.store(count.parse().expect("a number"), Ordering::SeqCst)
                    }
                    Some(("reply", reply)) => drop(sender.send(reply.to_owned())),
                    _ => panic!("unexpected output: {line}"),
                }
            }
        });
        process
    }

    /// The number of writes that it has acknowledged.
    pub(crate) fn acked(&self) -> usize {
        self.counts.acked.load(Ordering::SeqCst)
    }

    /// The number of words in the last snapshot that it has restored.
    pub(crate) fn restored(&self) -> usize {
        self.counts.restored.load(Ordering::SeqCst)
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, command: &str) -> String {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{command}").expect("it reads");
        let reply = self.replies.recv_timeout(PATIENCE);
        assert!(reply.is_ok(), "no reply to `{command}` from {}", self.name);
        reply.unwrap_or_default()
    }

    pub(crate) fn assert_runs(&mut self) {
        assert_eq!(self.child.try_wait().expect("a status"), None, "{} has exited", self.name);
    }

    pub(crate) fn stop(mut self) {
        drop(self.child.stdin.take());
        assert!(self.wait("it exits").success(), "{} has failed", self.name);
    }

    pub(crate) fn kill(mut self) {
        self.assert_runs();
    }

    pub(crate) fn wait_for_removal(mut self) {
        assert_eq!(self.wait("it learns of its removal").code(), Some(1), "`main` returns a failure");
    }

    fn wait(&mut self, what: &str) -> ExitStatus {
        wait_until(what, || self.child.try_wait().expect("a status").is_some());
        self.child.wait().expect("a status")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Checks that the state of member `at` continues an `earlier` one of any member, and has each of the `acked` writes exactly once.
#[track_caller]
pub(crate) fn check_state(at: usize, state: &str, earlier: &str, acked: &[String]) {
    let history = Vec::from_iter(state.split_whitespace());
    let continues = history.starts_with(&Vec::from_iter(earlier.split_whitespace()));
    assert!(continues, "member {at} has another history:\n{state}\n{earlier}");
    let mut words = HashSet::new();
    for word in history {
        assert!(words.insert(word), "member {at} has applied {word} twice");
    }
    let lost: Vec<_> = acked.iter().filter(|word| !words.contains(word.as_str())).collect();
    assert!(lost.is_empty(), "member {at} has lost {lost:?}");
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}
