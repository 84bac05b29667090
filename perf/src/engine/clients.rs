//! The clients, in the leader's process. Each has one request in flight, and is a thread or a task, as the engine is.

use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow};
use hdrhistogram::Histogram;
use tokio::runtime::Handle;

use super::WAIT_MAX;
use super::member::{Input, Post, Reply};

const NO_REPLY: &str = "a request got no reply: a message was lost";

/// Waits for a client, and returns the latencies of its requests that have ended within the measured time.
pub(super) type Client = Box<dyn FnOnce() -> Result<Histogram<u64>>>;

/// Times one request after another.
struct Stopwatch {
    measured: Range<Instant>,
    began: Instant,
    latencies: Histogram<u64>,
}

impl Stopwatch {
    fn new(measured: &Range<Instant>, latencies: Histogram<u64>) -> Self {
        Self { measured: measured.clone(), latencies, began: Instant::now() }
    }

    fn runs(&self) -> bool {
        self.began < self.measured.end
    }

    fn lap(&mut self) {
        let now = Instant::now();
        if self.measured.contains(&now) {
            self.latencies.saturating_record((now - self.began).as_nanos() as u64);
        }
        self.began = now;
    }
}

/// Starts one client for each histogram.
pub(super) fn start_threads(
    histograms: Vec<Histogram<u64>>,
    post: &Post,
    measured: &Range<Instant>,
) -> (Reply, Vec<Client>) {
    let start = |(client, latencies)| {
        let (reply, replies) = mpsc::channel();
        let post = Arc::clone(post);
        let mut watch = Stopwatch::new(measured, latencies);
        let thread = thread::spawn(move || {
            while watch.runs() {
                post(Input::Request { client })?;
                replies.recv_timeout(WAIT_MAX).context(NO_REPLY)?;
                watch.lap();
            }
            Ok(watch.latencies)
        });
        (reply, Box::new(|| thread.join().map_err(|_| anyhow!("a client has panicked"))?) as Client)
    };
    let (replies, clients): (Vec<_>, _) = histograms.into_iter().enumerate().map(start).unzip();
    (Box::new(move |client| replies[client].send(()).context("a client has given up")), clients)
}

/// Starts one client for each histogram.
pub(super) fn start_tasks(
    runtime: &Handle,
    histograms: Vec<Histogram<u64>>,
    post: &Post,
    measured: &Range<Instant>,
) -> (Reply, Vec<Client>) {
    let start = |(client, latencies)| {
        let (reply, mut replies) = tokio::sync::mpsc::unbounded_channel();
        let post = Arc::clone(post);
        let mut watch = Stopwatch::new(measured, latencies);
        let requests = async move {
            while watch.runs() {
                post(Input::Request { client })?;
                replies.recv().await.context(NO_REPLY)?;
                watch.lap();
            }
            Ok(watch.latencies)
        };
        // A timer for each request would cost more than its messages.
        let deadline = measured.end + WAIT_MAX;
        let task = runtime.spawn(async move { tokio::time::timeout_at(deadline.into(), requests).await });
        let runtime = runtime.clone();
        (reply, Box::new(move || runtime.block_on(task)?.context(NO_REPLY)?) as Client)
    };
    let (replies, clients): (Vec<_>, _) = histograms.into_iter().enumerate().map(start).unzip();
    (Box::new(move |client| replies[client].send(()).context("a client has given up")), clients)
}
