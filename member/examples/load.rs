//! Measures writes of 256 bytes at the leader of three processes, with 1, 16 and 128 clients.
//!
//! ```sh
//! cargo run --release --example load -- [FOLDER [SECONDS]]
//! ```
//!
//! The members keep their files below `FOLDER`, by default the current one, and remove them at the end. Each figure takes
//! `SECONDS`, by default 5. Clients are tasks on one thread of the leader's process; each waits for its answer before it
//! writes again.

use std::collections::HashMap;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, process};

use raftring_member::{Config, Entry, Member, StateMachine};

const CLIENTS: [u64; 3] = [1, 16, 128];
const WRITE_BYTES: usize = 256;
const KEYS: u64 = 10_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The last write for each key, which is its first eight bytes.
#[derive(Clone, Default)]
struct Map(HashMap<[u8; 8], Vec<u8>>);

impl Map {
    fn set(&mut self, write: &[u8]) {
        self.0.insert(write.first_chunk().copied().unwrap_or_default(), write.to_vec());
    }
}

impl StateMachine for Map {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.set(write.data);
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.values().try_for_each(|write| to.write_all(write))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let (mut map, mut bytes) = (Self::default(), Vec::new());
        from.read_to_end(&mut bytes)?;
        bytes.chunks(WRITE_BYTES).for_each(|write| map.set(write));
        Ok(map)
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

fn main() -> Outcome {
    let arguments: Vec<_> = env::args().skip(1).collect();
    match &arguments[..] {
        [flag, folder, seconds, urls @ ..] if flag == "--member" => member(folder, seconds.parse()?, urls),
        [] => cluster(".", 5.0),
        [folder] if !folder.starts_with('-') => cluster(folder, 5.0),
        [folder, seconds] => cluster(folder, seconds.parse()?),
        _ => Err("usage: load [FOLDER [SECONDS]]".into()),
    }
}

/// Starts the members, and prints what their leader prints.
fn cluster(folder: &str, seconds: f64) -> Outcome {
    let folder = tempfile::Builder::new().prefix("raftring-load").tempdir_in(folder)?;
    let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
    let urls: io::Result<Vec<_>> =
        ports.into_iter().map(|port| Ok(format!("http://{}", port?.local_addr()?))).collect();
    let mut urls = urls?;
    // The lowest URL founds the cluster, and leads it.
    urls.sort();
    let mut members = Vec::new();
    for (at, url) in urls.iter().enumerate() {
        let mut command = Command::new(env::current_exe()?);
        command.arg("--member").arg(folder.path().join(at.to_string())).arg(seconds.to_string()).arg(url);
        members.push(command.args(&urls).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    }
    for line in BufReader::new(members[0].stdout.take().ok_or("no output")?).lines() {
        println!("{}", line?);
    }
    let mut have_succeeded = true;
    for mut member in members {
        // This closes its input.
        have_succeeded &= member.wait()?.success();
    }
    if have_succeeded { Ok(()) } else { Err("a member has failed".into()) }
}

fn member(folder: &str, seconds: f64, urls: &[String]) -> Outcome {
    let [url, first, ..] = urls else { process::exit(2) };
    let member = Member::open(folder, Config::new("load", url, urls), Map::default())?;
    if url != first {
        io::stdin().lines().count();
        return Ok(());
    }
    let (runtime, time) =
        (tokio::runtime::Builder::new_current_thread().build()?, Duration::try_from_secs_f64(seconds)?);
    println!("clients   writes/s   p50 ms   p99 ms");
    for clients in CLIENTS {
        runtime.block_on(measure(&member, clients, time / 5))?;
        let began = Instant::now();
        let mut times = runtime.block_on(measure(&member, clients, time))?;
        let rate = times.len() as f64 / began.elapsed().as_secs_f64();
        times.sort();
        let millis = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
        let note =
            if member.status().leader.as_ref() == Some(url) { "" } else { "   (another member leads)" };
        println!("{clients:7} {rate:10.0} {:8.3} {:8.3}{note}", millis(50), millis(99));
    }
    Ok(())
}

/// Returns how long each write took.
async fn measure(member: &Member<Map>, clients: u64, time: Duration) -> Outcome<Vec<Duration>> {
    let end = Instant::now() + time;
    let client = |client: u64| {
        let member = member.clone();
        tokio::spawn(async move {
            let mut times = Vec::new();
            while times.is_empty() || Instant::now() < end {
                let mut write = vec![b'v'; WRITE_BYTES];
                write[..8].copy_from_slice(&((times.len() as u64 * clients + client) % KEYS).to_le_bytes());
                let began = Instant::now();
                member.write(write).await?;
                times.push(began.elapsed());
            }
            Ok::<_, raftring_member::Error>(times)
        })
    };
    let mut times = Vec::new();
    for task in Vec::from_iter((0..clients).map(client)) {
        times.extend(task.await??);
    }
    Ok(times)
}
