//! Two processes that greet each other. Run it with `1 2` in one terminal, and with `2 1` in another.

use raftring::{Config, Input, Listen, Priority, TokioInputs};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let ids: Vec<u64> = std::env::args().skip(1).map(|id| id.parse()).collect::<Result<_, _>>()?;
    let [own, peer] = ids[..] else { return Err("usage: ping OWN_ID PEER_ID".into()) };
    let mut config = Config::new(own, 0x1000); // a member of cluster 0x1000
    config.listen = Listen::Address(format!("127.0.0.1:{}", 2380 + own).parse()?);
    let (peers, mut inputs) = TokioInputs::<()>::start(config).await?;
    peers.add_peer(peer, [format!("http://127.0.0.1:{}", 2380 + peer)])?; // it dials and redials
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Connected { peer, priority: Priority::Urgent } => {
                _ = peers.try_send(peer, Priority::Urgent, "ping")
            }
            Input::Message { from, bytes, .. } => println!("{from} says {bytes:?}"), // step your Raft here
            Input::Unreachable { peer, reason } => println!("waiting for {peer}: {reason}"),
            _ => {}
        }
    }
    Ok(())
}
