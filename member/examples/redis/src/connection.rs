//! Reads requests, runs those of a pipeline at once where their order cannot show, and writes the replies in order.

use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use raftring_member::Shards;
use rustix::net::sockopt;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::budget::{Charge, Window};
use crate::cluster::execute;
use crate::command::Command;
use crate::replies::{self, Replies};
use crate::requests::{REQUEST_BYTES_MAX, read_request};
use crate::store::Store;

/// The member needs the rest of the usual 1,024 file descriptors.
const CONNECTIONS_MAX: usize = 700;

/// The kernel probes a silent client after this time, and closes the connection if the client's machine is gone.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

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
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    let (input, mut output) = socket.into_split();
    let (replies, send_replies) = replies::open(&mut output);
    let commands = commands(input).take_until(closing.changed());
    // A client that has gone fails the sending, which also ends its commands.
    tokio::try_join!(run(commands, &shards, replies).map(Ok), send_replies)?;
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

async fn run(commands: impl Stream<Item = (Command, usize)>, shards: &Shards<Store>, mut replies: Replies) {
    let mut commands = pin!(commands.fuse());
    let mut window = Window::new();
    while let Some(mut pipeline) = next_pipeline(commands.as_mut()).await {
        while !pipeline.is_empty() {
            replies.wait_for_room().await;
            let must_wait = |at: &usize| {
                *at == window.calls()
                    || pipeline[..*at].iter().any(|earlier| pipeline[*at].must_follow(earlier))
            };
            let independent = (1..pipeline.len()).find(must_wait).unwrap_or(pipeline.len());
            if let Command::Hello(protocol) = &mut pipeline[0] {
                replies.protocol = *protocol.get_or_insert(replies.protocol);
            }
            let charge = Charge::default();
            let running = pipeline.drain(..independent).map(|command| execute(shards, command, &charge));
            let results = join_all(running).await;
            drop(charge);
            window.follow(&results);
            results.into_iter().for_each(|reply| replies.push(reply));
            replies.flush();
        }
    }
}

/// Waits for a command, and adds those that have arrived with it.
async fn next_pipeline(mut commands: Pin<&mut impl Stream<Item = (Command, usize)>>) -> Option<Vec<Command>> {
    let (first, mut bytes) = commands.next().await?;
    let mut pipeline = vec![first];
    while pipeline.len() < Window::CALLS_MAX
        && bytes < REQUEST_BYTES_MAX
        && let Some(Some((command, size))) = commands.next().now_or_never()
    {
        pipeline.push(command);
        bytes += size;
    }
    Some(pipeline)
}

/// The commands of a client, each with the size of its words. An error of the protocol is the last one.
fn commands(input: OwnedReadHalf) -> impl Stream<Item = (Command, usize)> {
    stream::unfold(Some(BufReader::new(input)), |input| async {
        let mut input = input?;
        match read_request(&mut input).await {
            Ok(words) => {
                let (name, arguments) = words.split_first()?;
                // After a refused MULTI, the commands of the transaction would run one by one.
                let is_last = name.eq_ignore_ascii_case(b"multi") || name.eq_ignore_ascii_case(b"quit");
                let bytes = words.iter().map(|word| word.len() + size_of_val(word)).sum();
                Some(((Command::parse(name, arguments), bytes), (!is_last).then_some(input)))
            }
            Err(cause) => Some(((Command::Invalid(format!("ERR Protocol error: {cause}")), 0), None)),
        }
    })
}
