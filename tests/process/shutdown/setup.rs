//! Helpers that run each test with cores of its own. Descriptors are counted for the whole process, so the
//! tests run one at a time.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Barrier, Mutex, PoisonError};
use std::time::Duration;

use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, MemberId, Origin, Raft, SnapshotStatus};
use raftring_testkit::wait_until;

use crate::common::{Application, CLUSTER, CORE_OPERATIONS, Member, Pair, core_stats, descriptors};

/// `stop` waits at most for a write that the peer does not read. The test of that sets a shorter timeout for it;
/// all other timeouts are much longer.
pub(crate) const IN_TIME: Duration = Duration::from_secs(30);
const NOT_IN_TIME: Duration = Duration::from_secs(600);

/// Runs `test` with its own cores while no other test runs, and checks that all descriptors are closed.
pub(crate) fn alone(test: impl FnOnce(&Cores)) {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let before = descriptors();
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    test(&cores);
    cores.stop();
    drop(cores);
    wait_until("the cores' descriptors are closed", || descriptors() <= before);
}

/// Runs `test` and checks that its transports have freed all resources.
pub(crate) fn check(test: impl FnOnce(&Cores)) {
    alone(|cores| {
        let at_rest = descriptors();
        test(cores);
        for core in (0..cores.count()).map(|core| core_stats(cores, core)) {
            assert_eq!((core.tasks, core.blocks.out_bytes(), core.peers), (0, 0, 0));
            assert_eq!(core.operations, CORE_OPERATIONS);
        }
        wait_until("its descriptors are closed", || descriptors() <= at_rest);
    });
}

pub(crate) fn any() -> SocketAddr {
    "127.0.0.1:0".parse().expect("an address")
}

/// A stop that waits for one of these timeouts is not in time.
pub(crate) fn long_timeouts(config: &mut Config) {
    config.dial_timeout = NOT_IN_TIME;
    config.read_timeout = NOT_IN_TIME;
    config.write_timeout = NOT_IN_TIME;
    config.post_timeout = NOT_IN_TIME;
}

/// Member 1.
pub(crate) fn member_with_long_timeouts(cores: &Cores) -> Member {
    Member::start(1, cores, any(), long_timeouts)
}

pub(crate) fn stop(member: &Member) {
    assert!(member.transport().stop().wait(IN_TIME), "member {} stops", member.id);
}

fn operations(cores: &Cores) -> usize {
    (0..cores.count()).map(|core| core_stats(cores, core).operations).sum()
}

/// Waits until at least `count` operations are in flight besides those of the cores and the member's listeners.
pub(crate) fn wait_for_operations(cores: &Cores, member: &Member, count: usize) {
    let listeners = member.transport().local_addrs().len();
    wait_until("operations are in flight", || {
        operations(cores) >= CORE_OPERATIONS * cores.count() + listeners + count
    });
}

/// Member 2's request for a stream from member 1.
pub(crate) fn request(stream: &str) -> String {
    format!(
        "GET /raft/stream/{stream}/2 HTTP/1.1\r\nHost: x\r\nX-Server-From: 2\r\nX-Server-Version: 3.5.0\r\n\
         X-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: {CLUSTER:x}\r\nX-Raft-To: 1\r\n\r\n"
    )
}

pub(crate) fn say(to: &Member, text: &str) -> TcpStream {
    let mut stream =
        TcpStream::connect(to.transport().local_addr().expect("it listens")).expect("it listens");
    stream.write_all(text.as_bytes()).expect("sent");
    stream
}

/// An application with a custom `process` callback.
struct CustomProcess<F> {
    inner: Arc<Application>,
    process: F,
}

impl<F: Fn(&mut Vec<Message>) + Send + Sync + 'static> Raft for CustomProcess<F> {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        (self.process)(messages);
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inner.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inner.report_snapshot(id, status);
    }
}

/// Two members; the second one's application uses `process`.
pub(crate) fn pair_with_process(
    cores: &Cores,
    process: impl Fn(&mut Vec<Message>) + Send + Sync + 'static,
) -> Pair {
    let application = Application::new();
    let raft = Arc::new(CustomProcess { inner: Arc::clone(&application), process });
    let two = Member::start_as(2, cores, any(), raft, application, long_timeouts);
    join(cores, Member::start(1, cores, any(), long_timeouts), two)
}

fn join(cores: &Cores, one: Member, two: Member) -> Pair {
    one.add(&two);
    two.add(&one);
    let pair = Pair { cores: cores.clone(), one, two };
    pair.wait_for_streams();
    pair
}

pub(crate) fn pair(cores: &Cores) -> Pair {
    join(cores, Member::start(1, cores, any(), long_timeouts), Member::start(2, cores, any(), long_timeouts))
}

/// Runs both at the same time.
pub(crate) fn at_once<'a>(first: impl FnOnce() + Send + 'a, second: impl FnOnce() + Send + 'a) {
    let barrier = Barrier::new(2);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            barrier.wait();
            first();
        });
        barrier.wait();
        second();
    });
}
