//! Reads requests, runs those of a pipeline at once where their order cannot show, and writes the replies in order.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use raftring_member::Shards;
use respite::{RespConfig, RespError, RespFrame, RespReader, RespWriter};
use tokio::io::{AsyncWriteExt, DuplexStream, copy, duplex};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::execute;
use crate::command::Command;
use crate::messages::Reply;
use crate::store::Store;

/// The member needs the rest of the usual 1,024 file descriptors.
const CONNECTIONS_MAX: usize = 700;

const REQUEST_BYTES_MAX: usize = 2 << 20;
const WORDS_MAX: usize = 16 << 10;

/// The most commands of one connection that run at once.
const PARALLEL_COMMANDS_MAX: usize = 64;

/// Many clients send a whole pipeline before they read. Once so many bytes of replies wait, no further command runs.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// How long the rest of an invalid request is discarded. A socket that closes with unread input may lose its last reply.
const LINGER: Duration = Duration::from_secs(1);

/// The pause after `accept` has failed, as without file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves clients until the sender of `closing` is dropped, and then waits for the replies to their running commands.
pub(crate) async fn serve_all(
    listener: TcpListener,
    shards: Shards<Store>,
    mut closing: watch::Receiver<()>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            _ = closing.changed() => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((socket, _)) if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn(serve(socket, shards.clone(), closing.clone()));
                }
                Ok((mut socket, _)) => _ = socket.write_all(b"-ERR max number of clients reached\r\n").await,
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve(socket: TcpStream, shards: Shards<Store>, mut closing: watch::Receiver<()>) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let (input, mut output) = socket.into_split();
    let (replies, mut unread) = duplex(UNREAD_BYTES_MAX);
    let commands = commands(input).take_until(closing.changed());
    // A client that has gone fails the copy, which also ends its commands.
    tokio::try_join!(run(commands, &shards, RespWriter::new(replies)), copy(&mut unread, &mut output))?;
    output.shutdown().await?;
    timeout(LINGER, discard_input(output.as_ref())).await?
}

async fn discard_input(socket: &TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        socket.readable().await?;
        match socket.try_read(&mut buffer) {
            Ok(0) => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
}

async fn run(
    commands: impl Stream<Item = Command>,
    shards: &Shards<Store>,
    mut replies: RespWriter<DuplexStream>,
) -> io::Result<()> {
    let mut pipelines = pin!(commands.ready_chunks(PARALLEL_COMMANDS_MAX));
    while let Some(mut pipeline) = pipelines.next().await {
        while !pipeline.is_empty() {
            let must_wait =
                |at: &usize| pipeline[..*at].iter().any(|earlier| pipeline[*at].must_follow(earlier));
            let independent = (1..pipeline.len()).find(must_wait).unwrap_or(pipeline.len());
            let running = pipeline.drain(..independent).map(|command| execute(shards, command));
            for reply in join_all(running).await {
                write(&mut replies, reply).await.map_err(io::Error::other)?;
            }
        }
    }
    Ok(())
}

/// The commands of a client. An error of the protocol is the last one.
fn commands(input: OwnedReadHalf) -> impl Stream<Item = Command> {
    let mut limits = RespConfig::default();
    limits.set_blob_limit(REQUEST_BYTES_MAX);
    stream::unfold(Some(RespReader::new(input, limits)), |reader| async {
        let mut reader = reader?;
        match read_request(&mut reader).await {
            Ok(words) => {
                let (name, arguments) = words.split_first()?;
                // After a refused MULTI, the commands of the transaction would run one by one.
                let goes_on = !name.eq_ignore_ascii_case(b"multi");
                Some((Command::parse(name, arguments), goes_on.then_some(reader)))
            }
            Err(cause) => Some((Command::Invalid(format!("ERR Protocol error: {cause}")), None)),
        }
    })
}

/// Returns the words of the next request, or none at the end of the input.
///
/// This does not use `RespReader::request`, which in respite 0.4 garbles an inline command after an escape sequence.
async fn read_request(reader: &mut RespReader<OwnedReadHalf>) -> Result<Vec<Bytes>, String> {
    let too_large = || format!("a request has at most {WORDS_MAX} words and {REQUEST_BYTES_MAX} bytes");
    let malformed = || "expected an array of bulk strings; inline commands are not supported".to_owned();
    let describe = |error| match error {
        RespError::InvalidBlobLength => format!("invalid length: {}", too_large()),
        _ => malformed(),
    };
    let count = match reader.frame().await.map_err(describe)? {
        None => return Ok(Vec::new()),
        Some(RespFrame::Array(count @ 1..=WORDS_MAX)) => count,
        Some(RespFrame::Array(1..)) => return Err(too_large()),
        Some(_) => return Err(malformed()),
    };
    let mut words = Vec::new();
    let mut bytes = 0;
    while words.len() < count {
        let Some(RespFrame::BlobString(word)) = reader.frame().await.map_err(describe)? else {
            return Err(malformed());
        };
        bytes += word.len();
        if bytes > REQUEST_BYTES_MAX {
            return Err(too_large());
        }
        words.push(word);
    }
    Ok(words)
}

async fn write(to: &mut RespWriter<DuplexStream>, reply: Reply) -> Result<(), RespError> {
    match reply {
        Reply::Status(text) => to.write_simple_string(text.as_bytes()).await,
        Reply::Error(text) => to.write_simple_error(text.replace(['\r', '\n'], " ").as_bytes()).await,
        Reply::Integer(number) => to.write_integer(number).await,
        Reply::Value(Some(value)) => to.write_blob_string(&value).await,
        Reply::Value(None) => to.write_nil().await,
        Reply::List(items) => {
            to.write_array(items.len()).await?;
            for item in items {
                Box::pin(write(to, item)).await?;
            }
            Ok(())
        }
    }
}
