//! An engine on tokio with its own messages: heartbeats, and a snapshot that travels as a file.
//!
//!     cargo run --example own_messages_on_tokio --features tokio

use std::error::Error;
use std::time::Duration;

use raftring::snapshots::{MemorySource, SnapshotFolder};
use raftring::{ClusterId, Config, Input, Listen, Peers, Priority, TokioInputs};

async fn lead(peers: Peers, mut inputs: TokioInputs) {
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let _ = peers.try_send(2, Priority::Urgent, "heartbeat"); // it may be lost
            }
            // This call reads the connections. What was sent is written when the task yields.
            input = inputs.recv() => match input {
                Some(Input::Message { from, bytes, .. }) => println!("member {from} has sent {bytes:?}"),
                Some(_) => {}
                None => return,
            },
        }
    }
}

async fn follow(peers: Peers, mut inputs: TokioInputs) {
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Message { from, .. } => _ = peers.try_send(from, Priority::Urgent, "ack"),
            Input::File { message, file, .. } => {
                println!("{message:?} is in {}", file.path().display());
                file.confirm();
            }
            _ => {}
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
    let directory = tempfile::tempdir()?;
    let mut of_two = config(2)?;
    of_two.file_folder = Some(SnapshotFolder::open(directory.path())?.with_reserve(0, 0));
    let (two, inputs_of_two) = TokioInputs::start(of_two).await?;
    one.add_peer(2, [format!("http://{}", two.local_addrs()[0])])?;
    two.add_peer(1, [format!("http://{}", one.local_addrs()[0])])?;
    tokio::spawn(lead(one.clone(), inputs_of_one));
    tokio::spawn(follow(two.clone(), inputs_of_two));

    let state = vec![7; 10 << 20];
    one.send_file(2, "the state at index 500", MemorySource::new(state)).await?;
    println!("member 2 has confirmed the snapshot");
    one.stop().await;
    two.stop().await;
    Ok(())
}
