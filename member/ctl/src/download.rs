//! Downloads the snapshots of a backup from the members, one at a time, into a file or a stream.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use raftring_member::ctl::add_cluster_id;

use crate::client::RETRY_PAUSE;
use crate::exit::{Exit, Problem};
use crate::operation::{Operation, Outcome, RETRY_TIME, Setback};
use crate::shard_calls::lock;

/// The size of a chunk. After a failure it is divided by 8, down to the minimum, so that a slow link gets one through in time.
const CHUNK_BYTES_MAX: usize = 4 << 20;
pub(crate) const CHUNK_BYTES_MIN: usize = 64 << 10;

/// The pause between two requests for a download that waits. A member closes an operation after a minute without one.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) enum Sink<'a> {
    /// After a setback, the next download overwrites what the last one has written.
    File(&'a File),
    /// Standard output, and a pipe to the thread that verifies the backup. Nothing can be taken back.
    Stream(io::PipeWriter),
}

/// The sink, to which one download at a time appends.
pub(crate) struct Target<'a> {
    sink: Sink<'a>,
    /// The name for messages.
    name: String,
    state: Mutex<State>,
    is_free: Condvar,
}

#[derive(Clone)]
enum State {
    /// The last whole download ends at this offset.
    Free(u64),
    Downloading,
    /// The stream has a part of a snapshot, and nothing may follow that.
    Broken(Problem),
}

impl<'a> Target<'a> {
    pub(crate) const fn new(sink: Sink<'a>, name: String) -> Self {
        Self { sink, name, state: Mutex::new(State::Free(0)), is_free: Condvar::new() }
    }

    /// Waits until no other download runs, and then appends the snapshot of this operation. Returns the bytes that it takes.
    pub(crate) fn append(&self, operation: &Operation, size: u64, bar: &ProgressBar) -> Result<u64, Setback> {
        let start = self.wait_for_turn(operation)?;
        let mut written = 0;
        let mut result = self.download(operation, start, size, &mut written, bar);
        *lock(&self.state) = match &mut result {
            Ok(()) => State::Free(start + written),
            Err(setback) if written > 0 && matches!(self.sink, Sink::Stream(_)) => {
                *setback = Setback::last(Exit::Failed.because(&setback.problem.message));
                State::Broken(setback.problem.clone())
            }
            Err(_) => State::Free(start),
        };
        self.is_free.notify_all();
        result.map(|()| written)
    }

    /// Returns the offset at which the caller's download begins.
    fn wait_for_turn(&self, operation: &Operation) -> Result<u64, Setback> {
        loop {
            let is_taken = |state: &mut State| matches!(state, State::Downloading);
            let waited = self.is_free.wait_timeout_while(lock(&self.state), KEEP_OPEN_INTERVAL, is_taken);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            match state.clone() {
                State::Free(end) => {
                    *state = State::Downloading;
                    return Ok(end);
                }
                State::Broken(problem) => return Err(Setback::last(problem)),
                State::Downloading => {
                    drop(state);
                    operation.keep_open();
                }
            }
        }
    }

    /// `written` counts the bytes that are passed to the sink.
    fn download(
        &self,
        operation: &Operation,
        start: u64,
        size: u64,
        written: &mut u64,
        bar: &ProgressBar,
    ) -> Result<(), Setback> {
        let failed = |error| Setback::last(Exit::Failed.because(error).at(&self.name));
        if let Sink::File(file) = self.sink {
            file.set_len(start).map_err(failed)?;
        }
        let mut length = CHUNK_BYTES_MAX;
        let mut heard = Instant::now();
        let mut offset = 0;
        while offset < size {
            let problem = match operation.fetch(offset, length) {
                Ok(reply) if reply.status == 200 && !reply.body.is_empty() => {
                    // A member of 0.9.0 without shards leaves the id out, and the next backup could not tell whether it continues this one.
                    let cluster = operation.cluster_id().filter(|_| offset == 0);
                    let with_id = cluster.and_then(|cluster| add_cluster_id(&reply.body, cluster));
                    let chunk = with_id.as_deref().unwrap_or(&reply.body);
                    let place = start + *written;
                    offset += reply.body.len() as u64;
                    *written += chunk.len() as u64;
                    self.write(operation, chunk, place).map_err(failed)?;
                    heard = Instant::now();
                    bar.set_position(offset);
                    continue;
                }
                Ok(reply) if matches!(reply.status, 429 | 500..) => {
                    Exit::Unreachable.because(Outcome::of(&reply).message)
                }
                Ok(reply) => return Err(Setback::local(Exit::Refused.because(Outcome::of(&reply).message))),
                Err(none) => none.problem,
            };
            if heard.elapsed() >= RETRY_TIME && length == CHUNK_BYTES_MIN {
                return Err(Setback::local(problem.at(format!("the download has stopped at byte {offset}"))));
            }
            length = CHUNK_BYTES_MIN.max(length / 8);
            thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }

    fn write(&self, operation: &Operation, chunk: &[u8], place: u64) -> io::Result<()> {
        let mut verifier = match &self.sink {
            Sink::File(file) => return file.write_all_at(chunk, place),
            Sink::Stream(verifier) => verifier,
        };
        keeping_open(operation, || {
            // A verifier that has ended reports its own cause.
            let _ = verifier.write_all(chunk);
            let mut output = io::stdout().lock();
            output.write_all(chunk)?;
            output.flush()
        })
    }
}

/// Keeps the operation open while `work` runs, which may wait for a slow reader.
fn keeping_open<T>(operation: &Operation, work: impl FnOnce() -> T) -> T {
    let (is_working, ended) = channel::<()>();
    thread::scope(|scope| {
        // Without this thread, the member closes the operation only if the reader is very slow.
        let _ = thread::Builder::new().spawn_scoped(scope, move || {
            while ended.recv_timeout(KEEP_OPEN_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                operation.keep_open();
            }
        });
        let _is_working = is_working;
        work()
    })
}
