//! Followers in a process without the leader. The leader dials each of them once.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use raftring::raftpb::Message;
use raftring_perf::certificate;
use raftring_perf::floor::link;
use raftring_perf::follow::{Place, Stop};
use raftring_perf::inbox::Inbox;
use raftring_perf::message::{Messages, member_id};
use raftring_perf::plan::{Host, Receive};
use raftring_perf::player::wait_until;
use raftring_perf::remote::Run;
use raftring_perf::scratch::Scratch;

use crate::{End, Incoming, Outbox, Share, Tcp, poll_time};

/// Time limit for a connection, and for its end.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Connects the leader to a follower, with the congestion control that raftring has there.
pub(crate) fn dial(address: SocketAddr) -> Result<TcpStream> {
    let socket = if address.ip().is_loopback() {
        link::dial(address)
    } else {
        TcpStream::connect_timeout(&address, WAIT_MAX).map_err(Into::into)
    };
    let socket = socket.with_context(|| format!("cannot connect to the follower at {address}"))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Answers a leader.
struct Follower {
    /// The appends of a broadcast do not name it.
    id: u64,
    messages: Messages,
    outbox: Arc<Outbox>,
    /// What its own thread has to answer, if it has one.
    inbox: Option<Inbox<Message>>,
    owns_received: bool,
    received: AtomicU64,
}

impl Follower {
    fn receive(&self, messages: &mut [Message]) {
        crate::receive(messages, self.inbox.as_ref(), self.owns_received, |messages| self.take(messages));
    }

    fn take(&self, messages: &[Message]) {
        self.outbox
            .push(self.messages.answers(messages).map(|answer| Message { from: Some(self.id), ..answer }));
        self.received.fetch_add(messages.len() as u64, Ordering::Relaxed);
    }
}

/// The process exits after the run, which ends the threads that still wait.
pub(crate) fn follow(tcp: Tcp, run: &Run, place: Place) -> Result<Stop> {
    let files = Scratch::new(&std::env::temp_dir())?;
    let tls = run.certificate.as_ref().map(|pem| certificate::save(files.path(), pem)).transpose()?;
    let share = |_| Share {
        tls: tls.clone(),
        poll_time: poll_time(place.spin),
        is_saturated: run.is_batched,
        ..Share::default()
    };
    let mut shares = Vec::from_iter(place.cores.iter().map(share));
    let mut followers = Vec::new();
    for (number, listener) in (run.number..).zip(&place.listeners) {
        if place.leader.is_loopback() {
            link::stop_pacing(&listener.into());
        }
        let follower = Arc::new(Follower {
            id: member_id(number),
            messages: Messages::of(0, run.entries_per_message),
            outbox: Arc::new(Outbox::new(tcp.codec)),
            inbox: (run.host == Host::Thread).then(Inbox::default),
            owns_received: run.receive == Receive::Owned,
            received: AtomicU64::new(0),
        });
        followers.push(Arc::clone(&follower));
        if follower.inbox.is_some() {
            thread::spawn(move || {
                follower.inbox.iter().for_each(|inbox| inbox.consume(|all| follower.take(all)))
            });
        }
    }
    let receivers = followers.clone();
    let serving = thread::spawn(move || {
        for (at, (listener, follower)) in place.listeners.into_iter().zip(receivers).enumerate() {
            let (socket, _) = listener.accept()?;
            socket.set_nodelay(true)?;
            let outbox = Arc::clone(&follower.outbox);
            let incoming = Incoming::new(tcp.codec, move |messages| follower.receive(messages));
            shares[at % place.cores.len()].ends.push(End { socket, is_leaders: false, outbox, incoming });
        }
        crate::join(tcp.start_cores(shares, &place.cores))
    });
    Ok(Box::new(move || {
        wait_until("the leader has closed its connections", WAIT_MAX, || serving.is_finished())?;
        drop(files);
        serving.join().map_err(|_| anyhow!("a thread panicked"))??;
        Ok(followers.iter().map(|follower| follower.received.load(Ordering::Relaxed)).sum())
    }))
}
