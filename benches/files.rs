//! Times `Peers::send_file` on loopback, beside a plain copy over TCP with the same syncs.
//!
//!     cargo bench --bench files --features tls-ring [-- BYTES...]
//!
//! Both ends are in this process, and the files are in the target directory. Each transfer has a new connection.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{env, thread};

use raftring::snapshots::{FileSource, SnapshotFolder};
use raftring::{Config, Input, Inputs, Listen, Peers, Tls};

type Outcome<T> = Result<T, Box<dyn Error>>;

const SIZES: [u64; 3] = [1_000, 1_000_000, 1_000_000_000];
const ROUNDS: usize = 7;

/// A larger file has one round.
const REPEATED_BYTES_MAX: u64 = 1_000_000_000;

/// A `SnapshotFolder` syncs after so many bytes.
const SYNC_BYTES: usize = 8 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Returns the sender of two engines. The receiver confirms each file.
fn connect(directory: &Path, secret: Option<&Path>) -> Outcome<Peers> {
    let start = |id: u64| -> Outcome<_> {
        let mut config = Config::new(id, 0x1000);
        config.listen = Listen::Address("127.0.0.1:0".parse()?);
        config.tls = secret.map(Tls::from_secret_file);
        config.file_folder = Some(SnapshotFolder::open(directory.join("incoming"))?.with_reserve(0, 0));
        let (peers, mut inputs) = Inputs::<()>::start(config)?;
        thread::spawn(move || {
            while let Some(input) = inputs.recv() {
                if let Input::File { file, .. } = input {
                    file.confirm();
                }
            }
        });
        Ok(peers)
    };
    let (one, two) = (start(1)?, start(2)?);
    one.add_peer(2, [two.local_addrs()[0].to_string()])?;
    two.add_peer(1, [one.local_addrs()[0].to_string()])?;
    Ok(one)
}

fn send_file(peers: &Peers, path: &Path) -> Outcome<Duration> {
    let began = Instant::now();
    peers.send_file(2, "", FileSource::open(path)?).wait(Duration::MAX).ok_or("no outcome")??;
    Ok(began.elapsed())
}

/// The sender uses `sendfile`, and waits until the receiver has synced the copy.
fn copy_plainly(path: &Path) -> Outcome<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let copy = path.with_extension("copy");
    let receive = || -> io::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        let (mut socket, _) = listener.accept()?;
        let mut file = File::create(&copy)?;
        let mut unsynced = 0;
        while let count @ 1.. = socket.read(&mut buffer)? {
            file.write_all(&buffer[..count])?;
            unsynced += count;
            if unsynced >= SYNC_BYTES {
                file.sync_data()?;
                unsynced = 0;
            }
        }
        file.sync_all()?;
        socket.write_all(b"!")
    };
    let took = thread::scope(|scope| -> Outcome<_> {
        scope.spawn(receive);
        let began = Instant::now();
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        let file = File::open(path)?;
        while rustix::fs::sendfile(&socket, &file, None, 1 << 30)? > 0 {}
        socket.shutdown(Shutdown::Write)?;
        socket.read_exact(&mut [0])?;
        Ok(began.elapsed())
    })?;
    fs::remove_file(copy)?;
    Ok(took)
}

/// The removal of the last file must not slow the next transfer down.
fn settle(directory: &Path) -> Outcome<()> {
    while fs::read_dir(directory.join("incoming"))?.next().is_some() {
        thread::sleep(Duration::from_millis(1));
    }
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}

fn peak_memory_mb() -> Outcome<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0 / 1e6)
}

/// The median, and the range.
fn spread(values: impl Iterator<Item = f64>) -> String {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2}–{:.2})", values[values.len() / 2], values[0], values[values.len() - 1])
}

fn main() -> Outcome<()> {
    let given = env::args().skip(1).filter(|argument| argument != "--bench").map(|size| size.parse());
    let given = given.collect::<Result<Vec<u64>, _>>()?;
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let directory = scratch.path();
    let secret = directory.join("secret");
    fs::write(&secret, "5f".repeat(32))?;
    let senders = [connect(directory, None)?, connect(directory, Some(&secret))?];
    let memory_before = peak_memory_mb()?;
    println!("| bytes | plain copy, ms | `send_file` vs. the copy | with the secret |\n|---|---|---|---|");
    for &size in if given.is_empty() { &SIZES[..] } else { &given } {
        let path = directory.join("state");
        io::copy(&mut io::repeat(7).take(size), &mut File::create(&path)?)?;
        let mut rounds = Vec::new();
        for round in 0..if size > REPEATED_BYTES_MAX { 1 } else { ROUNDS } {
            let mut seconds = [0.0; 3];
            for player in (round..round + 3).map(|turn| turn % 3) {
                settle(directory)?;
                let took =
                    senders.get(player).map_or_else(|| copy_plainly(&path), |peers| send_file(peers, &path));
                seconds[player] = took?.as_secs_f64();
            }
            rounds.push(seconds);
        }
        let [plain, secure] =
            [0, 1].map(|player| spread(rounds.iter().map(|seconds| seconds[2] / seconds[player])));
        println!(
            "| {size} | {} | {plain} | {secure} |",
            spread(rounds.iter().map(|seconds| seconds[2] * 1e3))
        );
    }
    println!(
        "\nThe peak memory of all ends together has grown by {:.0} MB.",
        peak_memory_mb()? - memory_before
    );
    Ok(())
}
