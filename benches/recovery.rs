//! Measures how soon messages flow again after a fault of the network, beside a plain TCP connection.
//!
//! Each round is a process in its own network namespace, so it needs root, `unshare`, `ip` and `nft`. A sender sends a message every
//! 10 ms, with the time at which it was sent.

use std::error::Error;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use raftring::{Config, Input, Inputs, Listen, Priority};

const ROUNDS: u32 = 5;
const INTERVAL: Duration = Duration::from_millis(10);
const PARTITION: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The partition of each round lasts this much longer than the previous one, so that it ends at another phase of the dials.
const PHASE_STEP: Duration = Duration::from_millis(230);

const CHAIN: &str = "add table ip fault; add chain ip fault in { type filter hook input priority 0; }";
const DROP_ALL: &str = "add rule ip fault in drop";
const DROP_OLD_CONNECTIONS: &str =
    "add rule ip fault in tcp flags syn ct mark set 1; add rule ip fault in ct mark != 1 drop";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// When a message was sent and when it arrived, both since the start of the round.
type Arrival = (Duration, Duration);

fn stamp(start: Instant) -> [u8; 16] {
    start.elapsed().as_micros().to_be_bytes()
}

fn report(stamp: [u8; 16], start: Instant, arrivals: &Sender<Arrival>) {
    let sent = Duration::from_micros(u128::from_be_bytes(stamp) as u64);
    let _ = arrivals.send((sent, start.elapsed()));
}

fn start_raftring(start: Instant) -> Outcome<Receiver<Arrival>> {
    let start_member = |own: u64, peer: u64| -> Outcome<_> {
        let mut config = Config::new(own, 0x1000);
        config.listen = Listen::Address(format!("127.0.0.1:{}", 2380 + own).parse()?);
        let (peers, inputs) = Inputs::<()>::start(config)?;
        peers.transport().add_peer(peer, [format!("http://127.0.0.1:{}", 2380 + peer)])?;
        Ok((peers, inputs))
    };
    let (sender, mut inputs_of_sender) = start_member(1, 2)?;
    let (_, mut inputs_of_receiver) = start_member(2, 1)?;
    thread::spawn(move || {
        loop {
            let _ = sender.try_send(2, Priority::Urgent, stamp(start).to_vec());
            let next = Instant::now() + INTERVAL;
            while inputs_of_sender.recv_deadline(next).is_ok() {}
        }
    });
    let (arrivals, arrived) = mpsc::channel();
    thread::spawn(move || {
        while let Some(input) = inputs_of_receiver.recv() {
            if let Input::Message { bytes, .. } = input {
                report(bytes[..].try_into().expect("a stamp"), start, &arrivals);
            }
        }
    });
    Ok(arrived)
}

/// The kernel reports no error on this connection within a round, so a redial would never run.
fn start_plain_tcp(start: Instant) -> Outcome<Receiver<Arrival>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    sender.set_nodelay(true)?;
    let (mut receiver, _) = listener.accept()?;
    thread::spawn(move || {
        loop {
            sender.write_all(&stamp(start)).expect("the kernel keeps the connection");
            thread::sleep(INTERVAL);
        }
    });
    let (arrivals, arrived) = mpsc::channel();
    thread::spawn(move || {
        let mut stamp = [0; 16];
        while receiver.read_exact(&mut stamp).is_ok() {
            report(stamp, start, &arrivals);
        }
    });
    Ok(arrived)
}

fn run(program: &str, arguments: &[&str]) -> Outcome {
    let status = Command::new(program).args(arguments).status().map_err(|it| format!("{program}: {it}"))?;
    status.success().then_some(()).ok_or_else(|| format!("{program} has failed").into())
}

/// The time from `since` until the arrival of the first message that was sent after it.
fn pause(arrived: &Receiver<Arrival>, since: Duration) -> String {
    while let Ok((sent, arrival)) = arrived.recv_timeout(WAIT_MAX) {
        if sent >= since {
            return format!("{:.2} s", (arrival - since).as_secs_f64());
        }
    }
    format!("over {WAIT_MAX:?}")
}

fn measure(fault: &str, round: u32) -> Outcome {
    run("ip", &["link", "set", "lo", "up"])?;
    let start = Instant::now();
    let raftring = start_raftring(start)?;
    let plain = start_plain_tcp(start)?;
    raftring.recv_timeout(WAIT_MAX)?;
    thread::sleep(Duration::from_secs(2));
    run("nft", &[CHAIN])?;
    if fault == "partition" {
        run("nft", &[DROP_ALL])?;
        thread::sleep(PARTITION + PHASE_STEP * round);
        run("nft", &["flush ruleset"])?;
    } else {
        run("nft", &[DROP_OLD_CONNECTIONS])?;
    }
    let since = start.elapsed();
    println!("{fault}: raftring {}, plain TCP {}", pause(&raftring, since), pause(&plain, since));
    Ok(())
}

/// The rounds are idle most of the time, so all run at once.
fn main() -> Outcome {
    let namespace = fs::read_link("/proc/self/ns/net")?;
    if let [_, command, fault, round, outer_namespace] = &Vec::from_iter(env::args())[..]
        && command == "round"
    {
        assert_ne!(namespace, Path::new(outer_namespace), "a round must not cut the machine's network");
        return measure(fault, round.parse()?);
    }
    let mut rounds = Vec::new();
    for fault in ["partition", "firewall"] {
        for round in 0..ROUNDS {
            let mut command = Command::new("unshare");
            command.arg("--net").arg(env::current_exe()?).args(["round", fault, &round.to_string()]);
            command.arg(&namespace);
            rounds.push(command.stdout(Stdio::piped()).spawn()?);
        }
    }
    for round in rounds {
        let output = round.wait_with_output()?;
        if !output.status.success() {
            return Err("a round has failed: it needs root, `ip` and `nft`".into());
        }
        std::io::stdout().write_all(&output.stdout)?;
    }
    Ok(())
}
