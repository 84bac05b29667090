//! A source whose bytes are written while they are sent.

use std::io::{self, BufWriter, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::{fmt, mem};

use bytes::Bytes;

use super::SnapshotSource;

/// The largest chunk. Small writes are collected, because each chunk may wake a thread.
const CHUNK_BYTES_MAX: usize = 128 << 10;

/// The producer blocks while this many chunks wait for the transfer.
const WAITING_CHUNKS_MAX: usize = 2;

type Producer = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Sends what a closure writes, so a state can be serialized while it is sent. The transfer never resumes.
///
/// Only the closure's `Ok` ends the file. After an error or a panic the transfer fails, and the receiver delivers nothing.
///
/// ```
/// use raftring::snapshots::ChunkSource;
///
/// let rows = vec!["first", "second"];
/// let source = ChunkSource::new(move |file| rows.iter().try_for_each(|row| writeln!(file, "{row}")));
/// ```
pub struct ChunkSource {
    state: State,
    /// What the last read has left of a chunk.
    rest: Bytes,
}

enum State {
    Unstarted(Producer),
    Running { chunks: Receiver<Bytes>, producer: JoinHandle<io::Result<()>> },
    Complete,
    Failed,
}

impl ChunkSource {
    /// A source of the bytes that `produce` writes. The writer is buffered.
    ///
    /// `produce` runs on a dedicated thread once the transfer begins, and may block. Its writes wait for the network, and fail
    /// after the transfer has failed. If it takes its data from another thread, it must join that thread and return its error.
    pub fn new(produce: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Self {
        Self { state: State::Unstarted(Box::new(produce)), rest: Bytes::new() }
    }

    /// Returns the next chunk, or `None` if the producer has returned `Ok`.
    fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            // Each error leaves this state, so no later read looks like the end of the file.
            self.state = match mem::replace(&mut self.state, State::Failed) {
                State::Unstarted(produce) => start(produce)?,
                State::Running { chunks, producer } => {
                    if let Ok(chunk) = chunks.recv() {
                        self.state = State::Running { chunks, producer };
                        return Ok(Some(chunk));
                    }
                    let produced =
                        producer.join().map_err(|_| io::Error::other("the producer has panicked"))?;
                    // The reader would repeat a call whose error has the kind `Interrupted`, and lose its text.
                    produced.map_err(io::Error::other)?;
                    State::Complete
                }
                State::Complete => {
                    self.state = State::Complete;
                    return Ok(None);
                }
                State::Failed => return Err(io::Error::other("the producer has failed")),
            };
        }
    }
}

fn start(produce: Producer) -> io::Result<State> {
    let (sender, chunks) = sync_channel(WAITING_CHUNKS_MAX);
    let run = move || {
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES_MAX, ChunkWriter(sender));
        produce(&mut writer)?;
        writer.flush()
    };
    let producer = thread::Builder::new().name("raftring-chunks".to_owned()).spawn(run)?;
    Ok(State::Running { chunks, producer })
}

impl SnapshotSource for ChunkSource {
    fn size(&self) -> u64 {
        0
    }

    fn knows_size(&self) -> bool {
        false
    }

    fn read_at(&mut self, _offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.next_chunk()? else { return Ok(0) };
            self.rest = chunk;
        }
        let part = self.rest.split_to(self.rest.len().min(buffer.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

impl fmt::Debug for ChunkSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkSource").finish_non_exhaustive()
    }
}

struct ChunkWriter(SyncSender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        match self.0.send(Bytes::copy_from_slice(chunk)) {
            Ok(()) => Ok(chunk.len()),
            Err(_) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the transfer has failed")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn no_read_after_a_failure_looks_like_the_end() {
        let mut source = ChunkSource::new(|_| Err(io::ErrorKind::Interrupted.into()));
        for _ in 0..3 {
            assert_eq!(
                source.read_at(0, &mut [0; 8]).map_err(|error| error.kind()),
                Err(io::ErrorKind::Other)
            );
        }
    }

    #[test]
    fn the_producer_stays_a_few_chunks_ahead_and_stops_with_its_source() {
        let (report, reported) = channel();
        let mut source = ChunkSource::new(move |file| {
            let chunk = vec![7; CHUNK_BYTES_MAX];
            let written = (0..100).take_while(|_| file.write_all(&chunk).is_ok()).count();
            report.send(written).map_err(io::Error::other)
        });
        assert_eq!(source.read_at(0, &mut [0; 8]).expect("the first bytes"), 8);
        drop(source);
        assert!(reported.recv().expect("the producer returns") <= 1 + WAITING_CHUNKS_MAX);
    }
}
