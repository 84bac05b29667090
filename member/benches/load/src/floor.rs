//! The cost of the disk and the network alone. The first process sends all writes in flight to the others as one block. Each
//! process overwrites a part of its file with the block and calls fdatasync, and the first one waits for a majority.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use crate::meter::Load;
use crate::{DATA, Outcome, serve, unknown};

/// Blocks are written one after another, and start again at offset 0 before they would pass this size.
const FILE_BYTES: u64 = 4 << 20;

/// A follower tries to connect for 30 s.
const DIALS_MAX: usize = 3000;
const DIAL_PAUSE: Duration = Duration::from_millis(10);

/// A block starts with its length.
const HEADER_BYTES: usize = size_of::<u64>();

static PERSISTED: AtomicU64 = AtomicU64::new(0);

struct Log {
    file: File,
    offset: u64,
}

impl Log {
    fn create() -> io::Result<Self> {
        let mut file = File::create(DATA)?;
        // Page by page: a larger write may create large folios, which every fdatasync would write whole.
        (0..FILE_BYTES / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
        file.sync_all()?;
        Ok(Self { file, offset: 0 })
    }

    fn persist(&mut self, block: &[u8]) -> io::Result<()> {
        let length = block.len() as u64;
        if self.offset + length > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(block, self.offset)?;
        self.file.sync_data()?;
        self.offset += length;
        PERSISTED.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }
}

struct Follower {
    stream: TcpStream,
    /// Blocks that it has not acknowledged. An ack is one byte.
    unacked: usize,
}

pub(crate) fn run(number: usize, addresses: &[&str]) -> Outcome {
    let (leader, others) = addresses.split_first().ok_or("the leader has no address")?;
    let log = Log::create()?;
    if number == 0 { run_leader(leader, others.len(), log) } else { run_follower(leader, log) }
}

fn run_leader(address: &str, follower_count: usize, mut log: Log) -> Outcome {
    let listener = TcpListener::bind(address)?;
    let mut followers = Vec::new();
    for _ in 0..follower_count {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        followers.push(Follower { stream, unacked: 0 });
    }
    serve(|request| match request {
        ["status"] => print_status(true),
        ["write", load @ ..] => replicate(&mut log, &mut followers, Load::start(load)?),
        _ => unknown(request),
    })
}

fn run_follower(leader: &str, log: Log) -> Outcome {
    let dial = |_| TcpStream::connect(leader).inspect_err(|_| thread::sleep(DIAL_PAUSE)).ok();
    let stream = (0..DIALS_MAX).find_map(dial).ok_or("the leader does not listen")?;
    thread::spawn(move || {
        let Err(error) = follow(&stream, log);
        eprintln!("the follower stops: {error}");
        std::process::exit(1);
    });
    serve(|request| if request == ["status"] { print_status(false) } else { unknown(request) })
}

fn print_status(leads: bool) -> Outcome {
    Ok(writeln!(io::stdout(), "leads={leads} applied={}", PERSISTED.load(Ordering::Relaxed))?)
}

fn follow(mut stream: &TcpStream, mut log: Log) -> io::Result<std::convert::Infallible> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    let mut header = [0; HEADER_BYTES];
    let mut block = Vec::new();
    loop {
        reader.read_exact(&mut header)?;
        block.resize(u64::from_le_bytes(header) as usize, 0);
        reader.read_exact(&mut block)?;
        log.persist(&block)?;
        stream.write_all(&[1])?;
    }
}

fn replicate(log: &mut Log, followers: &mut [Follower], mut load: Load) -> Outcome {
    let block = load.data.repeat(load.in_flight);
    let message = [&(block.len() as u64).to_le_bytes()[..], &block].concat();
    let mut next = Some(Instant::now());
    while let Some(began) = next {
        for follower in followers.iter_mut() {
            follower.stream.write_all(&message)?;
            follower.unacked += 1;
        }
        log.persist(&block)?;
        while followers.iter().filter(|follower| follower.unacked == 0).count() < followers.len().div_ceil(2)
        {
            read_acks(followers)?;
        }
        next = load.meter.record(began, load.in_flight as u64);
    }
    Ok(())
}

/// Waits for at least one ack.
fn read_acks(followers: &mut [Follower]) -> Outcome {
    let mut sockets: Vec<_> =
        followers.iter().map(|follower| PollFd::new(&follower.stream, PollFlags::IN)).collect();
    poll(&mut sockets, None)?;
    let readable: Vec<_> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
    for (follower, _) in followers.iter_mut().zip(readable).filter(|(_, is_readable)| *is_readable) {
        match follower.stream.read(&mut [0; 256])? {
            0 => return Err("a follower has exited".into()),
            acks => follower.unacked -= acks,
        }
    }
    Ok(())
}
