//! Two members of one cluster: a real etcd, and ours.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType};
use raftring::{ClusterId, Config, MemberId, Via};
use raftring_testkit::{PATIENCE, free_port, own_host, wait_until};

use super::follower::Follower;
use super::kv;
use super::member::{Application, Member, Who};
use super::server::Etcd;
#[cfg(feature = "rustls")]
use crate::common::tls;

/// The default of etcd's `--initial-cluster-token`.
const TOKEN: &str = "etcd-cluster";

/// Time limit for the first successful put: two election timeouts, a second try, and a margin for busy
/// machines.
pub const LEADER_TIMEOUT: Duration = PATIENCE;

/// An etcd and the state of our member. `member` is `None` while our member is stopped.
pub struct Cluster {
    pub etcd: Etcd,
    pub etcd_id: MemberId,
    pub us: Who,
    pub follower: Arc<Mutex<Follower>>,
    member: Option<Member>,
    /// The certificate of both members; `None` without TLS.
    #[cfg(feature = "rustls")]
    pub files: Option<tls::Files>,
}

impl Cluster {
    /// Creates the cluster without starting a member.
    pub fn new() -> Self {
        #[cfg(feature = "rustls")]
        if tls::is_requested() {
            return Self::secure(&tls::Authority::new());
        }
        Self::plain()
    }

    /// A cluster without TLS.
    pub fn plain() -> Self {
        Self::with_scheme("http")
    }

    /// A cluster whose members connect with TLS.
    #[cfg(feature = "rustls")]
    pub fn secure(authority: &tls::Authority) -> Self {
        let mut cluster = Self::with_scheme("https");
        let files = tls::Files::new(authority, &[&cluster.us.listen.ip().to_string(), "127.0.0.1"]);
        cluster.etcd.flags = files.etcd_flags();
        cluster.files = Some(files);
        cluster
    }

    fn with_scheme(scheme: &str) -> Self {
        let address = own_host().into();
        let listen = free_port(address);
        let own_url = format!("{scheme}://{listen}");
        let etcd = Etcd::new(address, &own_url);
        let id = MemberId::compute(&[own_url], TOKEN, None);
        let etcd_id = MemberId::compute(&[etcd.url()], TOKEN, None);
        let us = Who { id, cluster: ClusterId::compute(&[id, etcd_id]), listen };
        let follower = Arc::new(Mutex::new(Follower::new(id.0)));
        Self {
            etcd,
            etcd_id,
            us,
            follower,
            member: None,
            #[cfg(feature = "rustls")]
            files: None,
        }
    }

    /// The URL of a member at this address.
    pub fn url(&self, address: SocketAddr) -> String {
        self.etcd.url().replace(&self.etcd.peer.to_string(), &address.to_string())
    }

    /// What all members of this cluster have in common.
    #[cfg_attr(not(feature = "rustls"), expect(clippy::needless_pass_by_ref_mut, reason = "TLS changes it"))]
    pub fn configure(&self, config: &mut Config) {
        #[cfg(feature = "rustls")]
        if let Some(files) = &self.files {
            tls::secure_with(config, &files.settings());
        }
        #[cfg(not(feature = "rustls"))]
        let _ = config;
    }

    /// Waits until all four streams came up after a mark; returns when the last one did.
    pub fn wait_for_streams(&self, mark: usize) -> Instant {
        wait_until("four streams", || self.application().all_streams_up(mark).is_some());
        self.application().all_streams_up(mark).expect("just seen")
    }

    /// Starts both members and waits until all four streams are up and etcd leads.
    pub fn start(adjust: impl FnOnce(&mut Config)) -> Self {
        Self::new().started(adjust)
    }

    /// The same for a cluster that is not started yet.
    pub fn started(mut self, adjust: impl FnOnce(&mut Config)) -> Self {
        self.etcd.start();
        self.start_ours(adjust);
        self.wait_for_streams(0);
        self.etcd.put_until_it_works("first", "put", LEADER_TIMEOUT);
        self
    }

    pub fn start_ours(&mut self, adjust: impl FnOnce(&mut Config)) {
        self.start_ours_dialling(&self.etcd.url(), adjust);
    }

    /// Starts our member, which dials etcd at this URL.
    pub fn start_ours_dialling(&mut self, url: &str, adjust: impl FnOnce(&mut Config)) {
        let member = Member::start(&self.us, &self.follower, |config| {
            self.configure(config);
            adjust(config);
        });
        member.transport().add_peer(self.etcd_id, [url]).expect("a valid peer");
        self.member = Some(member);
    }

    pub fn stop_ours(&mut self) -> Arc<Application> {
        self.member.take().expect("it runs").stop()
    }

    /// Ends a test: etcd must still run, and our member must free all resources.
    pub fn finish(mut self) {
        assert!(self.etcd.is_running());
        self.stop_ours();
    }

    /// Deletes the state of our member, which must be stopped.
    pub fn forget(&mut self) {
        assert!(self.member.is_none());
        self.follower = Arc::new(Mutex::new(Follower::new(self.us.id.0)));
    }

    pub fn member(&self) -> &Member {
        self.member.as_ref().expect("it runs")
    }

    pub fn application(&self) -> &Application {
        &self.member().application
    }

    /// Puts each key and asserts success; returns the total time.
    pub fn put_all(&self, keys: Range<usize>) -> Duration {
        let began = Instant::now();
        for (n, outcome) in self.try_all(keys, PATIENCE) {
            assert_eq!(outcome, Ok(()), "{}", key(n));
        }
        began.elapsed()
    }

    /// Puts each key with its own etcdctl process, in four threads that stop at their first failure; returns
    /// the outcome of each attempt.
    pub fn try_all(&self, keys: Range<usize>, timeout: Duration) -> Vec<(usize, Result<(), String>)> {
        let (next, outcomes) = (AtomicUsize::new(keys.start), Mutex::new(Vec::new()));
        let put_one = || {
            let n = next.fetch_add(1, Ordering::Relaxed);
            if !keys.contains(&n) {
                return false;
            }
            let outcome = self.etcd.put(&key(n), &value(n), timeout);
            let succeeded = outcome.is_ok();
            outcomes.lock().expect("no panic").push((n, outcome));
            succeeded
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| while put_one() {});
            }
        });
        outcomes.into_inner().expect("no panic")
    }

    /// Asserts that every key arrived with its value over the msgapp stream and is committed. etcd sends the
    /// commit index with its next message.
    pub fn assert_arrived(&self, keys: impl IntoIterator<Item = usize>) {
        wait_until("we know that everything is committed", || {
            let follower = self.application().follower();
            follower.commit == follower.last_index()
        });
        let arrived = self.arrived_by_msgapp();
        for n in keys {
            let got = arrived.get(&key(n));
            assert!(got.is_some_and(|got| *got == value(n)), "{} with its value: {got:?}", key(n));
        }
    }

    fn arrived_by_msgapp(&self) -> HashMap<String, Bytes> {
        kv::puts(self.application().follower().log.iter().filter(|logged| logged.via == Some(Via::Msgapp)))
    }

    /// An outdated response, which has no effect on etcd.
    pub fn stale_answer(&self) -> Message {
        Message {
            r#type: Some(MessageType::MsgHeartbeatResp as i32),
            to: Some(self.etcd_id.0),
            from: Some(self.us.id.0),
            term: Some(1),
            ..Message::default()
        }
    }

    pub fn print(&self, what: &str) {
        let follower = self.application().follower();
        println!(
            "{what}: {} in the log, commit {}; {}",
            follower.last_index(),
            follower.commit,
            follower.tally
        );
    }
}

pub fn key(n: usize) -> String {
    format!("key-{n:05}")
}

/// Values of all lengths up to 3 KiB, and sometimes one that needs several reads.
pub fn value(n: usize) -> String {
    let len = if n % 100 == 99 { 100_000 } else { n * 37 % 3_000 };
    format!("value of {n} {}", "x".repeat(len))
}
