//! Probing over real sockets: members that answer, and servers that respond wrongly or not at all.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Member, Pair};
use raftring::{Config, Cores, CoresConfig, Event, Fault, Injection, ProbeStats, RoundTripper, Warning};
use raftring_testkit::{PATIENCE, wait_until};

const INTERVAL: Duration = Duration::from_millis(200);

fn stats(member: &Member, id: u64, prober: RoundTripper) -> ProbeStats {
    member.transport().probe(id, prober).expect("a peer")
}

/// How a server responds to a probe.
#[derive(Clone, Copy, PartialEq)]
enum Manner {
    /// Answers with a clock that is off by this many seconds, and keeps the connection.
    Answer(i64),
    /// The same, but closes the connection after each response without announcing it.
    CloseAfter,
    /// The same, followed by these bytes a little later.
    StrayAfter(&'static str),
    /// Sends these bytes.
    Say(&'static str),
    /// Answers after two interim responses.
    Interim,
    /// Accepts the connection and never responds.
    Nothing,
}

/// A server that answers only probes, with one thread per connection.
struct Server {
    address: SocketAddr,
    manner: Arc<Mutex<Manner>>,
    /// Number of probes on each connection that carried any.
    served: Arc<Mutex<Vec<usize>>>,
}

impl Server {
    fn start(manner: Manner) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("it binds");
        let address = listener.local_addr().expect("it is bound");
        let server = Self { address, manner: Arc::new(Mutex::new(manner)), served: Arc::default() };
        let (manner, served) = (Arc::clone(&server.manner), Arc::clone(&server.served));
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (manner, served) = (Arc::clone(&manner), Arc::clone(&served));
                std::thread::spawn(move || serve(stream, &manner, &served));
            }
        });
        server
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn behave(&self, manner: Manner) {
        *self.manner.lock().expect("no panic") = manner;
    }

    fn served(&self) -> Vec<usize> {
        self.served.lock().expect("no panic").clone()
    }
}

fn serve(mut stream: TcpStream, manner: &Mutex<Manner>, served: &Mutex<Vec<usize>>) {
    let mut number = None;
    while let Some(head) = read_head(&mut stream) {
        if !head.starts_with("GET /raft/probing HTTP/1.1\r\n") {
            let _ =
                stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            return;
        }
        let number = *number.get_or_insert_with(|| {
            let mut served = served.lock().expect("no panic");
            served.push(0);
            served.len() - 1
        });
        served.lock().expect("no panic")[number] += 1;
        let manner = *manner.lock().expect("no panic");
        let written = match manner {
            Manner::Answer(off) => stream.write_all(answer(off).as_bytes()),
            Manner::CloseAfter => return drop(stream.write_all(answer(0).as_bytes())),
            Manner::StrayAfter(text) => {
                let written = stream.write_all(answer(0).as_bytes());
                std::thread::sleep(INTERVAL / 4);
                written.and_then(|()| stream.write_all(text.as_bytes()))
            }
            Manner::Say(text) => stream.write_all(text.as_bytes()),
            Manner::Interim => {
                let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
                let text = format!("HTTP/1.1 100 Continue\r\n\r\n{hints}{}", answer(0));
                stream.write_all(text.as_bytes())
            }
            Manner::Nothing => Ok(()),
        };
        if written.is_err() {
            return;
        }
    }
}

fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        if stream.read(&mut byte).ok()? == 0 {
            return None;
        }
        head.push(byte[0]);
    }
    String::from_utf8(head).ok()
}

fn answer(seconds_off: i64) -> String {
    let mut out = Vec::new();
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_nanos() as i128;
    let now = raftring::WallTime { unix_ns: now + i128::from(seconds_off) * 1_000_000_000 };
    raftring::internals::write_probe_answer(&mut out, now, 1, true, false);
    String::from_utf8(out).expect("ASCII")
}

/// Healthy, with at most one probe in five lost: a pause of the machine may cost one.
fn is_well(found: &ProbeStats) -> bool {
    found.healthy == Some(true) && found.last_error.is_none() && found.total >= 5 * (found.lost + 1)
}

/// A member with a short probe interval.
struct Prober {
    _cores: Cores,
    member: Member,
}

impl Prober {
    fn start(adjust: impl FnOnce(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let address = "127.0.0.1:0".parse().expect("an address");
        let member = Member::start(1, &cores, address, |config| {
            config.probe_interval = Some(INTERVAL);
            adjust(config);
        });
        Self { _cores: cores, member }
    }

    fn add<S: AsRef<str>>(&self, urls: impl IntoIterator<Item = S>) {
        self.member.transport().add_peer(2, urls).expect("a valid peer");
    }

    fn wait(&self, what: &str, condition: impl Fn(&ProbeStats) -> bool) {
        wait_until(what, || {
            RoundTripper::ALL.iter().all(|&prober| condition(&stats(&self.member, 2, prober)))
        });
    }

    fn saw(&self, what: impl Fn(&Event) -> bool) -> bool {
        self.member.application.saw(what)
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        let began = Instant::now();
        assert!(self.member.transport().stop().wait(PATIENCE), "it stops");
        println!("stopped within {:?}", began.elapsed());
    }
}

/// Probes per connection after each prober sent `probes` probes without a loss. Starts over after a loss,
/// with a longer interval, because a probe times out after one interval.
fn served_without_loss(manner: Manner, probes: u64) -> Vec<usize> {
    let round = |factor: u32| {
        let prober = Prober::start(|config| config.probe_interval = Some(factor * INTERVAL));
        let server = Server::start(manner);
        prober.add([server.url()]);
        prober.wait("the probes have ended", |found| found.total >= probes);
        let served = server.served();
        let lost = RoundTripper::ALL.map(|by| stats(&prober.member, 2, by).lost);
        (lost == [0, 0]).then_some(served)
    };
    [1, 1, 2, 4, 8, 16].into_iter().find_map(round).expect("a round without a loss")
}

#[test]
fn members_find_each_other_healthy_near_and_with_the_same_clock() {
    let pair = Pair::start_with(|config| config.probe_interval = Some(INTERVAL));
    let members = [(&pair.one, 2), (&pair.two, 1)];
    for (member, peer) in members {
        for prober in RoundTripper::ALL {
            wait_until("it is healthy, near and has the same clock", || {
                let found = stats(member, peer, prober);
                let is_near = found.round_trip > Duration::ZERO && found.round_trip < Duration::from_secs(1);
                is_well(&found) && is_near && found.clock_difference_ns.abs() < 1_000_000_000
            });
            println!("{prober}: {:?}", stats(member, peer, prober));
            let reported = |wanted: bool| {
                member.application.saw(|event| match event {
                    Event::ProbeHealth { peer: of, prober: by, healthy } => {
                        of.0 == peer && *by == prober && *healthy == wanted
                    }
                    _ => false,
                })
            };
            wait_until("its health is reported", || reported(true));
            assert!(!reported(false) || stats(member, peer, prober).lost > 0, "unhealthy without a loss");
        }
        assert_eq!(member.transport().probe(9, RoundTripper::Snapshot), None, "no peer");
    }
}

#[test]
fn probes_fail_between_disconnected_members() {
    let pair = Pair::start_with(|config| config.probe_interval = Some(INTERVAL));
    let one = pair.one.transport();
    wait_until("it is healthy", || {
        RoundTripper::ALL.iter().all(|prober| stats(&pair.one, 2, *prober).healthy == Some(true))
    });
    let apart = one.inject(Injection::new(Fault::Disconnect).peer(2)).expect("it can be");
    for prober in RoundTripper::ALL {
        wait_until("it is not, and says why", || {
            let found = stats(&pair.one, 2, prober);
            found.healthy == Some(false) && found.last_error.is_some_and(|why| why.contains("injected"))
        });
    }
    assert!(one.mend(apart));
    for prober in RoundTripper::ALL {
        wait_until("it is again", || stats(&pair.one, 2, prober).healthy == Some(true));
    }
}

#[test]
fn one_prober_keeps_its_connection_and_the_other_makes_a_new_one_each_time() {
    let served = served_without_loss(Manner::Answer(0), 10);
    let kept: Vec<_> = served.iter().filter(|&&probes| probes > 1).collect();
    assert_eq!(kept.len(), 1, "{served:?}");
    assert!(*kept[0] >= 10, "{served:?}");
    assert!(served.len() >= 11, "{served:?}");
}

#[test]
fn a_kept_connection_that_was_closed_is_no_failure() {
    served_without_loss(Manner::CloseAfter, 5);
}

/// Some servers send this before they close an idle connection.
#[test]
fn unsolicited_data_on_a_kept_connection_is_not_taken_as_a_response() {
    const STRAY: &str = "HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n";
    served_without_loss(Manner::StrayAfter(STRAY), 5);
}

/// Sharp edge 17 of the protocol: etcd's prober has no timeout.
#[test]
fn an_unresponsive_target_does_not_block_its_prober() {
    let (prober, server) = (Prober::start(|_| ()), Server::start(Manner::Nothing));
    prober.add([server.url()]);
    prober.wait("three probes timed out", |found| found.lost >= 3);
    for by in RoundTripper::ALL {
        let found = stats(&prober.member, 2, by);
        assert_eq!((found.healthy, found.lost), (Some(false), found.total));
        assert_eq!(found.last_error.as_deref(), Some("no response in time"));
    }
    wait_until("it is reported", || {
        prober.saw(|event| matches!(event, Event::ProbeHealth { healthy: false, .. }))
    });
    server.behave(Manner::Answer(0));
    prober.wait("it answers at last", |found| found.healthy == Some(true));
    wait_until("it is reported", || {
        prober.saw(|event| matches!(event, Event::ProbeHealth { healthy: true, .. }))
    });
    // An unresponsive target does not delay removing the peer or stopping the transport either.
    server.behave(Manner::Nothing);
    prober.wait("it is silent again", |found| found.healthy == Some(false));
    let began = Instant::now();
    assert!(prober.member.transport().remove_peer(2).wait(PATIENCE));
    println!("removed within {:?}", began.elapsed());
    prober.add([server.url()]);
    wait_until("it is probed again", || server.served().len() > 12);
}

#[test]
fn an_invalid_probe_response_is_reported_with_its_reason() {
    const LARGE: &str =
        "HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n{\"OK\":true,\"Now\":\"2026-01-01T00:00:00Z\"}";
    let cases = [
        ("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", "unexpected http status 404"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nyes", "not a JSON object"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{\"OK\":false}", "is unhealthy"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{\"OK\":true}", "is not a time"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\n", "malformed response"),
        ("\x16\x03\x01 something else", "malformed response"),
    ];
    let (prober, server) = (Prober::start(|_| ()), Server::start(Manner::Answer(0)));
    prober.add([server.url()]);
    for (said, wanted) in cases {
        server.behave(Manner::Say(said));
        prober.wait(wanted, |found| found.last_error.as_ref().is_some_and(|error| error.contains(wanted)));
    }
    // As a proxy in between may.
    server.behave(Manner::Interim);
    prober.wait("interim responses are skipped", |found| found.last_error.is_none());
    server.behave(Manner::Say("HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n"));
    prober.wait("unsolicited data is not a response", |found| found.last_error.is_some());
    // A longer body than necessary: only its beginning is read.
    server.behave(Manner::Say(LARGE));
    prober.wait("the probe does not wait for the whole body", |found| found.last_error.is_none());
}

#[test]
fn the_next_url_follows_a_failure_and_new_urls_are_probed_instead() {
    let server = Server::start(Manner::Answer(0));
    let dead = DeadEndpoint::refusing();
    let prober = Prober::start(|_| ());
    // The dead URL sorts first. Whitespace makes etcd's prober panic (sharp edge 14).
    prober.add([format!("\t http://127.0.0.001:{} ", dead.address.port()), format!(" {}\n", server.url())]);
    prober.wait("the second URL works", |found| found.healthy == Some(true) && found.lost >= 1);

    let other = Server::start(Manner::Answer(0));
    prober.member.transport().update_peer(2, [other.url()]).expect("a valid URL");
    prober.wait("the new URL is probed", is_well);
    let before = server.served().iter().sum::<usize>();
    prober.wait("and none but it", |found| found.total >= 8);
    assert_eq!(server.served().iter().sum::<usize>(), before);
    assert!(other.served().iter().sum::<usize>() >= 10);
}

#[test]
#[ignore = "long"]
fn clock_drift_and_unhealthy_peers_are_reported() {
    let servers = [Server::start(Manner::Answer(3)), Server::start(Manner::Answer(-3))];
    let probers = [Prober::start(|_| ()), Prober::start(|_| ())];
    let silent = (Prober::start(|_| ()), Server::start(Manner::Nothing));
    let warned = |prober: &Prober, what: &dyn Fn(&Warning) -> bool| {
        wait_until("it is reported", || {
            prober.saw(|event| matches!(event, Event::ProbeWarning { warning, .. } if what(warning)))
        });
    };
    silent.0.add([silent.1.url()]);
    for (prober, server) in probers.iter().zip(&servers) {
        prober.add([server.url()]);
    }
    let differs = |by: i64| {
        move |warning: &Warning| match warning {
            Warning::ClockDifference { clock_difference_ns: ns } => {
                (ns - by * 1_000_000_000).abs() < 1_000_000_000
            }
            _ => false,
        }
    };
    warned(&probers[0], &differs(-3));
    warned(&probers[1], &differs(3));
    warned(
        &silent.0,
        &|warning| matches!(warning, Warning::Unhealthy { error } if error == "no response in time"),
    );
    let count = |prober: &Prober| {
        let events = prober.member.application.events.lock().expect("no panic");
        events.iter().filter(|event| matches!(event, Event::ProbeWarning { .. })).count()
    };
    wait_until("both probers have run and each probe was counted once", || {
        let looks = count(&probers[0]);
        let observed = format!("etcd_network_peer_round_trip_time_seconds_count{{To=\"2\"}} {looks}\n");
        looks >= 2 && probers[0].member.transport().metrics_text().contains(&observed)
    });
}

#[test]
fn probes_are_answered_even_if_probing_is_disabled() {
    let server = Server::start(Manner::Answer(0));
    let off = Prober::start(|config| config.probe_interval = None);
    off.add([server.url()]);
    let on = Prober::start(|_| ());
    on.add([off.member.url()]);
    on.wait("it answers", |found| found.total >= 5 && found.healthy == Some(true));
    assert_eq!(stats(&off.member, 2, RoundTripper::Snapshot), ProbeStats::default());
    assert_eq!(server.served(), Vec::<usize>::new());
}
