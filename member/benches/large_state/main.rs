//! What a write costs when the state is large, with default settings and writes of 4 KiB.
//!
//! ```sh
//! cargo bench --profile release --package raftring-member --bench large_state [-- memory|redb MEGABYTES...]
//! ```
//!
//! One member fills its state, and then overwrites it. After that a second process joins it, under a third of the rate that
//! was reached. Each row is measured in its own process, with its files in `TMPDIR`, which must be on the disk to measure.

mod machines;

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use machines::{DATABASE_BYTES, InMemory, OnRedb, RESTORES, Store, VALUE_BYTES};
use raftring_member::{Config, Member, Pending};

const IN_FLIGHT: usize = 256;

/// The measured writes have twice the size of the state, and at least this, so that they include several checkpoints.
const MEASURED_BYTES_MIN: u64 = 1_000_000_000;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> Result<()> {
    let arguments: Vec<_> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `cargo test --all-targets` runs this too, without the flag.
        [] if !env::args().any(|argument| argument == "--bench") => Ok(()),
        [] => table(&["memory", "redb"], &["200", "2000"]),
        [kind @ ("memory" | "redb"), ref sizes @ ..] => table(&[kind], sizes),
        ["row", "memory", size] => row::<InMemory>("memory", size.parse()?),
        ["row", "redb", size] => row::<OnRedb>("redb", size.parse()?),
        ["join", "memory", dir, url, leader] => join::<InMemory>(dir, url, leader),
        ["join", "redb", dir, url, leader] => join::<OnRedb>(dir, url, leader),
        _ => Err("give nothing, or `memory` or `redb` and sizes in MB".into()),
    }
}

fn table(kinds: &[&str], sizes: &[&str]) -> Result<()> {
    println!(
        "| state | MB | writes/s | written per byte | longest pause | failed | peak memory | join | snapshots | its memory |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for (kind, size) in kinds.iter().flat_map(|kind| sizes.iter().map(move |size| (kind, size))) {
        if !Command::new(env::current_exe()?).args(["row", kind, size]).status()?.success() {
            return Err(format!("{kind} with {size} MB has failed").into());
        }
    }
    Ok(())
}

fn row<S: Store>(kind: &str, megabytes: u64) -> Result<()> {
    let (root, [url, other]) = (tempfile::tempdir()?, [free_url()?, free_url()?]);
    let dir = root.path().join("leader");
    // A cluster of one admits a member only after a restart with its URL.
    drop(Member::open(&dir, Config::new("large", &url, [&url]), S::open(&dir)?)?);
    let member = Member::open(&dir, Config::new("large", &url, [&other]), S::open(&dir)?)?;
    let mut load = Load::new(member, megabytes * 1_000_000 / VALUE_BYTES as u64);
    load.write(load.keys);

    let count = (2 * load.keys).max(MEASURED_BYTES_MIN / VALUE_BYTES as u64);
    let (written, began) = (written_by_member()?, Instant::now());
    load.write(count);
    let rate = count as f64 / began.elapsed().as_secs_f64();
    let per_byte = (written_by_member()? - written) as f64 / (count * VALUE_BYTES as u64) as f64;
    let pause = load.longest_pause;

    let mut joiner = Command::new(env::current_exe()?);
    joiner.args(["join", kind]).arg(root.path().join("joiner")).args([&other, &url]);
    let mut joiner = joiner.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let output = joiner.stdout.take().ok_or("no pipe")?;
    let joins = thread::spawn(move || BufReader::new(output).lines().next());
    let (began, first) = (Instant::now(), load.sent);
    while !joins.is_finished() {
        let due = first + (began.elapsed().as_secs_f64() * rate / 3.0) as u64;
        load.write(due.saturating_sub(load.sent).min(IN_FLIGHT as u64));
        thread::sleep(Duration::from_millis(1));
    }
    let joined = joins.join().ok().flatten().ok_or("the second member has not joined")??;
    println!(
        "| {kind} | {megabytes} | {rate:.0} | {per_byte:.2} | {pause:.2?} | {} | {} MiB | {:.1?} | {joined} |",
        load.failed,
        peak_mebibytes()?,
        began.elapsed()
    );
    drop(load);
    Ok(joiner.wait().map(drop)?)
}

/// Prints its columns when it votes, and runs until its input closes.
fn join<S: Store>(dir: &str, url: &str, leader: &str) -> Result<()> {
    let _member = Member::open(dir, Config::new("large", url, [leader]), S::open(Path::new(dir))?)?;
    println!("{} | {} MiB", RESTORES.load(Relaxed), peak_mebibytes()?);
    Ok(io::read_to_string(io::stdin()).map(drop)?)
}

/// Writes all keys in order, again and again.
struct Load<S: Store> {
    member: Member<S>,
    keys: u64,
    sent: u64,
    failed: u64,
    longest_pause: Duration,
}

impl<S: Store> Load<S> {
    const fn new(member: Member<S>, keys: u64) -> Self {
        Self { member, keys, sent: 0, failed: 0, longest_pause: Duration::ZERO }
    }

    fn write(&mut self, count: u64) {
        let mut open = VecDeque::new();
        for _ in 0..count {
            let mut value = vec![self.sent as u8; VALUE_BYTES];
            value[..8].copy_from_slice(&(self.sent % self.keys).to_le_bytes());
            open.push_back(self.member.write(value));
            self.sent += 1;
            let oldest = open.drain(..open.len().saturating_sub(IN_FLIGHT - 1)).next();
            oldest.into_iter().for_each(|write| self.wait(write));
        }
        open.into_iter().for_each(|write| self.wait(write));
    }

    fn wait(&mut self, write: Pending<()>) {
        let began = Instant::now();
        self.failed += u64::from(write.wait().is_err());
        self.longest_pause = self.longest_pause.max(began.elapsed());
    }
}

fn free_url() -> io::Result<String> {
    Ok(format!("http://{}", TcpListener::bind("127.0.0.1:0")?.local_addr()?))
}

/// The bytes of all `write` and `pwrite` calls of this process, without those of redb.
fn written_by_member() -> Result<u64> {
    Ok(number_in("/proc/self/io", "wchar:")? - DATABASE_BYTES.load(Relaxed))
}

fn peak_mebibytes() -> Result<u64> {
    Ok(number_in("/proc/self/status", "VmHWM:")? >> 10)
}

fn number_in(file: &str, name: &str) -> Result<u64> {
    let text = fs::read_to_string(file)?;
    let number = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(number.ok_or("no such line")?.parse()?)
}
