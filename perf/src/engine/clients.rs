//! The clients, in the leader's process. Each has one request in flight, and is a thread or a task, as the engine is.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow};
use hdrhistogram::Histogram;
use tokio::runtime::Handle;

use super::WAIT_MAX;
use super::member::{Input, Post, Reply};

const NO_REPLY: &str = "a request got no reply: a message was lost";

/// A client records so many latencies at once. With a histogram for each client, a request would cost more in cache misses than
/// in messages.
const UNRECORDED_MAX: usize = 32;

/// Waits for a client.
pub(super) type Client = Box<dyn FnOnce() -> Result<()>>;

/// The latencies of the requests that have ended within the measured time.
pub(super) struct Latencies {
    pub(super) measured: Range<Instant>,
    pub(super) histogram: Mutex<Histogram<u64>>,
}

/// Times one request after another.
struct Stopwatch {
    latencies: Arc<Latencies>,
    began: Instant,
    unrecorded: Vec<u64>,
}

impl Stopwatch {
    fn new(latencies: &Arc<Latencies>) -> Self {
        let unrecorded = Vec::with_capacity(UNRECORDED_MAX);
        Self { latencies: Arc::clone(latencies), began: Instant::now(), unrecorded }
    }

    fn runs(&self) -> bool {
        self.began < self.latencies.measured.end
    }

    fn lap(&mut self) {
        let now = Instant::now();
        if self.latencies.measured.contains(&now) {
            self.unrecorded.push((now - self.began).as_nanos() as u64);
        }
        self.began = now;
        if self.unrecorded.len() == UNRECORDED_MAX || !self.runs() {
            let mut histogram = self.latencies.histogram.lock().unwrap_or_else(PoisonError::into_inner);
            self.unrecorded.drain(..).for_each(|latency| histogram.saturating_record(latency));
        }
    }
}

pub(super) fn start_threads(count: usize, post: &Post, latencies: &Arc<Latencies>) -> (Reply, Vec<Client>) {
    let start = |client| {
        let (reply, replies) = mpsc::channel();
        let post = Arc::clone(post);
        let mut watch = Stopwatch::new(latencies);
        let thread = thread::spawn(move || {
            while watch.runs() {
                post(Input::Request { client })?;
                replies.recv_timeout(WAIT_MAX).context(NO_REPLY)?;
                watch.lap();
            }
            Ok(())
        });
        (reply, Box::new(|| thread.join().map_err(|_| anyhow!("a client has panicked"))?) as Client)
    };
    let (replies, clients): (Vec<_>, _) = (0..count).map(start).unzip();
    (Box::new(move |client| replies[client].send(()).context("a client has given up")), clients)
}

pub(super) fn start_tasks(
    runtime: &Handle,
    count: usize,
    post: &Post,
    latencies: &Arc<Latencies>,
) -> (Reply, Vec<Client>) {
    let start = |client| {
        let (reply, mut replies) = tokio::sync::mpsc::unbounded_channel();
        let post = Arc::clone(post);
        let mut watch = Stopwatch::new(latencies);
        let requests = async move {
            while watch.runs() {
                post(Input::Request { client })?;
                replies.recv().await.context(NO_REPLY)?;
                watch.lap();
            }
            Ok(())
        };
        // A timer for each request would cost more than its messages.
        let deadline = latencies.measured.end + WAIT_MAX;
        let task = runtime.spawn(async move { tokio::time::timeout_at(deadline.into(), requests).await });
        let runtime = runtime.clone();
        (reply, Box::new(move || runtime.block_on(task)?.context(NO_REPLY)?) as Client)
    };
    let (replies, clients): (Vec<_>, _) = (0..count).map(start).unzip();
    (Box::new(move |client| replies[client].send(()).context("a client has given up")), clients)
}
