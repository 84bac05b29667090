//! The same servers as they are written by hand, with a length before each message.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;

use anyhow::{Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use raftring::Message;
use tokio::sync::mpsc::channel;

use crate::callgrind::Server;
use crate::messages::{PAYLOAD, answer, question};

const BUFFER_BYTES: usize = 64 << 10;
const QUEUED_MAX: usize = 4096;

fn accept() -> Result<TcpStream> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    let (socket, _) = listener.accept()?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn take_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let (length, rest) = buffer.split_first_chunk()?;
    let length = Some(u32::from_be_bytes(*length) as usize).filter(|length| *length <= rest.len())?;
    buffer.advance(4);
    Some(buffer.split_to(length).freeze())
}

fn put_frame(buffer: &mut Vec<u8>, body: &[u8]) {
    buffer.put_u32(body.len() as u32);
    buffer.extend_from_slice(body);
}

/// The runtime has its timers, as that of any Raft engine does.
pub(crate) fn run_task(task: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(runtime.spawn(task))?
}

/// A reader task and a writer task, with a channel on each side of the engine.
pub(crate) fn serve_in_tasks(_: u16) -> Result<()> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let socket = accept()?;
    socket.set_nonblocking(true)?;
    run_task(async move {
        let (mut reader, mut writer) = tokio::net::TcpStream::from_std(socket)?.into_split();
        let (to_engine, mut inputs) = channel(QUEUED_MAX);
        let (to_peer, mut outputs) = channel::<Bytes>(QUEUED_MAX);
        tokio::spawn(async move {
            let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
            while reader.read_buf(&mut buffer).await? > 0 {
                while let Some(message) = take_frame(&mut buffer) {
                    to_engine.send(message).await?;
                }
                buffer.reserve(BUFFER_BYTES / 16);
            }
            anyhow::Ok(())
        });
        tokio::spawn(async move {
            let mut batch = Vec::new();
            let mut buffer = Vec::new();
            while outputs.recv_many(&mut batch, QUEUED_MAX).await > 0 {
                batch.drain(..).for_each(|message| put_frame(&mut buffer, &message));
                writer.write_all(&buffer).await?;
                buffer.clear();
            }
            anyhow::Ok(())
        });
        while let Some(message) = inputs.recv().await {
            to_peer.try_send(message)?;
        }
        Ok(())
    })
}

/// A reader thread and a writer thread, with a channel on each side of the engine.
pub(crate) fn serve_in_threads(_: u16) -> Result<()> {
    let mut reader = accept()?;
    let mut writer = reader.try_clone()?;
    let (to_engine, inputs) = sync_channel(QUEUED_MAX);
    let (to_peer, outputs) = sync_channel::<Bytes>(QUEUED_MAX);
    thread::spawn(move || {
        let mut received = vec![0; BUFFER_BYTES];
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        while let count @ 1.. = reader.read(&mut received)? {
            buffer.extend_from_slice(&received[..count]);
            while let Some(message) = take_frame(&mut buffer) {
                to_engine.send(message)?;
            }
        }
        anyhow::Ok(())
    });
    thread::spawn(move || {
        let mut buffer = Vec::new();
        for first in &outputs {
            put_frame(&mut buffer, &first);
            outputs.try_iter().for_each(|message| put_frame(&mut buffer, &message));
            writer.write_all(&buffer)?;
            buffer.clear();
        }
        anyhow::Ok(())
    });
    Ok(inputs.iter().try_for_each(|message| to_peer.try_send(message))?)
}

/// One task reads, decodes, answers and writes.
pub(crate) fn serve_on_monoio(_: u16) -> Result<()> {
    use monoio::io::{AsyncReadRent as _, AsyncWriteRentExt as _};
    let socket = accept()?;
    socket.set_nonblocking(true)?;
    monoio::RuntimeBuilder::<monoio::LegacyDriver>::new().build()?.block_on(async {
        let mut socket = monoio::net::TcpStream::from_std(socket)?;
        let mut received = Vec::with_capacity(BUFFER_BYTES);
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        let mut encoded = Vec::new();
        loop {
            let mut result;
            (result, received) = socket.read(received).await;
            if result? == 0 {
                return Ok(());
            }
            buffer.extend_from_slice(&received);
            while let Some(frame) = take_frame(&mut buffer) {
                let answer = answer(&Message::decode(frame)?);
                encoded.put_u32(answer.encoded_len() as u32);
                answer.encode_raw(&mut encoded);
            }
            (result, encoded) = socket.write_all(encoded).await;
            result?;
            encoded.clear();
        }
    })
}

pub(crate) fn call_engine(design: &str) -> Result<Server> {
    call(design, |_| [PAYLOAD.to_vec(), PAYLOAD.to_vec()])
}

pub(crate) fn call_raft(design: &str) -> Result<Server> {
    call(design, |number| [question(number), answer(&question(number))].map(|it| it.encode_to_vec()))
}

/// `bodies` returns the message with this number, and its answer.
fn call(design: &str, bodies: fn(u64) -> [Vec<u8>; 2]) -> Result<Server> {
    let server = Server::start(design, 0)?;
    let mut socket = TcpStream::connect(("127.0.0.1", server.port))?;
    socket.set_nodelay(true)?;
    server.exchange_all(|number| {
        let [body, expected] = bodies(number);
        let mut frame = Vec::new();
        put_frame(&mut frame, &body);
        socket.write_all(&frame)?;
        frame.resize(4 + expected.len(), 0);
        socket.read_exact(&mut frame)?;
        ensure!(frame.ends_with(&expected), "the answer is wrong");
        Ok(())
    })?;
    Ok(server)
}
