//! The files of engines.

use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};

use raftring::errors::FileRefusal;
use raftring::snapshots::{ChunkSource, FileSource, MemorySource, ReceivedFile, SnapshotFolder};
use raftring::{
    Bytes, Config, Cores, CoresConfig, Engine, Input, Inputs, Listen, MemberId, Peers, Priority, SinkFailure,
    SnapshotError, SnapshotHandle, StartError, Transport,
};
use raftring_testkit::{PATIENCE, mode, wait_until};
use tempfile::TempDir;

use super::changes::{DAMAGES, part_in};
use super::resume::Proxy;
use crate::common::{CLUSTER, disable_timeouts};

struct Node {
    peers: Peers,
    inputs: Inputs,
    folder: TempDir,
}

fn config(id: u64, folder: &Path) -> Config {
    let mut config = Config::new(id, CLUSTER);
    disable_timeouts(&mut config);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config.file_folder = Some(SnapshotFolder::open(folder).expect("a folder").with_reserve(0, 0));
    config.snapshot_low_priority = false;
    config
}

fn add(at: &Transport, peer: &Transport) {
    at.add_peer(peer.id(), [format!("http://{}", peer.local_addrs()[0])]).expect("a valid peer");
}

impl Node {
    fn start(id: u64, adjust: impl FnOnce(&mut Config)) -> Self {
        let folder = TempDir::new().expect("a directory");
        let mut config = config(id, folder.path());
        adjust(&mut config);
        let (peers, inputs) = Inputs::start(config).expect("it starts");
        Self { peers, inputs, folder }
    }

    fn until<T>(&mut self, mut pick: impl FnMut(Input) -> Option<T>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(picked) = pick(self.inputs.recv_deadline(deadline).expect("an input")) {
                return picked;
            }
        }
    }

    fn file(&mut self) -> (Bytes, ReceivedFile) {
        self.until(|input| match input {
            Input::File { from: MemberId(1), message, file } => Some((message, file)),
            _ => None,
        })
    }

    fn files(&self) -> usize {
        fs::read_dir(self.folder.path()).expect("a folder").count()
    }

    fn wait_until_empty(&self) {
        wait_until("the folder is empty", || self.files() == 0);
    }
}

/// `adjust` changes the settings of the receiver.
fn pair(adjust: impl FnOnce(&mut Config)) -> [Node; 2] {
    let nodes = [Node::start(1, |_| ()), Node::start(2, adjust)];
    add(nodes[0].peers.transport(), nodes[1].peers.transport());
    add(nodes[1].peers.transport(), nodes[0].peers.transport());
    nodes
}

fn outcome(handle: &SnapshotHandle) -> Result<(), SnapshotError> {
    handle.wait(PATIENCE).expect("an outcome")
}

fn content(size: usize) -> Bytes {
    (0..size as u32).map(|at| (at.wrapping_mul(0x9e37_79b9) >> 24) as u8).collect()
}

fn in_chunks(bytes: Bytes) -> ChunkSource {
    ChunkSource::new(move |file| {
        let (start, rest) = bytes.split_at(bytes.len() / 2);
        start.chunks(70_001).chain([&[][..], rest]).try_for_each(|chunk| file.write_all(chunk))
    })
}

#[test]
fn each_source_arrives_whole_and_its_sender_learns_that_only_after_the_confirmation() {
    let [one, mut two] = pair(|_| ());
    for size in [0, 1, 64 << 10, (1 << 20) + 1] {
        let bytes = content(size);
        let path = one.folder.path().join("state");
        fs::write(&path, &bytes).expect("it is written");
        let sends: [&dyn Fn() -> SnapshotHandle; 3] = [
            &|| one.peers.send_file(2, "../index", FileSource::open(&path).expect("a file")),
            &|| one.peers.send_file(2, "../index", MemorySource::new(bytes.clone())),
            &|| one.peers.send_file(2, "../index", in_chunks(bytes.clone())),
        ];
        for send in sends {
            let handle = send();
            let (message, file) = two.file();
            assert_eq!(message, "../index");
            assert_eq!((file.path().parent(), mode(file.path())), (Some(two.folder.path()), 0o600));
            assert!(fs::read(file.path()).expect("a file") == bytes, "{size} bytes");
            assert_eq!(handle.outcome(), None);
            file.confirm();
            assert_eq!((outcome(&handle), handle.sent()), (Ok(()), size as u64));
        }
    }
    two.wait_until_empty();
}

#[cfg(feature = "zstd")]
#[test]
fn a_compressed_file_that_is_renamed_stays() {
    let mut nodes =
        [1, 2].map(|id| Node::start(id, |config| config.compression = raftring::Compression::All));
    let [one, two] = &mut nodes;
    add(one.peers.transport(), two.peers.transport());
    add(two.peers.transport(), one.peers.transport());
    let kept = two.folder.path().join("kept");
    let bytes = Bytes::from(vec![7; 1 << 20]);
    let is_compressed = |line: &str| line.starts_with("raftring_compress") && line.ends_with(" 1048576");
    wait_until("a file is compressed, which needs the link", || {
        let handle = one.peers.send_file(2, "", MemorySource::new(bytes.clone()));
        let (_, file) = two.file();
        fs::rename(file.path(), &kept).expect("it is renamed");
        file.confirm();
        assert_eq!(outcome(&handle), Ok(()));
        one.peers.metrics_text().lines().any(is_compressed)
    });
    assert!(two.peers.stop().wait());
    assert!(fs::read(kept).expect("it is kept") == bytes);
}

#[test]
fn each_refusal_has_its_error_and_leaves_nothing() {
    let refused = |adjust: fn(&mut Config), prepare: fn(&Peers)| {
        let [one, two] = pair(adjust);
        prepare(&two.peers);
        let errors = [
            outcome(&one.peers.send_file(2, "", MemorySource::new(content(2_000_000)))),
            outcome(&one.peers.send_file(2, "", in_chunks(content(2_000_000)))),
        ];
        two.wait_until_empty();
        assert_eq!(errors[0], errors[1]);
        errors[0].clone().expect_err("it is refused")
    };
    assert_eq!(
        refused(|config| config.file_folder = None, |_| ()),
        SnapshotError::File(FileRefusal::NoFolder)
    );
    let too_large = refused(|config| config.snapshot_bytes_max = 1_999_999, |_| ());
    assert_eq!(too_large, SnapshotError::File(FileRefusal::TooLarge));
    let fill = |config: &mut Config| {
        config.file_folder = config.file_folder.take().map(|it| it.with_reserve(0, 101))
    };
    assert_eq!(refused(fill, |_| ()).sink_failure(), Some(SinkFailure::Space));
    assert_eq!(refused(|_| (), |two| drop(two.remove_peer(1))), SnapshotError::MemberRemoved);

    let [one, stranger] = [1, 3].map(|id| Node::start(id, |_| ()));
    let send = || outcome(&one.peers.send_file(3, "", MemorySource::new("state")));
    assert_eq!(send(), Err(SnapshotError::UnknownPeer));
    add(one.peers.transport(), stranger.peers.transport());
    assert_eq!(send(), Err(SnapshotError::File(FileRefusal::NotAdded)));
}

#[test]
fn a_transport_of_raft_takes_no_files_and_no_settings_for_them() {
    let one = Node::start(1, |_| ());
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let start = |adjust: fn(&mut Config)| {
        let mut config = config(2, one.folder.path());
        adjust(&mut config);
        Transport::start(config, &cores, std::sync::Arc::new(std::sync::mpsc::sync_channel(1).0))
    };
    let refused_setting = |adjust| match start(adjust) {
        Err(StartError::Config(error)) => error.setting,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused_setting(|_| ()), "file_folder");
    assert_eq!(
        refused_setting(|config| config.file_bytes_per_second_max = Some(1 << 20)),
        "file_bytes_per_second_max"
    );

    let two = start(|config| config.file_folder = None).expect("it starts").stop_on_drop();
    add(one.peers.transport(), &two);
    let sent = one.peers.send_file(2, "", MemorySource::new("state"));
    assert_eq!(outcome(&sent), Err(SnapshotError::File(FileRefusal::Unsupported)));
}

#[test]
fn a_file_that_is_dropped_or_waits_at_a_stop_is_declined() {
    let [one, mut two] = pair(|_| ());
    let declined = Err(SnapshotError::File(FileRefusal::Declined));
    let handle = one.peers.send_file(2, "", MemorySource::new("state"));
    drop(two.file());
    assert_eq!(outcome(&handle), declined);
    two.wait_until_empty();

    let handle = one.peers.send_file(2, "", MemorySource::new("state"));
    let (_, file) = two.file();
    two.peers.stop().wait();
    assert!(outcome(&handle).is_err());
    assert_eq!(fs::read(file.path()).expect("it is still there"), b"state");
    drop(file);
    two.wait_until_empty();
}

#[test]
fn a_producer_that_fails_halfway_delivers_nothing() {
    type Fail = fn() -> io::Result<()>;
    let failures: [(Fail, &str); 3] = [
        (|| Err(io::Error::other("the database fails")), "the database fails"),
        (|| Err(io::ErrorKind::Interrupted.into()), "operation interrupted"),
        (|| panic!("planted"), "the producer has panicked"),
    ];
    for (fail, text) in failures {
        let [one, two] = pair(|_| ());
        let (go_on, has_begun) = channel();
        let source = ChunkSource::new(move |file| {
            file.write_all(&vec![7; 1 << 20])?;
            has_begun.recv().map_err(io::Error::other)?;
            fail()?;
            file.write_all(b"the rest")
        });
        let handle = one.peers.send_file(2, "", source);
        wait_until("the file has begun", || two.files() == 1);
        go_on.send(()).expect("the producer waits");
        assert_eq!(outcome(&handle), Err(SnapshotError::Source(text.to_owned())));
        two.wait_until_empty();
    }
}

#[test]
fn a_file_that_has_changed_since_it_was_opened_delivers_nothing() {
    let [one, two] = pair(|_| ());
    let path = one.folder.path().join("state");
    fs::write(&path, "before").expect("it is written");
    fs::File::open(&path).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("a file");
    let source = FileSource::open(&path).expect("a file");
    fs::write(&path, "after!").expect("it is written");
    let changed = outcome(&one.peers.send_file(2, "", source));
    assert!(matches!(changed, Err(SnapshotError::Source(_))), "{changed:?}");
    two.wait_until_empty();
}

#[test]
fn a_file_resumes_after_its_connection_has_broken() {
    let [one, mut two] = pair(|_| ());
    let proxy = Proxy::to(two.peers.local_addrs()[0]);
    one.peers.add_peer(2, [format!("http://{}", proxy.address)]).expect("a valid URL");
    let bytes = content(6 << 20);
    let source = MemorySource::new(bytes.clone());
    proxy.cut_after(4 << 20);
    let cut = outcome(&one.peers.send_file(2, "index", source.clone()));
    assert!(matches!(cut, Err(SnapshotError::Connection(_))), "{cut:?}");
    wait_until("the receiver has noticed", || two.peers.transport().receiving_snapshots().is_empty());
    assert_eq!(two.files(), 1);

    // A transfer from the beginning would be cut again.
    let handle = one.peers.send_file(2, "index", source);
    let (_, file) = two.file();
    assert!(fs::read(file.path()).expect("a file") == bytes);
    file.confirm();
    assert_eq!(outcome(&handle), Ok(()));
    two.wait_until_empty();
}

#[test]
fn a_file_whose_part_was_damaged_is_not_delivered() {
    for damage in DAMAGES {
        let [one, two] = pair(|_| ());
        let proxy = Proxy::to(two.peers.local_addrs()[0]);
        one.peers.add_peer(2, [format!("http://{}", proxy.address)]).expect("a valid URL");
        let source = MemorySource::new(vec![7; 3 << 20]);
        proxy.cut_after(2 << 20);
        assert!(outcome(&one.peers.send_file(2, "", source.clone())).is_err());
        wait_until("the part waits", || {
            two.files() == 1 && two.peers.transport().receiving_snapshots().is_empty()
        });
        let part = part_in(two.folder.path());
        damage(&part).expect("a file");

        // The engine takes no input, so a file that was delivered would get no outcome.
        one.peers.add_peer(2, [format!("http://{}", two.peers.local_addrs()[0])]).expect("a valid URL");
        let failure =
            outcome(&one.peers.send_file(2, "", source)).expect_err("the part is damaged").sink_failure();
        assert!(
            matches!(&failure, Some(SinkFailure::Write(text)) if text.contains("another program")),
            "{failure:?}"
        );
        wait_until("the part is removed", || !part.exists());
    }
}

#[test]
#[ignore = "long"]
fn the_parts_of_dead_transfers_make_room_for_a_new_file() {
    if !raftring_testkit::is_isolated() {
        return;
    }
    raftring_testkit::run_isolated("mount -t tmpfs -o size=8m tmpfs /mnt");
    let small = SnapshotFolder::open("/mnt").expect("a folder").with_reserve(0, 0);
    let [one, mut two] = pair(|config| config.file_folder = Some(small));
    let three = Node::start(3, |_| ());
    add(two.peers.transport(), three.peers.transport());
    let proxy = Proxy::to(two.peers.local_addrs()[0]);
    for sender in [&one, &three] {
        sender.peers.add_peer(2, [format!("http://{}", proxy.address)]).expect("a valid URL");
    }
    let send = |from: &Node| from.peers.send_file(2, "", MemorySource::new(content(6 << 20)));
    for former in [&one, &three] {
        proxy.cut_after(4 << 20);
        assert!(matches!(outcome(&send(former)), Err(SnapshotError::Connection(_))));
        wait_until("the receiver has noticed", || two.peers.transport().receiving_snapshots().is_empty());
        proxy.cut_after(u64::MAX);
        let handle = send(&one);
        two.file().1.confirm();
        assert_eq!(outcome(&handle), Ok(()));
        wait_until("it is removed", || fs::read_dir("/mnt").expect("a folder").count() == 0);
    }
}

#[test]
fn a_removal_at_the_receiver_ends_a_transfer() {
    let [one, two] = pair(|config| config.snapshot_bytes_max = u64::MAX);
    let endless = ChunkSource::new(|file| {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            file.write_all(&[0; 16 << 10])?;
        }
    });
    let handle = one.peers.send_file(2, "", endless);
    wait_until("the file has begun", || two.files() == 1);
    two.peers.remove_peer(1);
    assert_eq!(outcome(&handle), Err(SnapshotError::MemberRemoved));
    two.wait_until_empty();
}

#[test]
fn messages_pass_a_file_that_is_limited_in_rate_and_a_cancel_removes_its_part() {
    let one = Node::start(1, |config| config.file_bytes_per_second_max = Some(64 << 10));
    let mut two = Node::start(2, |_| ());
    add(one.peers.transport(), two.peers.transport());
    add(two.peers.transport(), one.peers.transport());
    let began = Instant::now();
    let handle = one.peers.send_file(2, "", MemorySource::new(vec![0; 100 << 20]));
    wait_until("the file has begun", || two.files() == 1);
    wait_until("a message is sent", || one.peers.try_send(2, Priority::Urgent, "heartbeat").is_ok());
    one.peers.flush();
    two.until(|input| matches!(input, Input::Message { .. }).then_some(()));
    handle.cancel();
    assert_eq!(outcome(&handle), Err(SnapshotError::Cancelled));
    assert!(handle.sent() <= (began.elapsed().as_secs() + 2) << 16, "{} bytes", handle.sent());
    if handle.sent() < 1 << 20 {
        two.wait_until_empty();
    }
}

#[test]
fn an_engine_that_takes_no_input_keeps_only_the_last_file_of_a_peer() {
    let [one, mut two] = pair(|_| ());
    let receiving = || two.peers.transport().receiving_snapshots();
    for message in ["first", "second", "last"] {
        let handle = one.peers.send_file(2, message, MemorySource::new("state"));
        wait_until("it has arrived", || receiving().first().is_some_and(|it| it.bytes == 5));
        handle.cancel();
        assert_eq!(outcome(&handle), Err(SnapshotError::Cancelled));
        wait_until("the receiver has noticed", || receiving().is_empty());
    }
    wait_until("the earlier ones are removed", || two.files() <= 1);
    let handle = one.peers.send_file(2, "wanted", MemorySource::new("state"));
    let mut earlier = 0;
    loop {
        match two.file() {
            (message, file) if message == "wanted" => break file.confirm(),
            _ => earlier += 1,
        }
    }
    assert!(earlier <= 1, "{earlier}");
    assert_eq!(outcome(&handle), Ok(()));
}

#[test]
fn an_engine_on_a_core_sends_and_receives_files() {
    struct Forward(std::sync::mpsc::Sender<(Bytes, ReceivedFile)>);

    impl Engine for Forward {
        fn receive(&self, _: MemberId, _: Priority, messages: &[Bytes]) -> usize {
            messages.len()
        }

        fn receive_file(&self, _: MemberId, message: Bytes, file: ReceivedFile) {
            self.0.send((message, file)).expect("the test waits");
        }
    }

    let folder = TempDir::new().expect("a directory");
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let (forward, files) = channel();
    let start = |id| Transport::start_engine(config(id, folder.path()), &cores, Forward(forward.clone()));
    let [one, two] = [1, 2].map(|id| start(id).expect("it starts").stop_on_drop());
    add(&one, &two);
    add(&two, &one);
    let handle = one.send_file(2, "index", MemorySource::new("state"));
    let (message, file) = files.recv_timeout(PATIENCE).expect("a file");
    assert_eq!((message, fs::read(file.path()).expect("a file")), ("index".into(), b"state".to_vec()));
    file.confirm();
    assert_eq!(outcome(&handle), Ok(()));
}

#[test]
#[ignore = "long"]
fn a_file_of_4_mib_arrives_at_256_kbit() {
    if !raftring_testkit::is_isolated() {
        return;
    }
    raftring_testkit::run_isolated("ip link set lo mtu 1500");
    raftring_testkit::run_isolated("tc qdisc add dev lo root tbf rate 256kbit burst 4kb latency 400ms");
    let [one, mut two] =
        pair(|config| config.snapshot_stall_timeout = Config::new(2, CLUSTER).snapshot_stall_timeout);
    let bytes = content(4 << 20);
    let handle = one.peers.send_file(2, "", MemorySource::new(bytes.clone()));
    while handle.outcome().is_none() {
        if let Ok(Input::File { file, .. }) = two.inputs.recv_timeout(Duration::from_millis(100)) {
            assert!(fs::read(file.path()).expect("a file") == bytes);
            file.confirm();
        }
    }
    assert_eq!(outcome(&handle), Ok(()));
}
