//! Applications that save snapshots, and sources that can be made to fail.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    Config, Cores, CoresConfig, Event, MemberId, Origin, Raft, SinkError, SnapshotFolder, SnapshotHandle,
    SnapshotSink, SnapshotSource, SnapshotStatus, Via,
};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Application, CORE_OPERATIONS, Member};

/// What the application does with a received database.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Saves {
    /// Saves it to a file.
    #[default]
    File,
    /// Provides no sink.
    Nothing,
    /// Reports a full disk when the sink is created (0) or after this many bytes.
    FullAt(u64),
    /// Fails at the end.
    NotCommitted,
    /// Panics after this many bytes.
    PanicAt(u64),
    /// Blocks in a write until `release` is set.
    Hang,
    /// Saves it to a file with a delay of 10 ms per write.
    Slowly,
}

/// An application with its own snapshot folder.
pub(crate) struct Saver {
    pub(crate) inner: Arc<Application>,
    pub(crate) folder: SnapshotFolder,
    path: PathBuf,
    pub(crate) saves: Mutex<Saves>,
    /// If set, `process` accepts no messages.
    pub(crate) leaves: AtomicBool,
    /// If set, `process` panics.
    pub(crate) panics: AtomicBool,
    /// That of the thread that has opened the last sink.
    pub(crate) nice: AtomicI32,
    pub(crate) release: Arc<AtomicBool>,
}

impl Saver {
    pub(crate) fn new() -> Arc<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("raftring-snapshot-{}-{number}", std::process::id()));
        let folder = SnapshotFolder::open(&path).expect("a folder").with_reserve(0, 0);
        Arc::new(Self {
            inner: Application::new(),
            folder,
            path,
            saves: Mutex::default(),
            leaves: AtomicBool::new(false),
            panics: AtomicBool::new(false),
            nice: AtomicI32::new(i32::MIN),
            release: Arc::default(),
        })
    }

    pub(crate) fn set(&self, saves: Saves) {
        *self.saves.lock().expect("no panic") = saves;
    }

    pub(crate) fn database(&self, index: u64) -> Option<Vec<u8>> {
        fs::read(self.folder.file(index)).ok()
    }

    /// Number of files in the folder, complete and partial.
    pub(crate) fn files(&self) -> usize {
        fs::read_dir(&self.path).expect("a folder").count()
    }

    pub(crate) fn statuses(&self) -> Vec<(MemberId, SnapshotStatus)> {
        self.inner.snapshots.lock().expect("no panic").clone()
    }

    pub(crate) fn count(&self, is: impl Fn(&Event) -> bool) -> usize {
        self.inner.events.lock().expect("no panic").iter().filter(|event| is(event)).count()
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.inner.events.lock().expect("no panic").clone()
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

impl Raft for Saver {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        assert!(!self.panics.load(Ordering::SeqCst), "planted");
        if !self.leaves.load(Ordering::SeqCst) {
            self.inner.process(origin, messages);
        }
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        self.inner.is_id_removed(id)
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inner.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inner.report_snapshot(id, status);
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        self.nice.store(nice(), Ordering::SeqCst);
        let saves = *self.saves.lock().expect("no panic");
        match saves {
            Saves::Nothing => return Err(SinkError::Unsupported),
            Saves::FullAt(0) => return Err(SinkError::Space),
            _ => {}
        }
        let file = Box::new(self.folder.sink(snapshot.snapshot_index())?);
        Ok(Box::new(FailingSink { file, saves, written: 0, release: Arc::clone(&self.release) }))
    }
}

/// A file sink that fails as configured.
struct FailingSink {
    file: Box<raftring::FileSink>,
    saves: Saves,
    written: u64,
    release: Arc<AtomicBool>,
}

impl SnapshotSink for FailingSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SinkError> {
        self.written += bytes.len() as u64;
        match self.saves {
            Saves::FullAt(max) if self.written > max => return Err(SinkError::Space),
            Saves::PanicAt(max) if self.written > max => panic!("planted"),
            Saves::Hang => wait_for(&self.release),
            Saves::Slowly => std::thread::sleep(Duration::from_millis(10)),
            _ => {}
        }
        self.file.write(bytes)
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        match self.saves {
            Saves::NotCommitted => Err(SinkError::Failed("planted".to_owned())),
            _ => self.file.commit(),
        }
    }
}

/// The priority of this thread.
pub(crate) fn nice() -> i32 {
    rustix::process::getpriority_process(None).expect("a thread may read its own")
}

fn wait_for(release: &AtomicBool) {
    while !release.load(Ordering::SeqCst) {
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// A database in memory whose bytes depend on their offset.
#[derive(Clone)]
pub(crate) struct Bits {
    pub(crate) bytes: Bytes,
    pub(crate) declared: u64,
    /// Reads at or beyond this offset fail.
    pub(crate) fails_at: u64,
    pub(crate) tag: Option<Vec<u8>>,
    /// Number of bytes read so far.
    pub(crate) read: Arc<AtomicU64>,
    /// That of the thread that has read last.
    pub(crate) nice: Arc<AtomicI32>,
    /// Reads beyond this offset block until `release` is set, except those for the checksum of a source with a tag.
    pub(crate) waits_at: u64,
    pub(crate) release: Arc<AtomicBool>,
}

impl Bits {
    pub(crate) fn new(len: usize) -> Self {
        Self {
            bytes: database(len),
            declared: len as u64,
            fails_at: u64::MAX,
            tag: None,
            read: Arc::default(),
            nice: Arc::new(AtomicI32::new(i32::MIN)),
            waits_at: u64::MAX,
            release: Arc::default(),
        }
    }

    pub(crate) fn tagged(len: usize) -> Self {
        Self { tag: Some(b"these bytes".to_vec()), ..Self::new(len) }
    }
}

/// Up to 40 MiB, each byte of which depends on its offset.
pub(crate) fn database(len: usize) -> Bytes {
    // A debug build would need a second to compute all bytes. The period is a prime, so it hides no wrong offset.
    const PERIOD: u64 = 250_007;
    static BYTES: LazyLock<Bytes> = LazyLock::new(|| {
        let period = Vec::from_iter((0..PERIOD).map(|n| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8));
        period.repeat((40_usize << 20).div_ceil(period.len())).into()
    });
    BYTES.slice(..len)
}

impl SnapshotSource for Bits {
    fn size(&self) -> u64 {
        self.declared
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let is_sending = self.tag.is_none()
            || (self.read.load(Ordering::SeqCst) >= self.declared && offset < self.declared);
        if is_sending && offset + buffer.len() as u64 > self.waits_at {
            wait_for(&self.release);
        }
        self.nice.store(nice(), Ordering::SeqCst);
        if offset >= self.fails_at {
            return Err(io::Error::other("planted"));
        }
        let rest = &self.bytes[self.bytes.len().min(offset as usize)..];
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        self.read.fetch_add(count as u64, Ordering::SeqCst);
        Ok(count)
    }

    fn tag(&self) -> Option<Vec<u8>> {
        self.tag.clone()
    }
}

/// A MsgSnap from one member to another.
pub(crate) fn snapshot(from: u64, to: u64, index: u64) -> Message {
    let metadata = SnapshotMetadata { index: Some(index), term: Some(3), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { data: Some(Bytes::from_static(b"members")), metadata: Some(metadata) };
    Message {
        r#type: Some(MessageType::MsgSnap as i32),
        from: Some(from),
        to: Some(to),
        term: Some(3),
        snapshot: Some(Box::new(snapshot)),
        ..Message::default()
    }
}

/// Two members that save snapshots; member 1 sends to member 2.
pub(crate) struct Two {
    pub(crate) cores: Cores,
    pub(crate) one: Member,
    pub(crate) two: Member,
    pub(crate) sender: Arc<Saver>,
    pub(crate) receiver: Arc<Saver>,
}

impl Two {
    pub(crate) fn start() -> Self {
        Self::start_with(&CoresConfig::default(), |_| ())
    }

    pub(crate) fn start_with(cores: &CoresConfig, adjust: impl Fn(&mut Config)) -> Self {
        let cores = Cores::start(cores).expect("cores start");
        let (sender, receiver) = (Saver::new(), Saver::new());
        let one = member(1, &cores, &sender, &adjust);
        let two = member(2, &cores, &receiver, &adjust);
        one.add(&two);
        two.add(&one);
        Self { cores, one, two, sender, receiver }
    }

    pub(crate) fn send(&self, index: u64, source: Bits) -> SnapshotHandle {
        self.one.transport().send_snapshot(snapshot(1, 2, index), source)
    }

    /// Asserts that the receiver got this snapshot with its message.
    pub(crate) fn assert_arrived(&self, index: u64, database: &[u8]) {
        let got = self.receiver.inner.next(PATIENCE).expect("the message");
        assert_eq!(got.origin, Origin { peer: MemberId(1), via: Via::Snapshot, proposals: false });
        assert_eq!(got.message.snapshot_index(), index);
        assert!(self.receiver.database(index).expect("the file") == database, "the same bytes");
    }

    /// Asserts that no transfer is in progress, that the receiver has `files` files, and that each snapshot
    /// was reported once.
    pub(crate) fn assert_over(&self, files: usize, statuses: &[SnapshotStatus]) {
        let reported: Vec<_> = self.sender.statuses().into_iter().map(|(_, status)| status).collect();
        assert_eq!(reported, statuses);
        wait_until("no transfer is in progress", || self.two.transport().receiving_snapshots().is_empty());
        wait_until("nothing is left", || self.receiver.files() == files);
    }
}

impl Drop for Two {
    fn drop(&mut self) {
        for saver in [&self.sender, &self.receiver] {
            saver.release.store(true, Ordering::SeqCst);
        }
        for member in [&self.one, &self.two] {
            let ended = member.transport().stop().wait(PATIENCE);
            assert!(ended || std::thread::panicking(), "it stops");
        }
        if !std::thread::panicking() {
            let left = |core| {
                // Not `core_stats`, because a test may have stopped the cores.
                let stats = self.cores.stats(core).expect("a core");
                // The core's own operations stay pending while it runs.
                (stats.tasks, stats.operations.saturating_sub(CORE_OPERATIONS), stats.blocks.out_bytes())
            };
            wait_until("nothing is left on any core", || {
                (0..self.cores.count()).all(|core| left(core) == (0, 0, 0))
            });
        }
    }
}

pub(crate) fn member(id: u64, cores: &Cores, saver: &Arc<Saver>, adjust: impl Fn(&mut Config)) -> Member {
    let address = "127.0.0.1:0".parse().expect("an address");
    let raft = Arc::clone(saver) as Arc<dyn Raft>;
    Member::start_as(id, cores, address, raft, Arc::clone(&saver.inner), adjust)
}
