//! Connections on tokio, plain or with tokio-rustls: a current-thread runtime on each core, two tasks a connection.

#[cfg(feature = "rustls")]
mod tls;

use std::io::ErrorKind;
use std::sync::Arc;

use anyhow::Result;
use bytes::BytesMut;
use raftring_perf::credit::Wake;
use raftring_perf::drive;
use raftring_perf::load::Load;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::Notify;

use crate::{Incoming, Member, Outbox, READ_BYTES, Share};

/// Tasks that run between two polls of the sockets. With tokio's default of 61, a leader writes to as many followers
/// before it sees an ack or a proposal.
pub const EVENT_INTERVAL: u32 = 16;

/// Serves what is on this core until every connection is closed.
///
/// # Errors
/// If a connection fails, or receives what is no message.
pub fn serve(share: Share) -> Result<()> {
    #[cfg(feature = "rustls")]
    let security = share.tls.as_ref().map(tls::Security::load).transpose()?.map(Arc::new);
    Builder::new_current_thread().event_interval(EVENT_INTERVAL).enable_io().build()?.block_on(async {
        let mut readers = Vec::new();
        for end in share.ends {
            end.socket.set_nonblocking(true)?;
            #[cfg(feature = "rustls")]
            if let Some(security) = security.clone() {
                readers.push(tokio::spawn(tls::exchange(end, security)));
                continue;
            }
            let (reader, writer) = TcpStream::from_std(end.socket)?.into_split();
            readers.push(tokio::spawn(read(reader, end.incoming)));
            tokio::spawn(write(writer, end.outbox));
        }
        if let Some((load, leader)) = share.load {
            run_load(load, &leader).await;
        }
        for reader in readers {
            reader.await??;
        }
        Ok(())
    })
}

/// Runs a load as a task of this core.
pub async fn run_load(mut load: Load, leader: &Member) {
    let (woken, wake) = notify();
    load.meter().credits.wake_with(wake);
    drive::on_core(&mut load, |batch| leader.send_turn(batch), async || woken.notified().await).await;
}

async fn read(socket: impl AsyncRead + Unpin, incoming: Incoming) -> Result<()> {
    read_then(socket, incoming, || ()).await
}

/// Reads until the connection ends, and calls `after_read` for each read.
pub(crate) async fn read_then(
    mut socket: impl AsyncRead + Unpin,
    mut incoming: Incoming,
    after_read: impl Fn(),
) -> Result<()> {
    let mut bytes = BytesMut::with_capacity(READ_BYTES);
    loop {
        match socket.read_buf(&mut bytes).await {
            Ok(0) => return Ok(()),
            // The other end has closed its socket without a word of TLS.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            result => result?,
        };
        incoming.take(&mut bytes)?;
        bytes.reserve(READ_BYTES);
        after_read();
    }
}

async fn write(socket: impl AsyncWrite + Unpin, outbox: Arc<Outbox>) {
    write_after(socket, outbox, || async {}).await;
}

/// Writes until the connection fails, which its reader reports. A writer that is woken first waits for its `turn`.
pub(crate) async fn write_after<T: Future>(
    mut socket: impl AsyncWrite + Unpin,
    outbox: Arc<Outbox>,
    turn: impl Fn() -> T,
) {
    let (woken, wake) = notify();
    outbox.wake_with(wake);
    let mut bytes = Vec::new();
    loop {
        while outbox.take(&mut bytes) {
            // A TLS stream may keep the last bytes until it is flushed.
            if socket.write_all(&bytes).await.is_err() || socket.flush().await.is_err() {
                return;
            }
        }
        woken.notified().await;
        turn().await;
    }
}

/// What a task waits for, and how any thread ends the wait.
fn notify() -> (Arc<Notify>, Wake) {
    let woken = Arc::new(Notify::new());
    let notify = Arc::clone(&woken);
    (woken, Box::new(move || notify.notify_one()))
}
