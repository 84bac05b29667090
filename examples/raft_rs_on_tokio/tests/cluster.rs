//! Real processes of the server. The ignored tests have a state of 200 MB, and need root and a release build.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, thread};

use raftring_testkit::{
    ProcessCluster, is_isolated, own_host, run_isolated, wait_for, wait_until, wait_within,
};

const DASHBOARD: &str = include_str!("../../../docs/dashboard.json");

/// The server keeps so many entries.
const KEPT: u64 = 500;

const LARGE_VALUES: usize = 200;
const LARGE_VALUE_BYTES: usize = 1_000_000;

/// The HTTP port of one member.
#[derive(Clone)]
struct Client(String);

impl Client {
    /// Returns the body of a response with a status of 2xx.
    fn call(&self, request: &str, body: &[u8]) -> io::Result<String> {
        let mut socket = TcpStream::connect(&self.0)?;
        let head = format!("{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        socket.write_all(&[head.as_bytes(), body].concat())?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        let body = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1.0 2"));
        body.map(|(_, body)| body.to_owned()).ok_or_else(|| io::Error::other(response.clone()))
    }

    fn until_done(&self, request: &str, body: &[u8]) -> String {
        wait_for(request, || self.call(request, body).ok())
    }

    fn status(&self, name: &str) -> String {
        let status = self.until_done("GET /status", b"");
        status.lines().find_map(|line| line.strip_prefix(name)).expect("a line").trim().to_owned()
    }

    fn number(&self, name: &str) -> u64 {
        self.status(name).parse().expect("a number")
    }
}

/// A member's ID is its number in the cluster.
struct Cluster(ProcessCluster);

impl Cluster {
    fn new() -> Self {
        Self(ProcessCluster::new(own_host()))
    }

    fn client(&self, id: usize) -> Client {
        Client(format!("{}:808{id}", self.0.host()))
    }

    /// The first member begins the cluster, and the others join it through member 1.
    fn start(&mut self, id: usize) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-rs-on-tokio"));
        command.args(["--cluster", "test", "--id", &id.to_string(), "--url", &self.0.url(id)]);
        command.args(["--clients", &self.client(id).0]).arg("--directory").arg(self.0.directory(id));
        command.arg(if id == 1 { "--first".to_owned() } else { format!("--join={}", self.0.url(1)) });
        self.0.spawn(id, &mut command);
    }

    fn with_voters(count: usize) -> Self {
        let mut cluster = Self::new();
        for id in 1..=count {
            cluster.start(id);
            cluster.client(id).until_done("PUT /keys/colour", b"blue");
            cluster.wait_for_voters(id);
        }
        cluster
    }

    /// Waits until the last of the members from 1 on knows that all of them are voters.
    fn wait_for_voters(&self, count: usize) {
        let voters = format!("{:?}", Vec::from_iter(1..=count));
        wait_within(Duration::from_secs(300), &voters, || self.client(count).status("voters") == voters);
    }

    /// Runs `work` while clients write to this member. Then all acknowledged writes must be there.
    fn under_writes(&mut self, id: usize, work: impl FnOnce(&mut Self)) {
        let client = self.client(id);
        let is_over = AtomicBool::new(false);
        let next = AtomicU64::new(0);
        let write = || {
            let mut acknowledged = Vec::new();
            while !is_over.load(Relaxed) {
                let number = next.fetch_add(1, Relaxed);
                acknowledged.extend(client.call(&format!("PUT /keys/{number}"), b"small").map(|_| number));
                thread::sleep(Duration::from_millis(5));
            }
            acknowledged
        };
        let acknowledged: Vec<u64> = thread::scope(|scope| {
            let writers = [(); 8].map(|()| scope.spawn(write));
            let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(self)));
            is_over.store(true, Relaxed);
            worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            writers.into_iter().flat_map(|writer| writer.join().expect("no panic")).collect()
        });
        let last = self.client(*self.0.running().last().expect("a member"));
        for number in acknowledged.iter().step_by(acknowledged.len() / 50 + 1) {
            assert_eq!(last.until_done(&format!("GET /keys/{number}"), b""), "small");
        }
        wait_until("all members have the same map", || {
            let digest = |id| self.client(id).until_done("GET /digest", b"");
            let digests = Vec::from_iter(self.0.running().into_iter().map(digest));
            digests.iter().all(|digest| *digest == digests[0])
        });
    }

    fn wait_for_compaction(&self) {
        wait_until("the log is compacted", || self.client(1).number("first") > KEPT / 2);
    }

    fn count_lines(&self, id: usize, text: &str) -> usize {
        self.0.log(id).lines().filter(|line| line.contains(text)).count()
    }

    /// The size of the files that a member is receiving.
    fn incoming_bytes(&self, id: usize) -> u64 {
        let files = fs::read_dir(self.0.directory(id).join("incoming")).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }
}

/// The metrics that the queries of each panel in the row of engines name.
fn metrics_of_engine_panels() -> impl Iterator<Item = Vec<&'static str>> {
    let (_, row) = DASHBOARD.split_once(r#""title": "Engines""#).expect("the row");
    let row = row.split(r#""type": "row""#).next().expect("a text");
    row.split(r#""targets""#).skip(1).map(|panel| {
        let words = panel.split(|it: char| !it.is_alphanumeric() && it != '_');
        words.filter(|word| word.starts_with("raftring_") || word.starts_with("etcd_")).collect()
    })
}

#[test]
fn a_member_joins_a_compacted_log_restarts_and_is_removed() {
    let mut cluster = Cluster::with_voters(2);
    cluster.under_writes(1, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(3);
        cluster.wait_for_voters(3);
    });
    assert_eq!(cluster.client(3).until_done("GET /keys/colour", b""), "blue");

    let metrics = [1, 2, 3].map(|id| cluster.client(id).until_done("GET /metrics", b"")).concat();
    assert!(metrics_of_engine_panels().count() >= 6);
    for names in metrics_of_engine_panels() {
        let has_series = |name: &&str| metrics.lines().any(|line| line.starts_with(name));
        assert!(names.iter().any(has_series), "no series of {names:?}");
    }

    cluster.under_writes(2, |cluster| {
        cluster.0.kill(1);
        cluster.client(2).until_done("PUT /keys/colour", b"green");
        cluster.start(1);
    });
    cluster.0.kill_all();
    [1, 2, 3].into_iter().for_each(|id| cluster.start(id));
    assert_eq!(cluster.client(1).until_done("GET /keys/colour", b""), "green");

    cluster.0.lose_disk(3);
    cluster.start(3);
    assert!(!cluster.0.wait(3).success());
    assert_eq!(cluster.count_lines(3, "join with a new ID"), 1);
    wait_until("member 3 is removed", || {
        let _ = cluster.client(1).call("DELETE /members/3", b"");
        cluster.client(1).status("voters") == "[1, 2]"
    });
}

/// Three members with a large state, on a network of 200 Mbit/s. Returns `None` outside of the test's namespace.
fn large_cluster() -> Option<Cluster> {
    if !is_isolated() {
        return None;
    }
    let cluster = Cluster::with_voters(3);
    let value = vec![b'x'; LARGE_VALUE_BYTES];
    for number in 0..LARGE_VALUES {
        cluster.client(1).until_done(&format!("PUT /keys/large-{number}"), &value);
    }
    run_isolated("ip link set lo mtu 1500");
    run_isolated("tc qdisc add dev lo root tbf rate 200mbit burst 256kb latency 20ms");
    Some(cluster)
}

/// Member 4 joins, and `disturb` is called when half of its snapshot has arrived.
fn join_large(disturb: impl FnOnce(&mut Cluster)) -> Option<Cluster> {
    let mut cluster = large_cluster()?;
    cluster.under_writes(2, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(4);
        let half = (LARGE_VALUES * LARGE_VALUE_BYTES / 2) as u64;
        wait_until("half of the snapshot has arrived", || cluster.incoming_bytes(4) > half);
        disturb(cluster);
        cluster.wait_for_voters(4);
    });
    Some(cluster)
}

#[test]
#[ignore = "large"]
fn a_large_join_takes_one_snapshot_and_logs_no_failure() {
    let Some(mut cluster) = large_cluster() else { return };
    let term = cluster.client(1).number("term");
    let leader = cluster.client(1).number("leader") as usize;
    cluster.under_writes(2, |cluster| {
        cluster.wait_for_compaction();
        cluster.start(4);
        cluster.wait_for_voters(4);
    });
    assert_eq!(cluster.count_lines(leader, "built a snapshot for member 4"), 1);
    assert_eq!(cluster.count_lines(leader, "sending a file to peer 4:"), 1);
    assert_eq!(cluster.client(4).number("term"), term);
    for text in ["warn", "error", "fail", "refused", "status"] {
        assert_eq!(cluster.count_lines(leader, text) + cluster.count_lines(4, text), 0, "{text}");
    }
}

#[test]
#[ignore = "large"]
fn a_large_join_resumes_after_its_connections_are_cut() {
    let cut = |cluster: &mut Cluster| {
        run_isolated(&format!("ip rule add pref 1 to {} dport 2384 blackhole", cluster.0.host()));
        run_isolated("ip rule add pref 2 lookup local");
        run_isolated("ip rule del pref 0");
        wait_until("both ends give the transfer up", || {
            cluster.count_lines(1, "failed after") > 0 && cluster.count_lines(4, "failed after") > 0
        });
        run_isolated("ip rule del pref 1");
    };
    let Some(cluster) = join_large(cut) else { return };
    assert_eq!(cluster.count_lines(1, "built a snapshot for member 4"), 1);
    assert_eq!(cluster.count_lines(4, "from byte 0 on"), 1);
}

#[test]
#[ignore = "large"]
fn a_large_join_survives_a_kill_of_its_receiver() {
    let Some(cluster) = join_large(|cluster| {
        cluster.0.kill(4);
        cluster.start(4);
    }) else {
        return;
    };
    assert_eq!(cluster.incoming_bytes(4), 0);
}

#[test]
#[ignore = "large"]
fn a_large_join_survives_a_kill_of_the_leader() {
    join_large(|cluster| {
        let leader = cluster.client(1).number("leader") as usize;
        cluster.0.kill(leader);
        cluster.client(leader % 3 + 1).until_done("PUT /keys/colour", b"green");
        cluster.start(leader);
    });
}
