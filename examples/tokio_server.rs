//! Two members in async code: awaits a peer, a snapshot and the shutdown. Ctrl-C stops the program.
//!
//!     cargo run --example tokio_server

use std::{error::Error, io, io::Read, sync::Arc, time::Duration};

use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver, MemberId, Origin, Raft, SinkError,
    SnapshotSink, SnapshotSource, SnapshotStatus, StopOnDrop, Transport,
};
use tokio::sync::mpsc;

/// The callbacks of a raft server. They run on raftring's cores and must not block.
struct Application(mpsc::Sender<Message>);

impl Raft for Application {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        // Messages that stay in `messages` are offered again.
        let free = self.0.capacity().min(messages.len());
        if let Ok(places) = self.0.try_reserve_many(free) {
            places.zip(messages.drain(..free)).for_each(|(place, message)| place.send(message));
        }
    }
    fn snapshot_sink(&self, _: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        Ok(Box::new(Discard))
    }
    fn report_unreachable(&self, _: MemberId) {}
    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }
}

/// A sink that discards a received snapshot. A real server uses a `SnapshotFolder`.
struct Discard;

impl SnapshotSink for Discard {
    fn write(&mut self, _: &[u8]) -> Result<(), SinkError> {
        Ok(())
    }
    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        Ok(())
    }
}

/// A snapshot to send. A real server uses a `FileSource`.
struct State(&'static [u8]);

impl SnapshotSource for State {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }
    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.0[offset as usize..]).read(buffer)
    }
}

fn start(id: u64, cores: &Cores, inbox: mpsc::Sender<Message>) -> Result<StopOnDrop, Box<dyn Error>> {
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(id, ClusterId::from_name(&cluster));
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    config.observer = Arc::new(LogObserver::spawn(Level::Info, |line| eprintln!("{}: {line}", line.level))?);
    Ok(Transport::start(config, cores, Arc::new(Application(inbox)))?.stop_on_drop())
}

/// A message from member 1 to member 2.
fn message(kind: MessageType) -> Message {
    Message { r#type: Some(kind as i32), from: Some(1), to: Some(2), term: Some(1), ..Message::default() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let cores = Cores::start(&CoresConfig::here(1))?;
    let (sender, mut inbox) = mpsc::channel(1024);
    let (one, two) = (start(1, &cores, sender.clone())?, start(2, &cores, sender)?);
    let url = |member: &Transport| format!("http://{}", member.local_addr().expect("it listens on TCP"));
    one.add_peer(2, [url(&two)])?;
    two.add_peer(1, [url(&one)])?;
    tokio::time::timeout(Duration::from_secs(30), one.until_active(2)).await??;

    one.send([message(MessageType::MsgHeartbeat)]); // never blocks
    println!("member 2 received {:?}", inbox.recv().await.map(|message| message.r#type()));

    let metadata = SnapshotMetadata { index: Some(7), term: Some(1), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    let message = Message { snapshot: Some(Box::new(snapshot)), ..message(MessageType::MsgSnap) };
    one.send_snapshot(message, State(b"the state machine at index 7")).await?;
    println!("member 2 has the snapshot; ctrl-c ends this program");

    tokio::signal::ctrl_c().await?;
    one.stop().await;
    two.stop().await;
    cores.begin_stop().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::{Duration, Instant};

    use rustix::process::{Signal, getpid, kill_process};
    use tokio::signal::unix::{SignalKind, signal};

    #[test]
    fn ctrl_c_ends_the_program() {
        // With a signal handler the signal does not end this process.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let _guard = runtime.enter();
        let _listener = signal(SignalKind::interrupt()).expect("a listener");
        let program = thread::spawn(|| super::main().map_err(|error| error.to_string()));
        let start = Instant::now();
        while !program.is_finished() {
            assert!(start.elapsed() < Duration::from_secs(60), "it goes on");
            kill_process(getpid(), Signal::INT).expect("this process");
            thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(program.join().expect("no panic"), Ok(()));
    }
}
