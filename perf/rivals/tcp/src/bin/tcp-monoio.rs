//! Plain TCP on monoio: each core has a ring or epoll, as `--driver` says, and each connection has two tasks.

// What clippy.toml forbids endangers a server that runs for months; a plain program has no such guards.
#![allow(clippy::disallowed_methods)]

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};
use std::thread::{self, ThreadId};

use anyhow::{Context, Result};
use bytes::BytesMut;
use monoio::buf::IoBufMut;
use monoio::io::{AsyncReadRent, AsyncWriteRentExt};
use monoio::net::{TcpStream, UnixStream};
use monoio::utils::is_legacy;
use monoio::{FusionDriver, FusionRuntime, IoUringDriver, LegacyDriver, RuntimeBuilder};
use raftring::Driver;
use raftring_perf::{drive, rival};
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{End, Incoming, Outbox, READ_BYTES, Share, Tcp};

fn main() -> ExitCode {
    rival::main(&Tcp {
        name: "tcp-monoio",
        has_tls: false,
        has_io_uring: true,
        can_spin: false,
        codec: Codec::Prost,
        serve,
    })
}

fn runtime(driver: Driver) -> Result<FusionRuntime<IoUringDriver, LegacyDriver>> {
    Ok(match driver {
        Driver::Epoll => RuntimeBuilder::<LegacyDriver>::new().build()?.into(),
        Driver::IoUring => RuntimeBuilder::<IoUringDriver>::new()
            .build()
            .context("io_uring is not available: give --driver epoll, or leave it out")?
            .into(),
        _ => RuntimeBuilder::<FusionDriver>::new().build()?,
    })
}

fn serve(share: Share) -> Result<()> {
    runtime(share.driver)?.block_on(async {
        let (socket, rung) = StdUnixStream::pair()?;
        // epoll needs sockets that do not block, and io_uring those that do.
        rung.set_nonblocking(is_legacy())?;
        let bell = Arc::new(Bell { core: thread::current().id(), is_rung: AtomicBool::new(false), socket });
        let answering = monoio::spawn(answer(UnixStream::from_std(rung)?, Arc::clone(&bell)));
        let mut readers = Vec::new();
        for End { socket, outbox, incoming, .. } in share.ends {
            socket.set_nonblocking(is_legacy())?;
            // Two descriptors of one socket, so that a task can own each.
            let writer = TcpStream::from_std(socket.try_clone()?)?;
            readers.push(monoio::spawn(read(TcpStream::from_std(socket)?, incoming)));
            monoio::spawn(write(writer, outbox, Bell::place(&bell)));
        }
        if let Some((mut load, leader)) = share.load {
            let place = Bell::place(&bell);
            let ring = place.clone();
            load.meter().credits.wake_with(Box::new(move || ring.wake()));
            drive::on_core(&mut load, |batch| leader.send(batch), async || place.woken().await).await;
        }
        for reader in readers {
            reader.await?;
        }
        bell.socket.shutdown(Shutdown::Both)?;
        answering.await;
        Ok(())
    })
}

async fn read(mut socket: TcpStream, mut incoming: Incoming) -> Result<()> {
    let mut bytes = BytesMut::with_capacity(READ_BYTES);
    loop {
        let filled = bytes.len();
        let (count, spare) = socket.read(bytes.slice_mut(filled..)).await;
        bytes = spare.into_inner();
        if count? == 0 {
            return Ok(());
        }
        incoming.take(&mut bytes)?;
        bytes.reserve(READ_BYTES);
    }
}

/// Writes until the connection fails, which its reader reports.
async fn write(mut socket: TcpStream, outbox: Arc<Outbox>, place: Place) {
    let wake = place.clone();
    outbox.wake_with(Box::new(move || wake.wake()));
    let mut bytes = Vec::new();
    loop {
        while outbox.take(&mut bytes) {
            let (written, back) = socket.write_all(bytes).await;
            if written.is_err() {
                return;
            }
            bytes = back;
        }
        place.woken().await;
    }
}

thread_local! {
    /// The tasks of this core that wait, each in its place.
    static WAITING: RefCell<Vec<Option<Waker>>> = const { RefCell::new(Vec::new()) };
}

/// Wakes the tasks of a core from other threads, where monoio's own wakers do not work.
struct Bell {
    core: ThreadId,
    is_rung: AtomicBool,
    socket: StdUnixStream,
}

/// Where one task of a core waits.
#[derive(Clone)]
struct Place {
    bell: Arc<Bell>,
    number: usize,
}

impl Bell {
    fn place(bell: &Arc<Self>) -> Place {
        let number = WAITING.with_borrow_mut(|waiting| {
            waiting.push(None);
            waiting.len() - 1
        });
        Place { bell: Arc::clone(bell), number }
    }
}

impl Place {
    /// Wakes the task if it waits. Called on its own core it cannot miss it; another thread wakes all tasks
    /// of the core, once those that run wait or have seen what there is to do.
    fn wake(&self) {
        if thread::current().id() == self.bell.core {
            let task = WAITING.with_borrow_mut(|waiting| waiting[self.number].take());
            task.into_iter().for_each(Waker::wake);
        } else if !self.bell.is_rung.swap(true, Ordering::AcqRel) {
            // A core that has ended is woken no more.
            let _ = (&self.bell.socket).write(&[0]);
        }
    }

    /// Waits for [`Self::wake`]; it may end without one.
    async fn woken(&self) {
        let mut has_waited = false;
        let wait = poll_fn(|context| {
            if std::mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            WAITING.with_borrow_mut(|waiting| waiting[self.number] = Some(context.waker().clone()));
            Poll::Pending
        });
        wait.await;
    }
}

/// Wakes every task that waits whenever the bell is rung, until its socket is closed.
async fn answer(mut rung: UnixStream, bell: Arc<Bell>) {
    let mut byte = vec![0; 1];
    loop {
        let (count, back) = rung.read(byte).await;
        if !matches!(count, Ok(1)) {
            return;
        }
        byte = back;
        bell.is_rung.swap(false, Ordering::AcqRel);
        let tasks = WAITING
            .with_borrow_mut(|waiting| waiting.iter_mut().filter_map(Option::take).collect::<Vec<_>>());
        tasks.into_iter().for_each(Waker::wake);
    }
}
