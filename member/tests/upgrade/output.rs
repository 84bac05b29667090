//! What the servers print: the writes that they have acknowledged, the snapshots that they restore, and replies.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread;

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

/// The output of one process.
pub(crate) struct Output {
    /// Each start has another prefix for its writes.
    pub(crate) prefix: usize,
    pub(crate) replies: Receiver<String>,
    /// The number of words in the last snapshot that the process has begun to restore.
    pub(crate) restored: Arc<AtomicUsize>,
}

impl Output {
    pub(crate) fn read(lines: Receiver<String>, prefix: usize, acked: Acked) -> Self {
        let (sender, replies) = channel();
        let output = Self { prefix, replies, restored: Arc::default() };
        let restored = Arc::clone(&output.restored);
        thread::spawn(move || {
            for line in lines {
                match line.split_once(' ') {
                    Some(("acked", word)) => acked.0.lock().expect("no panic").push(word.to_owned()),
                    Some(("restored", count)) => {
                        restored.store(count.parse().expect("a number"), Ordering::SeqCst)
                    }
                    Some(("reply", reply)) => drop(sender.send(reply.to_owned())),
                    _ => panic!("unexpected output: {line}"),
                }
            }
        });
        output
    }
}
