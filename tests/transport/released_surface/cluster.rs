//! Members over loopback: messages, snapshots, routes, faults, statistics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::metrics::Stage;
use raftring::proto::stats::RaftState;
use raftring::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    Config, Cores, CoresConfig, Event, Fault, Injection, Listen, MemberId, Raft, RoundTripper, Sent, Side,
    Signal, SnapshotStatus, Spin, Transport, Via,
};
use raftring_testkit::wait_until;

use super::events::line;
use super::host::{Database, Full, Inbox, Paths, Recorder, TaggedDatabase};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Two members: the first has a raft with the required methods only, the second one with all.
pub(crate) struct Cluster {
    pub(crate) cores: Cores,
    pub(crate) one: Transport,
    pub(crate) two: Transport,
    first: Inbox,
    second: Inbox,
    full: Arc<Full>,
    events: Arc<Recorder>,
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let mut settings = CoresConfig::first(1);
        settings.spin = Spin::Never;
        let cores = Cores::start(&settings).expect("cores start");
        let (first, second, events) = (Inbox::new(), Inbox::new(), Arc::new(Recorder::default()));
        let full =
            Full { small: Arc::clone(&second.raft), looked_at: AtomicUsize::new(0), saved: Arc::default() };
        let full = Arc::new(full);
        let start = |id: u64, raft: Arc<dyn Raft>| {
            let mut config = Config::new(id, 0x1000);
            config.listen = Listen::url("http://127.0.0.1:2380").expect("an address");
            config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
            config.routes = Some(Arc::new(Paths));
            config.probe_interval = Some(Duration::from_millis(200));
            config.observer = Arc::clone(&events) as Arc<dyn raftring::Observer>;
            Transport::start(config, &cores, raft).expect("it starts")
        };
        let one = start(1, Arc::clone(&first.raft) as Arc<dyn Raft>);
        let two = start(2, Arc::clone(&full) as Arc<dyn Raft>);
        one.add_peer(2, [url(&two)]).expect("a good peer");
        two.add_peer_on(0, MemberId(1), [url(&one)]).expect("a good peer");
        let cluster = Self { cores, one, two, first, second, full, events };
        wait_until("four streams are up at both ends", || {
            let events = cluster.events.0.lock().expect("no panic");
            events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() >= 8
        });
        cluster
    }

    /// What the second member's raft is given next.
    fn next(&self) -> (Via, Message) {
        let (origin, message) = self.second.messages.recv_timeout(TIMEOUT).expect("it arrives");
        assert_eq!(origin.peer, MemberId(1));
        (origin.via, message)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for transport in [&self.one, &self.two] {
            let ending = transport.stop();
            assert!(ending.wait(TIMEOUT) && ending.is_complete() && transport.is_stopped());
        }
        self.cores.stop();
    }
}

fn url(transport: &Transport) -> String {
    format!("http://{}", transport.local_addr().expect("it listens"))
}

pub(crate) fn message(kind: MessageType, index: u64) -> Message {
    let entry = Entry { term: Some(1), index: Some(index + 1), ..Entry::default() };
    let entries = if kind == MessageType::MsgApp { vec![entry] } else { Vec::new() };
    let (to, from, term, log_term) = (Some(2), Some(1), Some(1), Some(1));
    let r#type = Some(kind as i32);
    Message { r#type, to, from, term, log_term, index: Some(index), entries, ..Message::default() }
}

fn snapshot(index: u64) -> Message {
    let metadata = SnapshotMetadata { index: Some(index), term: Some(1), ..SnapshotMetadata::default() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    Message { snapshot: Some(Box::new(snapshot)), ..message(MessageType::MsgSnap, 0) }
}

#[test]
fn messages_arrive_however_they_are_given() {
    let cluster = Cluster::start();
    let (one, appends) = (&cluster.one, [1, 2].map(|index| message(MessageType::MsgApp, index)));
    let both = Sent { accepted: 2, dropped: 0 };
    assert_eq!([one.send(appends.clone()), one.send_ref(&appends), one.send_slice(&appends)], [both; 3]);
    let arrived = (0..6).map(|_| cluster.next()).collect::<Vec<_>>();
    assert!(arrived.iter().all(|(via, _)| *via == Via::Msgapp));
    assert_eq!(arrived.iter().map(|(_, message)| message.index()).collect::<Vec<_>>(), [1, 2, 1, 2, 1, 2]);
    wait_until("they are counted", || cluster.full.looked_at.load(Ordering::SeqCst) > 0);
    one.send([message(MessageType::MsgHeartbeat, 0)]);
    assert_eq!(cluster.next().0, Via::Message);
    assert_eq!((one.id(), one.core_of(2), one.active_peers()), (MemberId(1), Some(0), 1));
    assert!(one.active_since(2).is_some() && one.remotes().is_empty());
    assert_eq!(one.send([Message { to: Some(7), ..message(MessageType::MsgApp, 1) }]).dropped, 1);

    let stats = one.peer_stats(2).expect("a peer");
    assert!(stats.core == 0 && stats.msgapp.writer.messages >= 6 && stats.message.queued_bytes == 0);
    assert_eq!(cluster.cores.stats(0).expect("a core").panics, 0);
    wait_until("their way is timed", || one.latencies().stage(Stage::HandedOver).count() > 0);
    wait_until("probers have found the peer", || {
        RoundTripper::ALL.iter().all(|&prober| one.probe(2, prober).is_some_and(|p| p.healthy == Some(true)))
    });
    wait_until("nothing is queued", || one.queued(2) == (0, 0) && cluster.cores.queued_bytes() == 0);
    // A later release may report more, such as the driver where io_uring is not available.
    let is_known = |event: &Event| line(event).is_some() || matches!(event, Event::EpollInUse { .. });
    assert!(cluster.events.0.lock().expect("no panic").iter().all(is_known));
}

#[test]
fn statistics_tell_who_leads_and_how_many_appends_went() {
    let cluster = Cluster::start();
    cluster.one.tell_leadership(RaftState::Leader, Some(MemberId(1)));
    cluster.one.send([message(MessageType::MsgApp, 1)]);
    cluster.next();
    wait_until("it is counted", || cluster.one.leader_stats().followers[0].1.success_count() == 1);
    let stats = cluster.one.server_stats();
    assert_eq!((stats.id, stats.state, stats.sent.count), (MemberId(1), RaftState::Leader, 1));
}

#[test]
fn a_snapshot_comes_with_its_database_and_raft_is_told() {
    let cluster = Cluster::start();
    let bytes: Vec<u8> = (0..300_000_u32).map(|at| at as u8).collect();
    let handle = cluster.one.send_snapshot(snapshot(7), TaggedDatabase(Database(bytes.clone())));
    assert_eq!((handle.peer(), handle.index(), handle.size()), (MemberId(2), 7, 300_000));
    assert_eq!(handle.wait(TIMEOUT), Some(Ok(())));
    assert_eq!((handle.outcome(), handle.sent()), (Some(Ok(())), 300_000));
    assert_eq!(cluster.next().0, Via::Snapshot);
    assert_eq!(*cluster.full.saved.lock().expect("no panic"), bytes);
    let told = cluster.first.snapshots.recv_timeout(TIMEOUT);
    assert_eq!(told, Ok((MemberId(2), SnapshotStatus::Finish)));
    assert!(cluster.one.receiving_snapshots().is_empty());

    let refused = cluster.one.send_snapshot(snapshot(0), Database(Vec::new()));
    assert!(matches!(refused.wait(TIMEOUT), Some(Err(_))), "its raft gives no sink");
    let told = cluster.first.snapshots.recv_timeout(TIMEOUT);
    assert_eq!(told, Ok((MemberId(2), SnapshotStatus::Failure)));
    refused.cancel();
}

#[test]
fn paths_of_the_application_are_served() {
    let cluster = Cluster::start();
    let ask = |request: &str| {
        let address = cluster.one.local_addr().expect("it listens");
        let mut stream = TcpStream::connect(address).expect("it accepts");
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer and the end");
        answer
    };
    let get = |path: &str| ask(&format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"));
    assert!(get("/version").ends_with(r#"{"etcdserver":"3.5.21","etcdcluster":"3.5.0"}"#));
    assert!(get("/silent").starts_with("HTTP/1.1 500 "));
    assert!(get("/other").starts_with("HTTP/1.1 404 "));
    let post = "POST /later HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 4\r\n\r\nbody";
    assert!(ask(post).ends_with("body"));
}

#[test]
fn faults_are_injected_and_mended() {
    let cluster = Cluster::start();
    let one = &cluster.one;
    let cut = one.inject(Injection::new(Fault::Cut).peer(2).side(Side::Sending)).expect("a good fault");
    one.send([message(MessageType::MsgApp, 1)]);
    let injections = one.injections();
    assert_eq!((injections[0].id, injections[0].injection.fault()), (cut, Fault::Cut));
    wait_until("it is counted", || one.injections()[0].messages == 1);
    assert!(one.mend(cut) && !one.mend(cut));
    one.mend_all();
    one.cut_peer(2);
    assert_eq!(one.send([message(MessageType::MsgApp, 2)]).dropped, 1);
    one.mend_peer(2);
    one.pause();
    assert_eq!(one.send([message(MessageType::MsgApp, 3)]).dropped, 1);
    one.resume();
    one.send([message(MessageType::MsgApp, 4)]);
    assert_eq!(cluster.next().1.index(), 4);
    one.break_connections(2);
}

#[test]
fn members_come_move_and_go() {
    let cluster = Cluster::start();
    let (one, address) = (&cluster.one, url(&cluster.two));
    assert!(one.move_peer(2, 0).expect("there is that core").wait(TIMEOUT));
    one.update_peer(2, [&address]).expect("a good URL");
    assert!(one.add_peer(1, [&address]).is_err(), "its own id");
    assert!(one.remove_peer(2).wait(TIMEOUT) && one.remove_all_peers().wait(TIMEOUT));
    one.add_remote(2, [&address]).expect("a good URL");
    assert_eq!(one.remotes(), [MemberId(2)]);
    one.send([message(MessageType::MsgVote, 5)]);
    assert_eq!(cluster.next().0, Via::Pipeline);
}

#[test]
fn a_task_of_the_application_runs_on_a_core_and_is_woken_there() {
    let cluster = Cluster::start();
    let (signal, (done, is_done)) = (Signal::new(), channel());
    let (raised, transport) = (signal.clone(), cluster.one.clone());
    let sent = Arc::new(Mutex::new(Sent::default()));
    let of_task = Arc::clone(&sent);
    let task = move || async move {
        raised.raised().await;
        *of_task.lock().expect("no panic") = transport.send([message(MessageType::MsgApp, 9)]);
        let _ = done.send(());
    };
    cluster.cores.spawn(0, task).expect("there is that core");
    signal.raise();
    is_done.recv_timeout(TIMEOUT).expect("the task ran");
    assert_eq!((sent.lock().expect("no panic").accepted, cluster.next().1.index()), (1, 9));
}
