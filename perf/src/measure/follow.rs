//! `raftring-perf follow`: a follower in a process of its own, for one run after another.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftring::raftpb::Message;
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Placement, Raft, SnapshotStatus, Transport, Via,
};
use socket2::{SockRef, TcpKeepalive};

use crate::affinity;
use crate::cli::FollowArgs;
use crate::measure::certificate;
use crate::measure::clock::cpu_ns;
use crate::measure::inbox::Inbox;
use crate::measure::message::{Messages, member_id};
use crate::measure::plan::{Host, Receive};
use crate::measure::raftring_player::{CLUSTER, STOP_MAX};
use crate::measure::remote::{Reply, Request, Run, receive_line, send_line};
use crate::measure::scratch::Scratch;
use crate::output::{Output, complain};

/// How long a client may take to say what it wants. Others wait meanwhile.
const REQUEST_MAX: Duration = Duration::from_secs(5);

/// How long the port of the last run may be in use after it.
const LISTEN_MAX: Duration = Duration::from_secs(5);

/// Pause before an operation that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Follows one leader after another, until one asks it to end.
///
/// # Errors
/// If the address cannot be used.
pub fn run(args: &FollowArgs) -> Result<()> {
    args.cores.as_deref().map_or(Ok(()), affinity::check)?;
    let mut listener = listen(args.listen)?;
    // With port 0 the system has chosen one, which is kept.
    let address = listener.local_addr()?;
    // Later lines are printed also if an earlier one could not be.
    writeln!(Output::standard(), "listening on {address}")?;
    loop {
        let (control, leader) = match listener.accept() {
            Ok((control, leader)) => (control, leader.ip().to_canonical()),
            Err(error) => {
                complain("raftring-perf", format_args!("cannot accept a connection: {error}"));
                thread::sleep(RETRY_PAUSE);
                continue;
            }
        };
        let reply = match receive_line(&control, REQUEST_MAX) {
            Ok(Request::Stop) => {
                writeln!(Output::standard(), "{leader} asked to stop")?;
                return send_line(&control, &Reply::Ready);
            }
            Ok(Request::Run(run)) => {
                let outcome = follow(args, &run, listener, &control, leader);
                listener = listen(address)?;
                outcome
            }
            Err(error) => Err(error),
        };
        let reply = reply.map_or_else(
            |error| {
                complain("raftring-perf", format_args!("{leader}: {error:#}"));
                Reply::Failed(format!("{error:#}"))
            },
            |()| Reply::Done,
        );
        // A leader that has ended does not wait for it.
        let _ = send_line(&control, &reply);
    }
}

/// Binds the address, again if the sockets of the last run are still being closed. `[::]` takes IPv4 as well.
fn listen(address: SocketAddr) -> Result<TcpListener> {
    let deadline = Instant::now() + LISTEN_MAX;
    loop {
        match TcpListener::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                thread::sleep(RETRY_PAUSE);
            }
            // Without IPv6, all addresses are those of IPv4.
            Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse => {
                return listen((Ipv4Addr::UNSPECIFIED, address.port()).into());
            }
            result => return result.with_context(|| format!("cannot listen on {address}")),
        }
    }
}

/// One run: follows until the leader ends the control connection.
fn follow(
    args: &FollowArgs,
    run: &Run,
    listener: TcpListener,
    control: &TcpStream,
    leader: IpAddr,
) -> Result<()> {
    ensure!(
        run.number > 0 && run.entries_per_message > 0,
        "the leader sent a run without a follower or entries"
    );
    let mut cores = args.cores.clone().map_or_else(|| CoresConfig::here(1), CoresConfig::on);
    (cores.spin, cores.driver) = (args.spin, args.driver.driver());
    let cores = Cores::start(&cores).context("the cores do not start")?;
    let mut config = Config::new(member_id(run.number), CLUSTER);
    config.listen = Listen::Listener(listener);
    config.placement = Placement::Core(0);
    // The transport has read the files when it has started.
    let files = Scratch::new(&std::env::temp_dir())?;
    if let Some(pem) = &run.certificate {
        (config.listen_tls, config.tls) = (true, Some(certificate::save(files.path(), pem)?));
    }
    let follower = Arc::new(Follower {
        lends: run.receive == Receive::Lent && run.host == Host::Core,
        messages: Messages::of(0, run.entries_per_message),
        transport: OnceLock::new(),
        inbox: (run.host == Host::Thread).then(Inbox::default),
        received: AtomicU64::new(0),
    });
    let (start, cpu) = (Instant::now(), cpu_ns());
    let transport = Transport::start(config, &cores, Arc::clone(&follower) as Arc<dyn Raft>)?;
    drop(files);
    ensure!(follower.transport.set(transport.clone()).is_ok(), "a follower has one transport");
    let application = follower.inbox.is_some().then(|| {
        let follower = Arc::clone(&follower);
        thread::spawn(move || follower.run_application())
    });
    let scheme = if run.certificate.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}", SocketAddr::new(leader, run.port));
    let ended = transport.add_peer(member_id(0), [url]).map_err(Into::into).and_then(|()| {
        send_line(control, &Reply::Ready)?;
        wait_for_end(control)
    });
    let is_stopped = transport.stop().wait(STOP_MAX);
    follower.inbox.iter().for_each(Inbox::close);
    let is_joined = application.is_none_or(|thread| thread.join().is_ok());
    cores.stop();
    ended?;
    ensure!(
        is_stopped && is_joined,
        "the transport did not end within {STOP_MAX:?}, or its application panicked"
    );
    let messages = follower.received.load(Ordering::Relaxed);
    writeln!(
        Output::standard(),
        "{} from {leader}: {messages} messages in {:.1} s, {:.0} ns of CPU time per message",
        run.mode,
        start.elapsed().as_secs_f64(),
        (cpu_ns() - cpu) as f64 / messages.max(1) as f64
    )?;
    Ok(())
}

/// Waits until the leader ends the control connection, or its machine no longer answers.
fn wait_for_end(mut control: &TcpStream) -> Result<()> {
    let keepalive = TcpKeepalive::new().with_time(REQUEST_MAX).with_interval(REQUEST_MAX).with_retries(2);
    SockRef::from(control).set_tcp_keepalive(&keepalive)?;
    control.set_read_timeout(None)?;
    let mut ignored = [0; 64];
    while control.read(&mut ignored).context("the leader ended during the run")? > 0 {}
    Ok(())
}

/// Answers a leader.
struct Follower {
    /// Messages are read in place.
    lends: bool,
    messages: Messages,
    transport: OnceLock<Transport>,
    /// The queue to the application thread; `None` if the application runs on the core.
    inbox: Option<Inbox<Message>>,
    received: AtomicU64,
}

impl Follower {
    fn take(&self, messages: &[Message]) {
        if let Some(transport) = self.transport.get() {
            transport.send(self.messages.answers(messages));
        }
        self.received.fetch_add(messages.len() as u64, Ordering::Relaxed);
    }

    fn run_application(&self) {
        self.inbox.iter().for_each(|inbox| inbox.consume(|messages| self.take(messages)));
    }
}

impl Raft for Follower {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        // Hellos on the other stream do not show that this one works.
        if origin.via != Via::Msgapp {
            messages.retain(|message| !self.messages.is_hello(message));
        }
        match &self.inbox {
            Some(inbox) => inbox.put(messages.drain(..)),
            None => {
                self.take(messages);
                messages.clear();
            }
        }
    }

    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        if !self.lends || origin.via != Via::Msgapp {
            return 0;
        }
        self.take(messages);
        messages.len()
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _id: MemberId) {}

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}
}
