//! Connections on tokio with all the tuning that we know, beside [`Codec::FixedWidth`].
//!
//! - Below saturation the leader reads acks and proposals after every fifth write, and a follower writes its ack in the task that
//!   has read the append. That order lowers the latency and costs rate, so a saturating load does without it.
//! - Below saturation an idle thread also polls its sockets, for as long as raftring's may.
//! - With many connections, a thread reads all of them into one buffer, and a saturated leader writes before its messages leave the
//!   cache. With few connections that costs rate.
//! - The leader locks each outbox once for a batch. With [`Share::writes_at_once`] it also writes without waking a task.
//!
//! With TLS only the codec and the locking remain, and the connections are those of [`on_tokio`].

mod shared_buffer;

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::{Mutex, Notify};
use tokio::task::yield_now;

use self::shared_buffer::SharedBuffer;
use crate::codec::Codec;
use crate::on_tokio::{self, EVENT_INTERVAL, read_then, run_load, write_after};
use crate::{End, Share, Tcp};

/// The program `tcp-tuned`.
pub const PLAYER: Tcp = Tcp {
    name: "tcp-tuned",
    has_tls: cfg!(feature = "rustls"),
    can_spin: true,
    broadcasts: false,
    codec: Codec::FixedWidth,
    serve,
};

const WRITES_PER_POLL: u64 = 5;

/// A thread has many connections from this number on.
const MANY_CONNECTIONS: usize = 24;

/// A saturated leader writes once this many bytes wait, while they are still in the cache.
const EARLY_WRITE_BYTES: usize = 48 << 10;

/// Keeps a runtime from sleeping for a while after each read.
#[derive(Default)]
struct Poller {
    has_read: AtomicBool,
    woken: Notify,
}

impl Poller {
    fn note_read(&self) {
        if !self.has_read.load(Relaxed) {
            self.has_read.store(true, Relaxed);
            self.woken.notify_one();
        }
    }

    async fn run(self: Arc<Self>, time: Duration) {
        loop {
            self.woken.notified().await;
            let mut until = Instant::now() + time;
            while Instant::now() < until {
                if self.has_read.swap(false, Relaxed) {
                    until = Instant::now() + time;
                }
                // The runtime polls its sockets before it resumes this task.
                yield_now().await;
            }
            self.has_read.store(false, Relaxed);
        }
    }
}

/// Serves what is on this core until every connection is closed.
///
/// # Errors
/// If a connection fails, or receives what is no message.
pub fn serve(share: Share) -> Result<()> {
    if share.tls.is_some() {
        return on_tokio::serve(share);
    }
    Builder::new_current_thread().event_interval(EVENT_INTERVAL).enable_io().build()?.block_on(async {
        let poller = Arc::<Poller>::default();
        if let Some(time) = share.poll_time.filter(|_| !share.is_saturated) {
            tokio::spawn(Arc::clone(&poller).run(time));
        }
        let writes = (!share.is_saturated).then(Arc::default);
        let buffer = (share.ends.len() >= MANY_CONNECTIONS).then(Arc::default);
        for end in &share.ends {
            end.socket.set_nonblocking(true)?;
            if share.writes_at_once && end.is_leaders {
                end.outbox.write_early(end.socket.try_clone()?, 0);
            } else if share.is_saturated && buffer.is_some() {
                end.outbox.write_early(end.socket.try_clone()?, EARLY_WRITE_BYTES);
            } else if share.broadcasts && end.is_leaders {
                // The outbox needs the socket for its vectored writes.
                end.outbox.write_early(end.socket.try_clone()?, usize::MAX);
            }
        }
        let exchange = |end| tokio::spawn(exchange(end, Arc::clone(&poller), writes.clone(), buffer.clone()));
        let connections = Vec::from_iter(share.ends.into_iter().map(exchange));
        if let Some((load, leader)) = share.load {
            run_load(load, &leader).await;
        }
        for connection in connections {
            connection.await??;
        }
        Ok(())
    })
}

/// `writes` counts the writes of this core, if they take turns. `buffer` exists if it has many connections.
async fn exchange(
    end: End,
    poller: Arc<Poller>,
    writes: Option<Arc<Mutex<u64>>>,
    buffer: Option<Arc<SharedBuffer>>,
) -> Result<()> {
    let (reader, writer) = TcpStream::from_std(end.socket)?.into_split();
    let mut reading = pin!(async {
        let after_read = || poller.note_read();
        match buffer {
            Some(buffer) => buffer.read(reader, end.incoming, after_read).await,
            None => read_then(reader, end.incoming, after_read).await,
        }
    });
    let Some(writes) = writes else {
        tokio::spawn(write_after(writer, end.outbox, || async {}));
        return reading.await;
    };
    let take_turn = || async {
        if end.is_leaders {
            let mut count = writes.lock().await;
            *count += 1;
            if count.is_multiple_of(WRITES_PER_POLL) {
                yield_now().await;
            }
        }
    };
    let mut writing = pin!(async {
        write_after(writer, end.outbox, take_turn).await;
        pending::<()>().await;
    });
    poll_fn(|cx| {
        let result = reading.as_mut().poll(cx);
        let _ = writing.as_mut().poll(cx);
        result
    })
    .await
}
