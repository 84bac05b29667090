//! `Raft::report_refused`: a peer whose process has exited is reported at once, and no other.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use raftring::{Cores, CoresConfig, Event, Fault, Injection, MemberId};
use raftring_testkit::{PATIENCE, wait_until};
use socket2::SockRef;

use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Member, Pair};

fn reports(member: &Member) -> Vec<MemberId> {
    member.application.refused.lock().expect("no panic").clone()
}

fn failed_dials(member: &Member) -> usize {
    member.application.count(|event| matches!(event, Event::DialFailed { .. }))
}

fn wait_for_more_failed_dials(member: &Member) {
    let before = failed_dials(member);
    wait_until("dials fail", || failed_dials(member) >= before + 6);
}

/// Member 1, whose peer 2 is the test itself. It serves both streams.
struct Served {
    member: Member,
    listener: TcpListener,
    streams: Vec<TcpStream>,
}

impl Served {
    fn start(dial_frequency: f64) -> Self {
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let member = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |config| {
            config.dial_frequency = dial_frequency;
            config.probe_interval = None;
        });
        member.transport().add_peer(2, [format!("http://{address}")]).expect("a valid peer");
        let serve = |mut stream: TcpStream| {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty).expect("a request");
            let head = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: 3.5.0\r\n\r\n";
            stream.write_all(head.as_bytes()).expect("it is sent");
            stream
        };
        let streams = listener.incoming().flatten().take(2).map(serve).collect();
        wait_until("both are up", || {
            member.application.count(|event| matches!(event, Event::StreamUp { .. })) == 2
        });
        Self { member, listener, streams }
    }

    /// Closes the streams, and then so many dials.
    fn close(&mut self, dials: usize) {
        self.streams.clear();
        self.listener.incoming().take(dials).for_each(drop);
    }

    /// The port stays reserved.
    fn stop_listening(&self) {
        SockRef::from(&self.listener).shutdown(Shutdown::Read).expect("it listens");
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.member.transport().stop().wait(PATIENCE);
    }
}

#[test]
fn a_peer_that_has_stopped_is_reported() {
    for links in [true, false] {
        let pair = Pair::start_with(|config| config.links = links);
        assert!(pair.two.transport().stop().wait(PATIENCE));
        wait_until("it is reported repeatedly", || reports(&pair.one).starts_with(&[MemberId(2); 3]));
        assert_eq!(reports(&pair.two), []);
    }
}

/// At this rate the third dial of a stream would follow after 1,000 s.
#[test]
fn a_listener_that_closes_after_its_connections_does_not_delay_the_report() {
    let mut served = Served::start(0.001);
    served.close(2);
    served.stop_listening();
    // On a slow machine the quick dials may all be accepted.
    wait_until("it is reported", || {
        !reports(&served.member).is_empty() || failed_dials(&served.member) == 12
    });
    assert!(failed_dials(&served.member) <= 12);
}

#[test]
fn a_proxy_that_accepts_and_closes_is_not_reported() {
    let mut served = Served::start(100.0);
    served.close(20);
    assert_eq!(reports(&served.member), []);
    served.stop_listening();
    wait_until("it is reported", || !reports(&served.member).is_empty());
}

#[test]
fn a_peer_with_another_url_that_does_not_refuse_is_not_reported() {
    let mut served = Served::start(100.0);
    let dead = DeadEndpoint::refusing();
    let urls = [dead.url(), format!("http://{}", served.listener.local_addr().expect("bound"))];
    served.member.transport().update_peer(2, urls).expect("valid URLs");
    served.close(20);
    assert_eq!(reports(&served.member), []);
    served.stop_listening();
    wait_until("it is reported", || !reports(&served.member).is_empty());
}

#[test]
fn an_injected_disconnect_and_a_peer_that_was_never_active_are_not_reported() {
    let pair = Pair::start();
    let dead = DeadEndpoint::refusing();
    pair.two.transport().inject(Injection::new(Fault::Disconnect)).expect("valid");
    pair.one.transport().add_peer(3, [dead.url()]).expect("a valid peer");
    wait_for_more_failed_dials(&pair.one);
    wait_for_more_failed_dials(&pair.two);
    assert_eq!((reports(&pair.one), reports(&pair.two)), (vec![], vec![]));
    wait_until("the new peer refuses", || pair.one.transport().is_refusing(3));
    assert!(!pair.one.transport().is_refusing(2) && !pair.two.transport().is_refusing(1));
}

#[test]
fn a_peer_that_refuses_dials_and_has_dialled_is_not_reported() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let any = "127.0.0.1:0".parse().expect("an address");
    let [one, two] = [1, 2].map(|id| Member::start(id, &cores, any, |config| config.links = false));
    let dead = DeadEndpoint::refusing();
    one.transport().add_peer(2, [dead.url()]).expect("a valid peer");
    two.add(&one);
    wait_until("it has dialled", || one.application.saw(|event| matches!(event, Event::StreamUp { .. })));
    wait_for_more_failed_dials(&one);
    assert_eq!(reports(&one), []);
    assert!(!one.transport().is_refusing(2));
    assert!(two.transport().stop().wait(PATIENCE));
    wait_until("it is reported", || !reports(&one).is_empty());
    assert!(one.transport().stop().wait(PATIENCE));
}
