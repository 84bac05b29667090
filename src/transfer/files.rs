//! Snapshot file I/O on helper threads: read-ahead from a source, and write-behind to a sink.

use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;

use crate::buf::Pool;
use crate::proto::snapshot::{Checksum, Hasher};
use crate::runtime::cancel_scope::CancelScope;
use crate::runtime::core::Core;
use crate::runtime::helpers::Helpers;
use crate::runtime::oneshot::{self, Receiver};
use crate::snapshot::{SinkError, SnapshotSink, SnapshotSource};

/// An object that only helper threads use and drop, because either may block: a drop may delete a file of gigabytes.
pub(crate) struct Held<T: Send + 'static> {
    helpers: Arc<Helpers>,
    /// `None` only while this is being dropped.
    object: Option<Arc<Mutex<T>>>,
}

pub(crate) type HeldSource = Held<Box<dyn SnapshotSource>>;

/// `None` before the sink is opened, and after it has failed or committed.
pub(crate) type HeldSink = Held<Option<Box<dyn SnapshotSink>>>;

impl<T: Send + 'static> Held<T> {
    pub(crate) fn new(helpers: Arc<Helpers>, object: T) -> Self {
        Self { helpers, object: Some(Arc::new(Mutex::new(object))) }
    }

    /// Begins to run `f` on a helper thread. The receiver gets nothing if `f` panics, now or in an earlier call, or if no
    /// thread can be started.
    pub(super) fn call<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Receiver<R> {
        let (sender, result) = oneshot::channel();
        let object = self.object.clone();
        let _ = self.helpers.run(move || {
            if let Some(Ok(mut object)) = object.as_deref().map(Mutex::lock) {
                sender.send(f(&mut object));
            }
        });
        result
    }

    /// Drops the object, and waits until a helper thread has done that.
    pub(super) async fn release(mut self) {
        let (sender, dropped) = oneshot::channel::<()>();
        let object = self.object.take();
        let _ = self.helpers.run(move || drop((object, sender)));
        dropped.receive().await;
    }
}

impl<T: Send + 'static> Drop for Held<T> {
    fn drop(&mut self) {
        if let Some(object) = self.object.take() {
            let _ = self.helpers.run(move || drop(object));
        }
    }
}

/// The size of one read. The next block is read while this one is written to the socket: 1 MiB in total.
const READ_BYTES: usize = 512 << 10;

pub(crate) struct ReadAhead<'a> {
    source: &'a HeldSource,
    pool: Pool,
    offset: u64,
    /// The checksum of the blocks that were returned.
    checksum: Checksum,
    next: Receiver<io::Result<(Bytes, Hasher)>>,
}

impl<'a> ReadAhead<'a> {
    pub(crate) fn start(source: &'a HeldSource, pool: &Pool, offset: u64) -> Self {
        let hasher = Hasher::default();
        let checksum = hasher.checksum();
        Self { source, pool: pool.clone(), offset, checksum, next: read_block(source, pool, offset, hasher) }
    }

    /// Returns the next block, or `None` at the end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let panicked = || Err(io::Error::other("the source panicked, or no helper thread could be started"));
        let (block, hasher) = self.next.receive().await.unwrap_or_else(panicked)?;
        if block.is_empty() {
            return Ok(None);
        }
        self.offset += block.len() as u64;
        self.checksum = hasher.checksum();
        self.next = read_block(self.source, &self.pool, self.offset, hasher);
        Ok(Some(block))
    }

    /// Where the next block begins.
    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) const fn checksum(&self) -> Checksum {
        self.checksum
    }
}

/// Begins to read and hash one block, full unless the source ends.
fn read_block(
    source: &HeldSource,
    pool: &Pool,
    offset: u64,
    mut hasher: Hasher,
) -> Receiver<io::Result<(Bytes, Hasher)>> {
    let pool = pool.clone();
    source.call(move |source| {
        let (mut block, mut filled) = (pool.take_large(READ_BYTES, READ_BYTES..=READ_BYTES), 0);
        while filled < block.len() {
            match source.read_at(offset + filled as u64, &mut block[filled..]) {
                Ok(0) => break,
                Ok(count) if count > block.len() - filled => {
                    return Err(io::Error::other("the source returned more bytes than fit into the buffer"));
                }
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        hasher.update(&block[..filled]);
        Ok((block.seal().slice(..filled), hasher))
    })
}

/// While this many bytes wait or are being written, the socket is not read. The last piece may exceed the limit. The
/// memory can be four times as much, because a piece of 64 KiB keeps its whole block of 256 KiB.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

pub(crate) struct WriteBehind {
    sink: HeldSink,
    /// The result of the last call of the sink.
    called: Receiver<Result<(), SinkError>>,
    queue: Vec<Bytes>,
    queued_bytes: usize,
    /// The bytes that the last call writes.
    called_bytes: usize,
}

impl WriteBehind {
    pub(crate) async fn open(
        helpers: Arc<Helpers>,
        make: impl FnOnce() -> Result<Box<dyn SnapshotSink>, SinkError> + Send + 'static,
    ) -> Result<Self, SinkError> {
        let sink = Held::new(helpers, None);
        result(&sink.call(|sink| make().map(|made| *sink = Some(made)))).await?;
        Ok(Self::resume(sink))
    }

    /// Continues with a sink that [`WriteBehind::park`] has returned.
    pub(crate) fn resume(sink: HeldSink) -> Self {
        let (idle, called) = oneshot::channel();
        idle.send(Ok(()));
        Self { sink, called, queue: Vec::new(), queued_bytes: 0, called_bytes: 0 }
    }

    /// Queues a piece. Returns true if it had to wait for the sink.
    pub(crate) async fn put(&mut self, piece: Bytes) -> Result<bool, SinkError> {
        self.queued_bytes += piece.len();
        self.queue.push(piece);
        let is_idle = self.called.is_done();
        let is_full = self.queued_bytes + self.called_bytes >= UNWRITTEN_BYTES_MAX;
        if is_idle || is_full {
            self.write().await?;
        }
        Ok(is_full && !is_idle)
    }

    /// Starts writing the queued pieces, as soon as the earlier pieces are written.
    async fn write(&mut self) -> Result<(), SinkError> {
        result(&self.called).await?;
        let pieces = std::mem::take(&mut self.queue);
        self.called_bytes = std::mem::take(&mut self.queued_bytes);
        self.called = self.sink.call(move |sink| {
            if let Some(mut writing) = sink.take() {
                // At an error the sink is dropped, which removes its file before the error is reported.
                pieces.into_iter().try_for_each(|piece| writing.write(&piece))?;
                *sink = Some(writing);
            }
            Ok(())
        });
        Ok(())
    }

    /// Waits until all pieces are written, and returns the sink for a later transfer.
    pub(crate) async fn park(mut self) -> Result<HeldSink, SinkError> {
        self.write().await?;
        result(&self.called).await?;
        Ok(self.sink)
    }

    pub(crate) async fn commit(self) -> Result<(), SinkError> {
        let sink = self.park().await?;
        result(&sink.call(|sink| sink.take().map_or(Ok(()), |sink| sink.commit()))).await
    }
}

async fn result(call: &Receiver<Result<(), SinkError>>) -> Result<(), SinkError> {
    let panicked = "the sink panicked, or no helper thread could be started";
    call.receive().await.unwrap_or_else(|| Err(SinkError::Failed(panicked.to_owned())))
}

/// Aborts the waits of a transfer when it is over or makes no progress. The futures are dropped then, so they
/// must not contain io_uring operations.
pub(crate) struct StallTimeout<'a> {
    pub(crate) core: &'a Rc<Core>,
    pub(crate) waits: &'a CancelScope,
    pub(crate) over: &'a dyn Fn() -> bool,
    pub(crate) stall_timeout: Duration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ended {
    Over,
    Stalled,
}

impl StallTimeout<'_> {
    /// Awaits `progress`, at most for the stall timeout.
    pub(crate) async fn limit<T>(&self, progress: impl Future<Output = T>) -> Result<T, Ended> {
        let progress = self.core.within(self.stall_timeout, progress);
        self.unless_over(progress).await?.ok_or(Ended::Stalled)
    }

    /// Awaits `future`, however long that takes.
    pub(crate) async fn unless_over<T>(&self, future: impl Future<Output = T>) -> Result<T, Ended> {
        self.waits.unless(|| (self.over)(), future).await.ok_or(Ended::Over)
    }
}
