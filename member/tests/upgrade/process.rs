//! The process of one member, and the writes that the members have acknowledged.

use std::collections::HashSet;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::{array, thread};

use raftring_testkit::{PATIENCE, Process, own_host};

/// Members of 0.4.0 and later accept this token from `raftring-ctl`.
pub(crate) const TOKEN: &str = "0123456789abcdef";

/// Each cluster has its own loopback address, so no port is ever in use.
pub(crate) fn loopback_urls<const N: usize>() -> [String; N] {
    let host = own_host();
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

/// A member in another process.
pub(crate) struct Server {
    process: Process,
    replies: Receiver<String>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    acked: AtomicUsize,
    restored: AtomicUsize,
}

impl Server {
    pub(crate) fn spawn(mut command: Command, acked: &Acked) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let lines = process.take_lines();
        let (sender, replies) = channel();
        let server = Self { process, replies, counts: Arc::default() };
        let counts = Arc::clone(&server.counts);
        let acked = acked.clone();
        thread::spawn(move || {
            for line in lines {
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
        server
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
        self.process.tell(command).expect("it reads");
        let reply = self.replies.recv_timeout(PATIENCE);
        assert!(reply.is_ok(), "no reply to `{command}` from {}", self.process);
        reply.unwrap_or_default()
    }

    pub(crate) fn assert_runs(&mut self) {
        assert_eq!(self.process.exit_status(), None, "{} has exited", self.process);
    }

    pub(crate) fn stop(mut self) {
        self.process.close_input();
        assert!(self.process.wait().success(), "{} has failed", self.process);
    }

    pub(crate) fn kill(mut self) {
        self.assert_runs();
    }

    pub(crate) fn wait_for_removal(mut self) {
        assert_eq!(self.process.wait().code(), Some(1), "`main` returns a failure");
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
