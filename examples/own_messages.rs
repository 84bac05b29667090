//! An engine with its own messages, on its own thread: member 1 copies the writes of a client to member 2.

use std::time::{Duration, Instant};
use std::{error::Error, sync::mpsc, thread};

use raftring::{ClusterId, Config, Input, Inputs, Listen, Peers, Priority};

#[derive(serde::Deserialize, serde::Serialize)]
enum Message {
    Append { index: usize, entry: String },
    Ack { length: usize },
}

/// A client's entry, and where the engine reports that the follower has it.
type Write = (String, mpsc::Sender<()>);

fn send(peers: &Peers, to: u64, message: &Message) -> bool {
    peers.try_send(to, Priority::Bulk, postcard::to_vec(message).expect("it serializes")).is_ok()
}

fn lead(peers: &Peers, mut inputs: Inputs<Write>) {
    let mut log: Vec<Write> = Vec::new();
    let mut sent = 0;
    let mut acked = 0;
    let mut tick = Instant::now();
    loop {
        // This call reads the connections. When no input is left, it writes what was sent.
        match inputs.recv_deadline(tick) {
            // Tick your Raft here.
            Err(mpsc::RecvTimeoutError::Timeout) => tick = Instant::now() + Duration::from_millis(100),
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
            Ok(Input::Local(write)) => log.push(write),
            Ok(Input::Message { bytes, .. }) => {
                if let Ok(Message::Ack { length }) = postcard::from_bytes(&bytes) {
                    for (_, client) in log.iter().take(length).skip(acked) {
                        let _ = client.send(()); // it may have given up
                    }
                    acked = acked.max(length);
                }
            }
            // The last messages on the former connection may be lost.
            Ok(Input::Loss { priority: Priority::Bulk, .. }) => sent = acked,
            Ok(_) => {}
        }
        // After a refusal, `Connected` or `Room` brings the loop here again.
        while let Some((entry, _)) = log.get(sent)
            && send(peers, 2, &Message::Append { index: sent, entry: entry.clone() })
        {
            sent += 1;
        }
    }
}

fn follow(peers: &Peers, mut inputs: Inputs) {
    let mut log = Vec::new();
    while let Some(input) = inputs.recv() {
        if let Input::Message { from, bytes, .. } = input
            && let Ok(Message::Append { index, entry }) = postcard::from_bytes(&bytes)
        {
            if index == log.len() {
                log.push(entry);
            }
            send(peers, from.into(), &Message::Ack { length: log.len() });
        }
    }
}

fn config(id: u64) -> Result<Config, Box<dyn Error>> {
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(id, ClusterId::from_name(&cluster));
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    Ok(config)
}

fn main() -> Result<(), Box<dyn Error>> {
    let (one, inputs_of_one) = Inputs::start(config(1)?)?;
    let (two, inputs_of_two) = Inputs::start(config(2)?)?;
    one.add_peer(2, [format!("http://{}", two.local_addrs()[0])])?;
    two.add_peer(1, [format!("http://{}", one.local_addrs()[0])])?;
    let members = [one.clone(), two.clone()];
    let writes = inputs_of_one.sender();
    thread::spawn(move || lead(&one, inputs_of_one));
    thread::spawn(move || follow(&two, inputs_of_two));

    let (client, replies) = mpsc::channel();
    for number in 0..1_000 {
        writes.blocking_send((format!("entry {number}"), client.clone()))?;
    }
    println!("member 2 has {} entries", replies.iter().take(1_000).count());
    for peers in members {
        peers.stop().wait();
    }
    Ok(())
}
