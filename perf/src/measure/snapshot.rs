//! Measures a snapshot transfer: its speed, its memory use, and its effect on the latency of heartbeats.
//!
//! ```text
//!   host thread, every 250 us ─heartbeat─> transport 1 ══stream══> transport 2: process
//!                             └─stamp───> plain socket ──────────> plain thread (the control)
//!   file ──────────────────────────────> transport 1 ══POST══════> transport 2: file
//! ```
//!
//! With `--appends` a second thread sends appends instead of the file.
//!
//! The control uses the same machine at the same time under the same load, but not raftring. Delays that
//! affect both are caused by the machine.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hdrhistogram::Histogram;
use raftring::errors::SinkError;
use raftring::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::snapshots::{FileSource, SnapshotFolder, SnapshotSink};
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Placement, Raft, SnapshotStatus, Tls, Transport,
    Via,
};

use crate::affinity;
use crate::cli::SnapshotArgs;
use crate::machine::Machine;
use crate::measure::causes::Causes;
use crate::measure::certificate;
use crate::measure::clock::Clock;
use crate::measure::meter::histogram;
use crate::measure::outcome::{percentile_us, percentiles_us};
use crate::measure::scratch::Scratch;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::report::print_percentiles;
use crate::results::spread::Spread;

/// Interval between heartbeats: short enough for a p99.9 within three seconds.
const TICK: Duration = Duration::from_micros(250);

/// Appends that wait: more than the sockets take at once.
const WAITING_BYTES: usize = 8 << 20;

/// The percentile of the latencies that are compared.
const TAIL: f64 = 99.9;

/// Maximum additional memory of the process, for both ends together.
const EXTRA_BYTES_MAX: usize = 64 << 20;

/// Maximum relative deviation from the rate limit.
const RATE_TOLERANCE: f64 = 0.05;

/// Time limit for the members to connect.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Long enough for any realistic size and rate.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// Sends the database and prints the results; fails if it uses too much memory or misses its rate limit.
pub fn run(args: &SnapshotArgs, progress: &Progress) -> Result<()> {
    let scratch = Scratch::new(&args.dir)?;
    progress.say("writing the database");
    let file = scratch.path().join("source");
    if !args.appends {
        write_database(&file, args.mebibytes)?;
    }
    let stage = Stage::start(args, &scratch)?;
    let machine = Machine::watch(&args.cores);
    progress.say("heartbeats alone");
    let (alone, _) = stage.beat(args.alone, || false)?;

    let before = resident_bytes()?;
    let peak = Peak::watch(before);
    let (mut out, mut rounds) = (Output::standard(), Rounds::default());
    for round in 1..=args.rounds {
        let load = if args.appends { "appends" } else { "the snapshot" };
        progress.say(&format!("heartbeats beside {load}, round {round}"));
        let round = if args.appends { stage.appends(args.alone)? } else { stage.round(&file)? };
        rounds.add(&mut out, round)?;
    }
    let peak = peak.end();
    progress.clear();
    let extra = peak.saturating_sub(before);
    writeln!(
        out,
        "resident before {:.1} MiB, at most {:.1} MiB during: {:.1} MiB extra for both ends",
        mib(before),
        mib(peak),
        mib(extra)
    )?;
    print(&mut out, "alone", &alone)?;
    rounds.print(&mut out)?;
    write!(out, "{}", machine.summary())?;
    stage.stop()?;
    ensure!(extra < EXTRA_BYTES_MAX, "{} bytes extra are over {EXTRA_BYTES_MAX}", extra);
    args.rate.map_or(Ok(()), |limit| rounds.check_rate(&mut out, limit as f64))?;
    out.end()
}

/// One snapshot transfer and the latencies measured meanwhile.
struct Round {
    bytes: u64,
    took: Duration,
    beats: Beats,
}

/// All of them.
#[derive(Default)]
struct Rounds {
    bytes_per_second: Vec<f64>,
    /// The p99.9 of the heartbeats divided by that of the control, for each round.
    ratios: Vec<f64>,
    all: Option<Beats>,
}

impl Rounds {
    fn add(&mut self, out: &mut impl Write, round: Round) -> Result<()> {
        let rate = round.bytes as f64 / round.took.as_secs_f64();
        write!(
            out,
            "{} MiB in {:.2} s: {:.1} MB/s; ",
            round.bytes >> 20,
            round.took.as_secs_f64(),
            rate / 1e6
        )?;
        if let Some((heartbeat, control)) = round.beats.tails_us() {
            let ratio = heartbeat / control;
            writeln!(
                out,
                "p99.9 of heartbeats {heartbeat:.1} us, of the control {control:.1} us, ratio {ratio:.2}"
            )?;
            self.ratios.push(ratio);
        } else {
            writeln!(out, "{} heartbeats are too few for a p99.9", round.beats.heartbeats.len())?;
        }
        self.bytes_per_second.push(rate);
        match &mut self.all {
            None => self.all = Some(round.beats),
            Some(all) => {
                all.heartbeats.add(&round.beats.heartbeats)?;
                all.control.add(&round.beats.control)?;
            }
        }
        Ok(())
    }

    fn print(&self, out: &mut impl Write) -> Result<()> {
        let all = self.all.as_ref().context("no round")?;
        print(out, "beside", all)?;
        let Some((heartbeat, control)) = all.tails_us() else { return Ok(()) };
        let each = Spread::of(self.ratios.clone()).map_or(String::new(), |ratio| {
            format!("{:.2} [{:.2}..{:.2}], ", ratio.median, ratio.min, ratio.max)
        });
        writeln!(
            out,
            "p99.9 of heartbeats by that of the control: {each}{:.2} over all rounds",
            heartbeat / control
        )?;
        Ok(())
    }

    fn check_rate(&self, out: &mut impl Write, limit: f64) -> Result<()> {
        for rate in &self.bytes_per_second {
            let off = (rate / limit - 1.0).abs();
            writeln!(out, "limit {:.1} MB/s: off by {:.2} %", limit / 1e6, off * 100.0)?;
            ensure!(off <= RATE_TOLERANCE, "the rate is off by {:.1} %", off * 100.0);
        }
        Ok(())
    }
}

/// Latencies of heartbeats and control messages sent at the same times.
struct Beats {
    heartbeats: Histogram<u64>,
    control: Histogram<u64>,
}

impl Beats {
    /// The tail of the heartbeats and that of the control, if there are enough of them.
    fn tails_us(&self) -> Option<(f64, f64)> {
        percentile_us(&self.heartbeats, TAIL).zip(percentile_us(&self.control, TAIL))
    }
}

fn print(out: &mut impl Write, what: &str, beats: &Beats) -> Result<()> {
    for (name, latencies) in [("heartbeat", &beats.heartbeats), ("control", &beats.control)] {
        writeln!(out, "{name} {what}: {} of them", latencies.len())?;
        print_percentiles(out, &format!("{name} {what}"), &percentiles_us(latencies))?;
    }
    Ok(())
}

/// Two transports, and a plain socket.
struct Stage {
    one: Transport,
    two: Transport,
    cores: Cores,
    folder: SnapshotFolder,
    receiver: Arc<Host>,
    control: TcpStream,
    controlled: Arc<Mutex<Histogram<u64>>>,
    clock: Clock,
}

impl Stage {
    fn start(args: &SnapshotArgs, scratch: &Scratch) -> Result<Self> {
        let clock = Clock::start();
        let folder = SnapshotFolder::open(scratch.path().join("received"))?.with_reserve(1 << 30, 0);
        let mut config = CoresConfig::on(args.cores.to_vec());
        config.snapshot_bytes_per_second_max = args.rate;
        config.spin = args.spin;
        let cores = Cores::start(&config)?;
        let (sender, receiver) = (Host::new(&folder, clock), Host::new(&folder, clock));
        let tls = if args.tls { Some(certificate::make(&scratch.path().join("tls"))?) } else { None };
        let causes = Causes::default();
        let one = member(1, &cores, 0, &sender, tls.clone(), &causes)?;
        let two = member(2, &cores, args.cores.len() - 1, &receiver, tls, &causes)?;
        one.add_peer(2, [url(&two, args.tls)?])?;
        two.add_peer(1, [url(&one, args.tls)?])?;
        causes.wait_until("the two members connect", CONNECT_MAX, || {
            one.active_since(2).is_some() && two.active_since(1).is_some()
        })?;
        let last = args.cores[args.cores.len() - 1];
        let (control, controlled) = start_control(clock, last)?;
        Ok(Self { one, two, cores, folder, receiver, control, controlled, clock })
    }

    /// Sends the database once.
    fn round(&self, file: &Path) -> Result<Round> {
        let began = Instant::now();
        let handle = self.one.send_snapshot(snapshot(), FileSource::open(file)?);
        let (beats, ended) = self.beat(TIMEOUT, || handle.outcome().is_some())?;
        let took = ended.duration_since(began);
        handle.outcome().context("the snapshot did not end")?.context("the snapshot failed")?;
        let arrived = self.folder.file(INDEX);
        let bytes = fs::metadata(&arrived).context("it did not arrive")?.len();
        ensure!(bytes == handle.size(), "{bytes} bytes arrived of {}", handle.size());
        // Each round writes a new file.
        fs::remove_file(&arrived).context("it cannot be removed")?;
        Ok(Round { bytes, took, beats })
    }

    /// Sends appends for a while. Some always wait in the queue.
    fn appends(&self, time: Duration) -> Result<Round> {
        self.receiver.appended.store(0, Ordering::Relaxed);
        let (is_over, append, began) = (AtomicBool::new(false), append(), Instant::now());
        let (beats, ended) = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    if self.one.queued(2).1 < WAITING_BYTES {
                        self.one.send_ref([&append]);
                    } else {
                        thread::sleep(TICK);
                    }
                }
            });
            let beats = self.beat(time, || false);
            is_over.store(true, Ordering::Relaxed);
            beats
        })?;
        let bytes = self.receiver.appended.load(Ordering::Relaxed);
        Ok(Round { bytes, took: ended.duration_since(began), beats })
    }

    /// Sends heartbeats and control messages until `is_over`, at most for `time`; returns the latencies and
    /// the end time.
    fn beat(&self, time: Duration, is_over: impl Fn() -> bool) -> Result<(Beats, Instant)> {
        lock(&self.receiver.latencies).reset();
        lock(&self.controlled).reset();
        let until = Instant::now() + time;
        let mut next = self.clock.now();
        let mut ours_first = false;
        while Instant::now() < until && !is_over() {
            ours_first = !ours_first;
            if ours_first {
                self.one.send([heartbeat(self.clock.now())]);
            }
            (&self.control).write_all(&self.clock.now().to_be_bytes())?;
            if !ours_first {
                self.one.send([heartbeat(self.clock.now())]);
            }
            next = self.clock.now().max(next + TICK.as_nanos() as u64);
            self.clock.sleep_until(next);
        }
        let ended = Instant::now();
        // Wait for messages in flight.
        thread::sleep(Duration::from_millis(200));
        let heartbeats = lock(&self.receiver.latencies).clone();
        Ok((Beats { heartbeats, control: lock(&self.controlled).clone() }, ended))
    }

    fn stop(self) -> Result<()> {
        for transport in [&self.one, &self.two] {
            ensure!(transport.stop().wait(Duration::from_secs(10)), "a transport does not stop");
        }
        self.cores.stop();
        Ok(())
    }
}

/// The control: a plain socket pair with a reading thread on the receiver's core, where it is delayed by the
/// same load as the heartbeats.
fn start_control(clock: Clock, core: usize) -> Result<(TcpStream, Arc<Mutex<Histogram<u64>>>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let stream = TcpStream::connect(listener.local_addr()?)?;
    stream.set_nodelay(true)?;
    let (mut other, _) = listener.accept()?;
    let latencies = Arc::new(Mutex::new(histogram()));
    let of_thread = Arc::clone(&latencies);
    thread::spawn(move || {
        // If pinning fails, the thread runs on any CPU.
        let _ = affinity::pin(core);
        let mut stamp = [0; 8];
        while other.read_exact(&mut stamp).is_ok() {
            let latency = clock.now().saturating_sub(u64::from_be_bytes(stamp));
            lock(&of_thread).saturating_record(latency.max(1));
        }
    });
    Ok((stream, latencies))
}

fn member(
    id: u64,
    cores: &Cores,
    core: usize,
    host: &Arc<Host>,
    tls: Option<Tls>,
    causes: &Causes,
) -> Result<Transport> {
    let mut config = Config::new(id, 0x1a2b);
    config.listen = Listen::Address("127.0.0.1:0".parse()?);
    config.placement = Placement::Core(core);
    config.observer = causes.observer();
    config.tls = tls;
    Ok(Transport::start(config, cores, Arc::clone(host) as Arc<dyn Raft>)?)
}

fn url(transport: &Transport, is_secure: bool) -> Result<String> {
    let scheme = if is_secure { "https" } else { "http" };
    Ok(format!("{scheme}://{}", transport.local_addr().context("it does not listen")?))
}

const INDEX: u64 = 1;

fn snapshot() -> Message {
    let metadata = SnapshotMetadata { index: Some(INDEX), term: Some(1), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    let kind = Some(MessageType::MsgSnap as i32);
    let (to, from) = (Some(2), Some(1));
    Message { r#type: kind, to, from, snapshot: Some(Box::new(snapshot)), ..Message::default() }
}

fn append() -> Message {
    let data = Some(Bytes::from(vec![7; 1 << 20]));
    let entry = Entry { r#type: Some(0), term: Some(1), index: Some(1), data };
    let (kind, zero) = (Some(MessageType::MsgApp as i32), Some(0));
    let (to, from, entries) = (Some(2), Some(1), vec![entry]);
    Message {
        r#type: kind,
        to,
        from,
        term: Some(1),
        log_term: zero,
        index: zero,
        commit: zero,
        entries,
        ..Message::default()
    }
}

fn heartbeat(stamp: u64) -> Message {
    let context = Some(Bytes::copy_from_slice(&stamp.to_be_bytes()));
    let kind = Some(MessageType::MsgHeartbeat as i32);
    Message { r#type: kind, to: Some(2), from: Some(1), context, ..Message::default() }
}

/// An application that measures heartbeats and saves databases.
struct Host {
    folder: SnapshotFolder,
    clock: Clock,
    latencies: Mutex<Histogram<u64>>,
    /// Bytes of appended entries.
    appended: AtomicU64,
}

impl Host {
    fn new(folder: &SnapshotFolder, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            folder: folder.clone(),
            clock,
            latencies: Mutex::new(histogram()),
            appended: AtomicU64::new(0),
        })
    }
}

impl Raft for Host {
    fn process(&self, from: Origin, messages: &mut Vec<Message>) {
        let now = self.clock.now();
        for message in messages.drain(..).filter(|_| from.via != Via::Snapshot) {
            let bytes: usize = message.entries.iter().map(|entry| entry.data().len()).sum();
            self.appended.fetch_add(bytes as u64, Ordering::Relaxed);
            let stamp = message.context.as_deref().and_then(|context| context.try_into().ok());
            if let Some(stamp) = stamp.map(u64::from_be_bytes) {
                lock(&self.latencies).saturating_record(now.saturating_sub(stamp).max(1));
            }
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        Ok(Box::new(self.folder.sink(snapshot.snapshot_index())?))
    }
}

/// Writes incompressible data.
fn write_database(path: &Path, mebibytes: u64) -> Result<()> {
    let mut file = File::create(path)?;
    let mut block = vec![0; 1 << 20];
    let mut state = 1_u64;
    for _ in 0..mebibytes {
        for word in block.as_chunks_mut().0 {
            state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            *word = state.to_be_bytes();
        }
        file.write_all(&block)?;
    }
    file.sync_all().context("the disk is full or slow")
}

/// Samples the memory use every 10 ms.
struct Peak {
    over: Arc<AtomicBool>,
    peak: Arc<AtomicUsize>,
}

impl Peak {
    fn watch(before: usize) -> Self {
        let (over, peak) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(before)));
        let (of_thread, peak_of_thread) = (Arc::clone(&over), Arc::clone(&peak));
        thread::spawn(move || {
            while !of_thread.load(Ordering::Relaxed) {
                peak_of_thread.fetch_max(resident_bytes().unwrap_or(0), Ordering::Relaxed);
                thread::sleep(Duration::from_millis(10));
            }
        });
        Self { over, peak }
    }

    fn end(self) -> usize {
        self.over.store(true, Ordering::Relaxed);
        self.peak.load(Ordering::Relaxed)
    }
}

fn resident_bytes() -> Result<usize> {
    let status = fs::read_to_string("/proc/self/status").context("no /proc")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<usize>()? << 10)
}

fn mib(bytes: usize) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
