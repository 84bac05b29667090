//! A link replaces etcd's streams once its handshake works again. Until then the streams are left alone.

use std::io::{self, BufRead, BufReader, Read};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raftring::{Cores, CoresConfig, Event, Level, MemberId, NoLinkReason, Responder, StreamKind, Via};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, NEVER, app};

/// What a proxy does with the offer of a link. It forwards everything else.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Offers {
    Forwarded,
    ClosedAtHello,
    /// The hello is not forwarded.
    Stalled,
    /// As HAProxy in HTTP mode: the response gets `Connection: close`.
    Changed,
    /// As most HTTP proxies.
    Removed,
}

struct Proxies {
    offers: Mutex<Offers>,
    offered: AtomicUsize,
}

impl Proxies {
    fn listen_for(self: &Arc<Self>, member: &Member) -> String {
        let server = member.transport().local_addr().expect("it listens");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let proxies = Arc::clone(self);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxies = Arc::clone(&proxies);
                thread::spawn(move || proxies.forward(&client, server));
            }
        });
        url
    }

    fn forward(&self, client: &TcpStream, server: SocketAddr) -> io::Result<()> {
        let server = &TcpStream::connect(server)?;
        let (mut from_client, mut from_server) = (BufReader::new(client), BufReader::new(server));
        let mut request = read_head(&mut from_client)?;
        let mut offers = Offers::Forwarded;
        if request.contains("raftring-link") {
            offers = *self.offers.lock().expect("no panic");
            self.offered.fetch_add(1, Ordering::SeqCst);
        }
        if offers == Offers::Removed {
            request = request.replace("raftring-link", "keep-alive");
        }
        let pass = |from: &mut dyn Read, mut to: &TcpStream| {
            let _ = io::copy(from, &mut to);
            let _ = [client, server].map(|socket| socket.shutdown(Shutdown::Both));
        };
        thread::scope(|scope| {
            scope.spawn(|| match offers {
                Offers::ClosedAtHello => pass(&mut request.as_bytes().chain(NoHello(from_client)), server),
                Offers::Stalled | Offers::Changed => {
                    pass(&mut request.as_bytes().chain(Silence(from_client)), server)
                }
                Offers::Forwarded | Offers::Removed => {
                    pass(&mut request.as_bytes().chain(from_client), server)
                }
            });
            let mut response = read_head(&mut from_server).unwrap_or_default();
            if offers == Offers::Changed {
                response = response.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n");
            }
            pass(&mut response.as_bytes().chain(from_server), client);
        });
        Ok(())
    }
}

/// Ends at the first byte.
struct NoHello<R>(R);

impl<R: Read> Read for NoHello<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map(|_| 0)
    }
}

/// Discards all bytes until the end.
struct Silence<R>(R);

impl<R: Read> Read for Silence<R> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        io::copy(&mut self.0, &mut io::sink()).map(|_| 0)
    }
}

fn read_head(from: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && from.read_line(&mut head)? > 0 {}
    Ok(head)
}

/// Members 1 and 2, which reach each other through proxies.
struct Proxied {
    members: [Member; 2],
    proxies: Arc<Proxies>,
}

impl Proxied {
    fn start(offers: Offers, dial_timeout: Duration) -> Self {
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
        let members = [1, 2].map(|id| {
            Member::start(id, &cores, "127.0.0.1:0".parse().expect("an address"), |config| {
                config.links = true;
                config.dial_timeout = dial_timeout;
                config.probe_interval = None;
                config.requests = Some(Arc::new(|_: MemberId, body: Bytes, to: Responder| to.respond(body)));
            })
        });
        let proxies = Arc::new(Proxies { offers: offers.into(), offered: 0.into() });
        for (member, other) in members.iter().zip(members.iter().rev()) {
            member.transport().add_peer(other.id, [proxies.listen_for(other)]).expect("a valid peer");
        }
        Self { members, proxies }
    }

    fn count(&self, is: impl Fn(&Event) -> bool) -> usize {
        self.members.iter().map(|member| member.application.count(&is)).sum()
    }

    fn wait_for_streams(&self) {
        let up = || self.count(|event| matches!(event, Event::StreamUp { .. }));
        wait_until("all streams are up", || up() == 8 + self.closed_streams());
    }

    fn closed_streams(&self) -> usize {
        self.count(|event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. }))
    }

    fn answers_requests(&self) -> bool {
        let answers = |member: &Member, kind| {
            let response = member.transport().request(3 - member.id, kind, "ping", PATIENCE);
            response.is_ok_and(|response| response.wait().is_ok())
        };
        self.members.iter().all(|member| StreamKind::ALL.into_iter().all(|kind| answers(member, kind)))
    }
}

impl Drop for Proxied {
    fn drop(&mut self) {
        let stopped = self.members.each_ref().map(|member| member.transport().stop().wait(PATIENCE));
        assert!(stopped == [true; 2] || thread::panicking());
    }
}

#[test]
fn links_replace_the_streams_after_hellos_have_failed_at_both_ends() {
    for (offers, dial_timeout) in [(Offers::ClosedAtHello, NEVER), (Offers::Stalled, Duration::from_secs(2))]
    {
        let pair = Proxied::start(offers, dial_timeout);
        pair.wait_for_streams();
        assert!(!pair.answers_requests());
        *pair.proxies.offers.lock().expect("no panic") = Offers::Forwarded;
        let mut index = 0;
        wait_until("requests are answered", || {
            index += 1;
            pair.members[0].transport().send([app(index, 7)]);
            pair.answers_requests()
        });
        let received = std::iter::from_fn(|| pair.members[1].application.next(Duration::ZERO));
        let appends = received.filter(|got| got.origin.via == Via::Msgapp).map(|got| got.message.index());
        assert!(appends.is_sorted_by(|one, next| one < next), "in order, and once");
    }
}

#[test]
#[ignore = "long"]
fn a_proxy_that_prevents_links_is_reported_and_keeps_its_streams() {
    let cases = [
        (Offers::ClosedAtHello, NoLinkReason::HelloFailed),
        (Offers::Changed, NoLinkReason::Proxied),
        (Offers::Removed, NoLinkReason::NotConfirmed),
    ];
    for (pair, (offers, wanted)) in cases.map(|case| (Proxied::start(case.0, NEVER), case)) {
        let is_report = |event: &Event| matches!(event, Event::NoLink { reason, .. } if *reason == wanted);
        wait_until("each stream is reported", || {
            pair.count(|event| is_report(event) && event.level() == Level::Warn) == 4
        });
        if offers == Offers::ClosedAtHello {
            wait_until("links are retried", || pair.proxies.offered.load(Ordering::SeqCst) > 8);
        }
        assert_eq!(pair.closed_streams(), 0, "{offers:?}");
        // The first hello, which fails before there is a stream, counts as a failed dial. The retries must not.
        for member in &pair.members {
            let events = member.application.events.lock().expect("no panic");
            let mut later = events.iter().rev().take_while(|event| !matches!(event, Event::StreamUp { .. }));
            assert!(!later.any(|event| matches!(event, Event::PeerInactive { .. })), "{offers:?}");
        }
    }
}

#[test]
fn a_stop_ends_a_retry_that_hangs() {
    let pair = Proxied::start(Offers::ClosedAtHello, NEVER);
    pair.wait_for_streams();
    *pair.proxies.offers.lock().expect("no panic") = Offers::Stalled;
    let offered = || pair.proxies.offered.load(Ordering::SeqCst);
    let before = offered();
    wait_until("a retry hangs", || offered() > before);
    assert!(pair.members.iter().all(|member| member.transport().stop().wait(PATIENCE)));
}
