//! A leader that uses several cores: each core sends every proposal to its own share of the followers.
//!
//! One task that sends to all followers gains no rate from further cores, because it fills every follower's buffer itself.
//!
//! ```sh
//! cargo run --release --example leader_on_cores
//! ```

use std::error::Error;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Bytes, ClusterId, Config, Cores, CoresConfig, Listen, MemberId, Origin, Raft, SnapshotStatus, StreamKind,
    Transport,
};
use tokio::sync::mpsc::channel;

const LEADER: u64 = 1;
const LEADER_CORES: usize = 2;
const FOLLOWERS: usize = 16;
const PROPOSALS: u64 = 100;
const PATIENCE: Duration = Duration::from_secs(180);

/// A member that reports the index of each append that it gets.
struct Receiver(mpsc::Sender<u64>);

impl Raft for Receiver {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            let _ = self.0.send(message.index());
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

fn start(id: u64, cores: &Cores, arrived: &mpsc::Sender<u64>) -> Result<(Transport, String), Box<dyn Error>> {
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(id, ClusterId::from_name(&cluster));
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    let transport = Transport::start(config, cores, Arc::new(Receiver(arrived.clone())))?;
    let url = format!("http://{}", transport.local_addrs()[0]);
    Ok((transport, url))
}

fn append(entry: Entry) -> Message {
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        from: Some(LEADER),
        term: entry.term,
        index: Some(entry.index() - 1),
        entries: vec![entry],
        ..Message::default()
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let leaders_cores = Cores::start(&CoresConfig::unpinned(LEADER_CORES))?;
    let followers_cores = Cores::start(&CoresConfig::unpinned(1))?;
    let (arrived, arrivals) = mpsc::channel();
    let (leader, leaders_url) = start(LEADER, &leaders_cores, &arrived)?;

    // The leader chooses the core of each follower, so that it knows which task sends to it.
    let mut shares = vec![Vec::new(); leaders_cores.count()];
    let mut members = vec![leader.clone()];
    for (number, id) in (LEADER + 1..).take(FOLLOWERS).enumerate() {
        let (follower, url) = start(id, &followers_cores, &arrived)?;
        let core = number % shares.len();
        leader.add_peer_on(core, id, [url])?;
        follower.add_peer(LEADER, [&leaders_url])?;
        leader.until_linked(id, StreamKind::Msgapp).wait(PATIENCE)?;
        shares[core].push(id);
        members.push(follower);
    }

    // A task on a peer's own core encodes and writes without a lock that another core takes.
    let mut queues = Vec::new();
    for (core, followers) in shares.into_iter().enumerate() {
        let (queue, mut entries) = channel::<Entry>(1_024);
        let leader = leader.clone();
        leaders_cores.spawn(core, || async move {
            let mut batch = Vec::new();
            // All entries that wait go in one call, so each follower gets them in one write.
            while entries.recv_many(&mut batch, 16).await > 0 {
                leader.broadcast(&followers, &Vec::from_iter(batch.drain(..).map(append)));
            }
        })?;
        queues.push(queue);
    }

    for index in 1..=PROPOSALS {
        let entry = Entry {
            term: Some(1),
            index: Some(index),
            data: Some(Bytes::from("a write")),
            ..Entry::default()
        };
        for queue in &queues {
            queue.blocking_send(entry.clone())?;
        }
    }
    for _ in 0..PROPOSALS * FOLLOWERS as u64 {
        arrivals.recv_timeout(PATIENCE)?;
    }
    println!(
        "{} cores have sent {PROPOSALS} proposals to each of {FOLLOWERS} followers",
        leaders_cores.count()
    );

    drop(queues);
    for member in members {
        assert!(member.stop().wait(PATIENCE));
    }
    Ok(())
}
