//! A Raft engine with its own messages: member 1 sends a heartbeat and a snapshot to member 2.

use std::{error::Error, sync::mpsc, thread, time::Duration};

use raftring::{Bytes, Config, Cores, CoresConfig, Listen, MemberId, Priority, SendError, Transport};

#[derive(Debug, serde::Deserialize, serde::Serialize)]
enum Message {
    Heartbeat { term: u64 },
    InstallSnapshot { size: usize, offset: usize, chunk: Vec<u8> },
}

fn start(cores: &Cores, id: u64) -> Result<(Transport, mpsc::Receiver<Message>), Box<dyn Error>> {
    let mut config = Config::new(id, 0x1000); // a member of cluster 0x1000
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    let (inbox, received) = mpsc::sync_channel(100);
    // This runs on an I/O thread and must not block. It returns how many messages it took, and gets the rest again.
    let receive = move |_from: MemberId, _: Priority, batch: &[Bytes]| {
        let decoded = batch.iter().map(|bytes| postcard::from_bytes(bytes).ok());
        // A message that does not decode counts as taken, because it would block all later ones.
        decoded.map_while(|message| message.map_or(Some(()), |it| inbox.try_send(it).ok())).count()
    };
    Ok((Transport::start_engine(config, cores, receive)?, received))
}

fn send(transport: &Transport, to: u64, priority: Priority, message: &Message) -> Result<(), SendError> {
    transport.send_bytes(to, priority, postcard::to_stdvec(message).expect("it serializes"))
}

/// A snapshot travels in chunks, as fast as its receiver takes them.
fn send_snapshot(transport: &Transport, to: u64, state: &[u8]) -> Result<(), SendError> {
    for (offset, chunk) in (0..).step_by(64 << 10).zip(state.chunks(64 << 10)) {
        let message = Message::InstallSnapshot { size: state.len(), offset, chunk: chunk.to_vec() };
        loop {
            match send(transport, to, Priority::Bulk, &message) {
                Err(SendError::Full) => thread::sleep(Duration::from_millis(10)),
                result => break result?,
            }
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let cores = Cores::start(&CoresConfig::unpinned(1))?; // one I/O thread
    let ((one, _), (two, received)) = (start(&cores, 1)?, start(&cores, 2)?);
    one.add_peer(2, [format!("http://{}", two.local_addrs()[0])])?;
    two.add_peer(1, [format!("http://{}", one.local_addrs()[0])])?;
    for priority in [Priority::Urgent, Priority::Bulk] {
        one.until_linked(2, priority.into()).wait(Duration::from_secs(60))?; // a server need not wait
    }
    send(&one, 2, Priority::Urgent, &Message::Heartbeat { term: 1 })?;
    println!("member 2 received {:?}", received.recv()?);

    let sender = thread::spawn(move || send_snapshot(&one, 2, &vec![7; 1_000_000]));
    let mut state = Vec::new();
    while let Message::InstallSnapshot { size, offset, chunk } = received.recv()? {
        assert_eq!(offset, state.len(), "after a gap, a server asks its leader to send the rest again");
        state.extend(chunk);
        if state.len() == size {
            break;
        }
    }
    println!("member 2 received a snapshot of {} bytes", state.len());
    Ok(sender.join().expect("no panic")?)
}
