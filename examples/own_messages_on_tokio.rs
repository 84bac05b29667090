//! An engine with its own messages, as a task on tokio: member 1 sends heartbeats and a snapshot to member 2.
//!
//!     cargo run --example own_messages_on_tokio --features tokio

use std::{error::Error, time::Duration};

use raftring::{Bytes, ClusterId, Config, Input, Listen, MemberId, Peers, Priority, SendError, TokioInputs};

const SNAPSHOT_BYTES: usize = 200 << 20;

/// A snapshot travels in chunks, as fast as its receiver takes them.
async fn send_snapshot(peers: Peers, to: MemberId, state: Bytes) -> Result<(), SendError> {
    for chunk in state.chunks(64 << 10) {
        peers.send(to, Priority::Bulk, state.slice_ref(chunk)).await?;
    }
    Ok(())
}

async fn lead(peers: Peers, mut inputs: TokioInputs) {
    let state = Bytes::from(vec![7; SNAPSHOT_BYTES]);
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let _ = peers.try_send(2, Priority::Urgent, "heartbeat"); // it may be lost
            }
            // This call reads the connections. What was sent is written when the task yields.
            input = inputs.recv() => match input {
                // The engine's own task never waits for room, because it must go on reading.
                Some(Input::Connected { peer, priority: Priority::Bulk }) => {
                    tokio::spawn(send_snapshot(peers.clone(), peer, state.clone()));
                }
                Some(_) => {}
                None => return,
            },
        }
    }
}

fn config(id: u64) -> Result<Config, Box<dyn Error>> {
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(id, ClusterId::from_name(&cluster));
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    Ok(config)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (one, inputs_of_one) = TokioInputs::start(config(1)?).await?;
    let (two, mut inputs) = TokioInputs::<()>::start(config(2)?).await?;
    one.add_peer(2, [format!("http://{}", two.local_addrs()[0])])?;
    two.add_peer(1, [format!("http://{}", one.local_addrs()[0])])?;
    tokio::spawn(lead(one.clone(), inputs_of_one));

    let mut received = 0;
    while received < SNAPSHOT_BYTES {
        if let Input::Message { priority: Priority::Bulk, bytes, .. } =
            inputs.recv().await.ok_or("stopped")?
        {
            received += bytes.len();
        }
    }
    println!("member 2 has a snapshot of {received} bytes");
    one.stop().await;
    two.stop().await;
    Ok(())
}
