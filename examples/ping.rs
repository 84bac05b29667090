//! Two processes that greet each other. Run it with `1 2` in one terminal, and with `2 1` in another.

use raftring::{ClusterId, Config, Input, Listen, Priority, TokioInputs};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let ids: Vec<u64> = std::env::args().skip(1).map(|id| id.parse()).collect::<Result<_, _>>()?;
    let [own, peer] = ids[..] else { return Err("usage: ping OWN_ID PEER_ID".into()) };
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(own, ClusterId::from_name(&cluster));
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
