//! The followers, which check each append and ack once for each read.

use anyhow::Result;
use raftring_perf::message::INDEX_BASE;
use tokio::task::JoinSet;
use zmq::{Context, Socket};

use crate::socket;
use crate::wire::{self, Ack, SUBSCRIBE};

/// Connects these followers (0..) to the leader, and serves them on this thread until one fails.
pub(crate) async fn serve_all(followers: Vec<usize>, address: &str) -> Result<()> {
    let context = Context::new();
    let mut tasks = JoinSet::new();
    for follower in followers {
        let socket = socket::open(&context, zmq::XSUB)?;
        socket.connect(address)?;
        tasks.spawn_local(serve(follower, socket));
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}

async fn serve(follower: usize, socket: Socket) -> Result<()> {
    let signal = socket::register(socket)?;
    let socket = signal.get_ref();
    let ack = |indexes| socket.send(&Ack { follower, indexes }.encode()[..], 0);
    let mut matched = INDEX_BASE;
    socket.send(SUBSCRIBE, 0)?;
    ack(matched..matched)?;
    loop {
        let before = matched;
        socket::drain(socket, |append| {
            wire::check_append(append, matched)?;
            matched += 1;
            Ok(())
        })?;
        if matched > before {
            ack(before..matched)?;
        } else {
            signal.readable().await?.clear_ready();
        }
    }
}
