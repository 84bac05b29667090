//! An engine with its own messages, on its own thread: member 1 copies the writes of a client to member 2.

use std::time::{Duration, Instant};
use std::{error::Error, sync::mpsc, thread};

use raftring::{Config, Input, Inputs, Listen, Peers, Priority};

#[derive(serde::Deserialize, serde::Serialize)]
enum Message {
    Append { index: usize, entry: String },
    Ack { length: usize },
}

/// A client's entry, and where the engine reports that the follower has it.
type Write = (String, mpsc::Sender<()>);

fn send(peers: &Peers, to: u64, message: &Message) -> bool {
    peers.try_send(to, Priority::Bulk, postcard::to_stdvec(message).expect("it serializes")).is_ok()
}

fn lead(peers: &Peers, mut inputs: Inputs<Write>) {
    let mut log: Vec<Write> = Vec::new();
    let mut sent = 0;
    let mut acked = 0;
    let mut tick = Instant::now();
    loop {
        // This call reads the connections. When no input is left, it writes what was sent.
        match inputs.receive(tick) {
            None => tick = Instant::now() + Duration::from_millis(100), // tick your Raft here
            Some(Input::Local(write)) => log.push(write),
            Some(Input::Message { bytes, .. }) => {
                if let Ok(Message::Ack { length }) = postcard::from_bytes(&bytes) {
                    for (_, client) in log.iter().take(length).skip(acked) {
                        let _ = client.send(()); // it may have given up
                    }
                    acked = acked.max(length);
                }
            }
            // The last messages on the former connection may be lost.
            Some(Input::Connected { priority: Priority::Bulk, .. }) => sent = acked,
            Some(Input::Stopped) => return,
            Some(_) => {}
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
    loop {
        match inputs.receive(None) {
            Some(Input::Message { from, bytes, .. }) => {
                if let Ok(Message::Append { index, entry }) = postcard::from_bytes(&bytes) {
                    if index == log.len() {
                        log.push(entry);
                    }
                    send(peers, from.0, &Message::Ack { length: log.len() });
                }
            }
            Some(Input::Stopped) => return,
            _ => {}
        }
    }
}

fn config(id: u64) -> Result<Config, Box<dyn Error>> {
    let mut config = Config::new(id, 0x1000); // a member of cluster 0x1000
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    Ok(config)
}

fn main() -> Result<(), Box<dyn Error>> {
    let (one, inputs_of_one) = Inputs::start(config(1)?)?;
    let (two, inputs_of_two) = Inputs::start(config(2)?)?;
    let transports = [one.transport().clone(), two.transport().clone()];
    transports[0].add_peer(2, [format!("http://{}", transports[1].local_addrs()[0])])?;
    transports[1].add_peer(1, [format!("http://{}", transports[0].local_addrs()[0])])?;
    let writes = inputs_of_one.sender();
    thread::spawn(move || lead(&one, inputs_of_one));
    thread::spawn(move || follow(&two, inputs_of_two));

    let (client, replies) = mpsc::channel();
    for number in 0..1_000 {
        writes.try_send((format!("entry {number}"), client.clone()))?;
    }
    println!("member 2 has {} entries", replies.iter().take(1_000).count());
    for transport in transports {
        assert!(transport.stop().wait(Duration::from_secs(60)));
    }
    Ok(())
}
