//! The leaders without raftring.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::mem::{self, MaybeUninit};
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Result, bail};
use bytes::Buf as _;
use raftring::Message;
use rustix::event::{Timespec, epoll};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Builder;
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local};

use crate::followers::{
    OPAQUE, Protocol, address, append_of_engine, decode_message, put_head, put_message, set_append,
    take_frame,
};
use crate::meter::Meter;

/// The floor reads its acks after so many writes.
const WRITES_PER_SLICE: usize = 8;

fn connect(id: u64) -> Result<TcpStream> {
    let socket = TcpStream::connect(address(Protocol::Plain, id))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// The encoded appends for one follower. Each write takes all that are there.
#[derive(Default)]
struct Outbox {
    bytes: RefCell<Vec<u8>>,
    is_filled: Notify,
}

async fn write_appends(mut socket: OwnedWriteHalf, outbox: Rc<Outbox>) -> Result<()> {
    let mut bytes = Vec::new();
    loop {
        outbox.is_filled.notified().await;
        mem::swap(&mut bytes, &mut outbox.bytes.borrow_mut());
        socket.write_all(&bytes).await?;
        bytes.clear();
    }
}

async fn read_acks(mut socket: OwnedReadHalf, meter: &Meter) -> Result<()> {
    let mut bytes = Vec::with_capacity(4096);
    while socket.read_buf(&mut bytes).await? > 0 {
        let mut rest = &bytes[..];
        while let Some((_, body)) = take_frame(&mut rest) {
            let ack = decode_message(body)?;
            meter.handle_ack(ack.from(), ack.index());
        }
        bytes.drain(..bytes.len() - rest.len());
    }
    bail!("a follower has closed its connection")
}

/// Each follower has a reader task and a writer task.
pub(crate) fn lead_on_tokio(meter: &'static Meter) -> Result<()> {
    let tasks = LocalSet::new();
    tasks.block_on(
        &Builder::new_current_thread().enable_all().build()?,
        tasks.spawn_local(lead_in_task(meter)),
    )?
}

async fn lead_in_task(meter: &'static Meter) -> Result<()> {
    let mut outboxes = Vec::new();
    for id in meter.followers.clone() {
        let socket = connect(id)?;
        socket.set_nonblocking(true)?;
        let (reader, writer) = tokio::net::TcpStream::from_std(socket)?.into_split();
        let outbox = Rc::<Outbox>::default();
        spawn_local(read_acks(reader, meter));
        spawn_local(write_appends(writer, Rc::clone(&outbox)));
        outboxes.push((id, outbox));
    }
    let signal = Arc::new(Notify::new());
    let is_due = Arc::clone(&signal);
    meter.begin(move || signal.notify_one());
    let mut append = Message::default();
    loop {
        is_due.notified().await;
        for index in meter.take_due() {
            for (to, outbox) in &outboxes {
                set_append(&mut append, *to, index);
                put_message(&mut outbox.bytes.borrow_mut(), &append);
                outbox.is_filled.notify_one();
            }
        }
    }
}

/// All followers get slices of one encoded log, round robin. The thread has no runtime, and never sleeps.
pub(crate) fn lead_on_floor(meter: &Meter) -> Result<()> {
    let poller = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let sockets = meter.followers.clone().map(connect).collect::<Result<Vec<_>>>()?;
    for (socket, number) in sockets.iter().zip(0..) {
        epoll::add(
            &poller,
            socket,
            epoll::EventData::new_u64(number),
            epoll::EventFlags::IN | epoll::EventFlags::ET,
        )?;
    }
    // Each socket has got the log up to this offset, so the first one is furthest behind.
    let mut round = VecDeque::from_iter(sockets.iter().map(|socket| (socket, 0)));
    let mut log = Vec::new();
    let mut events = [MaybeUninit::uninit(); 256];
    let mut acks = [0; 4096];
    meter.begin(|| ());
    loop {
        for append in meter.take_due().map(append_of_engine) {
            put_head(&mut log, OPAQUE, 0, append.len());
            log.extend_from_slice(&append);
        }
        for _ in 0..WRITES_PER_SLICE {
            let Some((socket, sent)) = round.front_mut().filter(|(_, sent)| *sent < log.len()) else { break };
            socket.write_all(&log[mem::replace(sent, log.len())..])?;
            round.rotate_left(1);
        }
        for event in epoll::wait(&poller, &mut events, Some(&Timespec::default()))?.0 {
            let number = { event.data }.u64();
            let count = (&sockets[number as usize]).read(&mut acks)?;
            meter.handle_ack(meter.followers.start + number, (&acks[count - 8..]).get_u64_le());
        }
    }
}
