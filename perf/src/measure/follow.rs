//! `raftring-perf follow`: followers in a process of their own, for one run after another.
//!
//! A run of a baseline is handed over to that program, which gets the control connection as its standard input.

use std::io::{ErrorKind, Read, Write, stdin};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result, bail, ensure};
use raftring::{Driver, Spin};
use rustix::event::{PollFd, PollFlags, poll};

use crate::affinity;
use crate::children;
use crate::cli::FollowArgs;
use crate::control::{HEARTBEAT, Reply, Request, SILENCE_MAX, receive_line, send_line};
use crate::followers::Ports;
use crate::measure::clock::cpu_ns;
use crate::measure::player::{Player, allow_descriptors};
use crate::measure::raftring_player::Raftring;
use crate::measure::remote::Run;
use crate::output::{Output, complain};
use crate::rivals;

/// How long a client may take to say what it wants. Others wait meanwhile.
const REQUEST_MAX: Duration = Duration::from_secs(5);

/// How long the port of the last run may be in use after it.
const LISTEN_MAX: Duration = Duration::from_secs(5);

/// Pause before an operation that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The variable in which a baseline gets its first address and its run, as JSON.
const HANDOVER: &str = "RAFTRING_PERF_RUN";

/// Where and how the followers of one run are started.
pub struct Place {
    /// One for each follower.
    pub listeners: Vec<TcpListener>,
    /// The followers are spread over these CPUs.
    pub cores: Vec<usize>,
    /// Whether an idle thread polls.
    pub spin: Spin,
    /// How threads wait for sockets.
    pub driver: Driver,
    /// The address of the leader.
    pub leader: IpAddr,
}

/// Stops the followers of a run, and returns the number of messages that they have received.
pub type Stop = Box<dyn FnOnce() -> Result<u64>>;

/// Follows one leader after another, until one asks it to end.
///
/// # Errors
/// If the addresses cannot be used.
pub fn run(args: &FollowArgs) -> Result<()> {
    if !args.cores.is_empty() {
        affinity::check(&args.cores.concat())?;
    }
    allow_descriptors();
    let (address, count) = args.listen;
    let mut listeners = listen_on_all(address, count)?;
    // With port 0 the system has chosen one, which is kept.
    let address = listeners[0].local_addr()?;
    let ports = Ports { count, ..Ports::parse(&address.to_string()).context("an address has a port")? };
    // Later lines are printed also if an earlier one could not be.
    writeln!(Output::standard(), "listening on {ports}")?;
    loop {
        let (at, control, leader) = match accept(&listeners) {
            Ok(accepted) => accepted,
            Err(error) => {
                complain("raftring-perf", format_args!("cannot accept a connection: {error}"));
                thread::sleep(RETRY_PAUSE);
                continue;
            }
        };
        let check = |wanted: usize| {
            ensure!((1..=count - at).contains(&wanted), "it has only the ports {ports}: correct the range");
            Ok(())
        };
        let reply = match receive_line(&control, REQUEST_MAX) {
            Ok(Request::Stop) => {
                writeln!(Output::standard(), "{leader} asked to stop")?;
                return send_line(&control, &Reply::Ready);
            }
            Ok(Request::Check(wanted)) => check(wanted).map(|()| Some(Reply::Ready)),
            Ok(Request::Run(run)) => {
                let outcome = check(run.count).and_then(|()| {
                    let used = listeners.drain(..).skip(at).take(run.count).collect();
                    if run.program == Raftring.name() {
                        follow(&Raftring, args, &run, used, &control).map(Some)
                    } else {
                        hand_over(&run, used, &control).map(|()| None)
                    }
                });
                listeners.clear();
                listeners = listen_on_all(address, count)?;
                outcome
            }
            Err(error) => Err(error),
        };
        if let Some(reply) = reply.transpose() {
            send_reply("raftring-perf", &control, reply);
        }
    }
}

/// Serves the one run that `raftring-perf follow` has handed over to this program.
///
/// # Errors
/// If another program has started it.
pub(crate) fn take_over(player: &dyn Player, args: &FollowArgs) -> Result<()> {
    let handover =
        env::var(HANDOVER).context("start raftring-perf follow, which starts this program for its runs")?;
    let (address, run): (SocketAddr, Run) = serde_json::from_str(&handover)?;
    let control = TcpStream::from(stdin().as_fd().try_clone_to_owned()?);
    let listeners = listen_on_all(address, run.count);
    let reply = listeners.and_then(|listeners| follow(player, args, &run, listeners, &control));
    send_reply(player.name(), &control, reply);
    Ok(())
}

fn hand_over(run: &Run, listeners: Vec<TcpListener>, control: &TcpStream) -> Result<()> {
    let name = run.program.as_str();
    // A leader can start no other program here.
    let baselines = Vec::from_iter(rivals::with_remote_followers());
    ensure!(
        baselines.contains(&name),
        "it has no followers for {name:?}, but only for raftring and {baselines:?}"
    );
    let address = listeners[0].local_addr()?;
    drop(listeners);
    let status = children::command(env::current_exe()?.with_file_name(name))
        .args(env::args_os().skip(1))
        .env(HANDOVER, serde_json::to_string(&(address, run))?)
        .stdin(OwnedFd::from(control.try_clone()?))
        .status()
        .with_context(|| {
            format!("cannot start {name}: copy it beside raftring-perf, or use perf/run.sh follow")
        })?;
    ensure!(status.success(), "{name} has ended with {status}");
    Ok(())
}

fn send_reply(program: &str, control: &TcpStream, reply: Result<Reply>) {
    let reply = reply.unwrap_or_else(|error| {
        complain(program, format_args!("{error:#}"));
        Reply::Failed(format!("{error:#}"))
    });
    // A leader that has ended does not wait for it.
    let _ = send_line(control, &reply);
}

/// Returns the next connection to any of `listeners`, with the position of that listener and the client's address.
fn accept(listeners: &[TcpListener]) -> Result<(usize, TcpStream, IpAddr)> {
    let mut polled = Vec::from_iter(listeners.iter().map(|listener| PollFd::new(listener, PollFlags::IN)));
    rustix::io::retry_on_intr(|| poll(&mut polled, None))?;
    let at =
        polled.iter().position(|listener| !listener.revents().is_empty()).context("no listener is ready")?;
    let (control, client) = listeners[at].accept()?;
    Ok((at, control, client.ip().to_canonical()))
}

fn listen_on_all(first: SocketAddr, count: usize) -> Result<Vec<TcpListener>> {
    (first.port()..=u16::MAX).take(count).map(|port| listen(SocketAddr::new(first.ip(), port))).collect()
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
    player: &dyn Player,
    args: &FollowArgs,
    run: &Run,
    listeners: Vec<TcpListener>,
    control: &TcpStream,
) -> Result<Reply> {
    ensure!(
        run.number > 0 && run.entries_per_message > 0,
        "the leader sent a run without a follower or entries"
    );
    let mut cores = match args.listen {
        _ if !args.cores.is_empty() => args.cores.concat(),
        (_, 1) => vec![rustix::thread::sched_getcpu()],
        _ => affinity::preferred(),
    };
    cores.truncate(run.count);
    let leader = control.peer_addr()?.ip().to_canonical();
    let (start, cpu) = (Instant::now(), cpu_ns());
    let stop = player
        .follow(run, Place { listeners, cores, spin: args.spin, driver: args.driver.driver(), leader })?;
    let measured = send_line(control, &Reply::Ready).and_then(|()| wait_for_end(control));
    let messages = stop();
    let (measured, messages) = (measured?, messages?);
    writeln!(
        Output::standard(),
        "{} from {leader}: {messages} messages in {:.1} s, {:.0} ns of CPU time per message, with {}",
        run.mode,
        start.elapsed().as_secs_f64(),
        (cpu_ns() - cpu) as f64 / messages.max(1) as f64,
        player.name()
    )?;
    Ok(Reply::Done { cpu_ns: measured })
}

/// Waits until the leader ends the control connection, or is silent. Returns the CPU time between its first and its last mark.
fn wait_for_end(mut control: &TcpStream) -> Result<u64> {
    control.set_read_timeout(Some(SILENCE_MAX))?;
    let (mut opened, mut measured) = (None, 0);
    let mut byte = [0];
    loop {
        match control.read(&mut byte) {
            Ok(0) => return Ok(measured),
            Ok(_) if byte == [HEARTBEAT] => {}
            Ok(_) => {
                let now = cpu_ns();
                measured = now - *opened.get_or_insert(now);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!("the leader was paused or cut off for {SILENCE_MAX:?}, so its run has ended here")
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => bail!("the leader ended during the run: {error}"),
        }
    }
}
