//! Two members of one cluster in one process, without raft: one sends the other a heartbeat.
//!
//!     cargo run --example two_members

use std::{error::Error, sync::Arc, sync::mpsc::sync_channel, time::Duration};

use raftring::raftpb::{Message, MessageType};
use raftring::{ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver, Transport};

fn main() -> Result<(), Box<dyn Error>> {
    let cores = Cores::start(&CoresConfig::here(1))?;
    let (inbox, received) = sync_channel(1_000);
    let log = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}"))?);
    let start = |id| {
        let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
        let mut config = Config::new(id, ClusterId::from_name(&cluster));
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.observer = log.clone();
        Transport::start(config, &cores, Arc::new(inbox.clone()))
    };
    let (one, two) = (start(1)?.stop_on_drop(), start(2)?.stop_on_drop());
    one.add_peer(2, [format!("http://{}", two.local_addrs()[0])])?;
    two.add_peer(1, [format!("http://{}", one.local_addrs()[0])])?;
    let kind = Some(MessageType::MsgHeartbeat as i32);
    one.send([Message { r#type: kind, from: Some(1), to: Some(2), ..Message::default() }]);
    let message = received.recv_timeout(Duration::from_secs(5))?;
    println!("member {} received {:?} from member {}", message.to(), message.r#type(), message.from());
    Ok(())
}
