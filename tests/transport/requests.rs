//! `Transport::request`: order, limits, deadlines, and members that do not answer.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::common::scripted::{Reply, Scripted};
use crate::common::{NEVER, Pair, app};
use bytes::Bytes;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Event, Fault, Injection, LinkReader, LinkRuntime, MemberId, PeerRequests, RejectReason, RequestError,
    Responder, Response, Side, StreamKind, WaitError,
};
use raftring_testkit::{PATIENCE, wait_until};

/// As many requests as may wait for one member, see `docs/transport/limits.md`.
const REQUESTS_MAX: usize = 4096;

/// A pair of which member 2 answers requests with `requests`.
fn pair(requests: impl PeerRequests) -> Pair {
    let requests: Arc<dyn PeerRequests> = Arc::new(requests);
    linked(Pair::start_with(|config| {
        config.requests = (config.id.0 == 2).then(|| Arc::clone(&requests));
    }))
}

fn linked(pair: Pair) -> Pair {
    for (member, peer) in [(&pair.one, 2), (&pair.two, 1)] {
        for kind in StreamKind::ALL {
            assert_eq!(member.transport().until_linked(peer, kind).wait(PATIENCE), Ok(()));
            assert!(member.transport().is_linked(peer, kind));
        }
    }
    pair
}

fn echo(_: MemberId, body: Bytes, responder: Responder) {
    responder.respond(body);
}

type Received = (MemberId, Bytes, Responder);

/// Hands the requests to the test, which answers them.
fn held() -> (impl PeerRequests, Receiver<Received>) {
    let (sender, received) = channel();
    let sender: Mutex<Sender<Received>> = Mutex::new(sender);
    let hold = move |from: MemberId, body: Bytes, responder: Responder| {
        let _ = sender.lock().expect("no panic").send((from, body, responder));
    };
    (hold, received)
}

fn ask(
    pair: &Pair,
    kind: StreamKind,
    body: impl Into<Bytes>,
    timeout: Duration,
) -> Result<Response, RequestError> {
    pair.one.transport().request(2, kind, body, timeout)
}

fn number(body: &[u8]) -> u64 {
    u64::from_le_bytes(body.try_into().expect("eight bytes"))
}

#[test]
fn requests_arrive_in_order_and_each_gets_its_own_response() {
    let (requests, received) = held();
    let pair = pair(requests);
    for kind in StreamKind::ALL {
        let responses: Vec<_> = (0..3_000_u64)
            .map(|n| ask(&pair, kind, n.to_le_bytes().to_vec(), PATIENCE).expect("it is sent"))
            .collect();
        let mut held: Vec<_> =
            (0..3_000).map(|_| received.recv_timeout(PATIENCE).expect("it arrives")).collect();
        assert!(held.iter().all(|(from, ..)| from.0 == 1));
        assert!(held.iter().map(|(_, body, _)| number(body)).eq(0..3_000));
        // Answered by several threads, the last one first.
        held.reverse();
        thread::scope(|scope| {
            while !held.is_empty() {
                let part = held.split_off(held.len().saturating_sub(750));
                scope.spawn(move || {
                    for (_, body, responder) in part {
                        responder.respond((number(&body) * 2).to_le_bytes().to_vec());
                    }
                });
            }
        });
        for (n, response) in responses.into_iter().enumerate() {
            assert_eq!(response.wait().map(|body| number(&body)), Ok(2 * n as u64));
        }
    }
}

#[test]
fn both_members_send_requests_beside_messages() {
    let pair = linked(Pair::start_with(|config| config.requests = Some(Arc::new(echo))));
    thread::scope(|scope| {
        for (member, to) in [(&pair.one, 2), (&pair.two, 1)] {
            for kind in StreamKind::ALL {
                scope.spawn(move || {
                    for n in 0..500_u64 {
                        let response =
                            member.transport().request(to, kind, n.to_le_bytes().to_vec(), PATIENCE);
                        assert_eq!(response.and_then(Response::wait).map(|body| number(&body)), Ok(n));
                    }
                });
            }
        }
        scope.spawn(|| (1..=500).for_each(|index| _ = pair.one.transport().send([app(index, 7)])));
    });
    for index in 1..=500 {
        let got = pair.two.application.next(PATIENCE).expect("it arrives");
        assert_eq!(got.message.entries[0].index(), index, "raft gets its own messages alone");
    }
    assert!(pair.two.application.next(Duration::ZERO).is_none());
}

#[test]
fn the_number_of_waiting_requests_is_limited_on_both_sides() {
    let (requests, received) = held();
    let pair = pair(requests);
    let fill = |timeout| {
        let send = |_| {
            // A burst may fill the stream's queue first.
            wait_until("the queue has room", || pair.one.transport().queued(2).0 < 1_000);
            ask(&pair, StreamKind::Message, "x", timeout).expect("there is room")
        };
        let waiting: Vec<_> = (0..REQUESTS_MAX).map(send).collect();
        let held: Vec<_> =
            (0..REQUESTS_MAX).map(|_| received.recv_timeout(PATIENCE).expect("it arrives")).collect();
        (waiting, held)
    };
    let respond = |held: Vec<Received>| {
        for (.., responder) in held {
            wait_until("the queue has room", || pair.two.transport().queued(1).0 < 1_000);
            responder.respond("late");
        }
    };
    let (waiting, held) = fill(NEVER);
    for kind in StreamKind::ALL {
        assert_eq!(ask(&pair, kind, "x", PATIENCE).err(), Some(RequestError::TooMany));
    }
    respond(held);
    assert!(waiting.into_iter().all(|response| response.wait().is_ok()));

    // These time out, and the other member does not know it.
    let (waiting, held) = fill(Duration::from_millis(100));
    assert!(waiting.into_iter().all(|response| response.wait() == Err(RequestError::Timeout)));

    let next = || ask(&pair, StreamKind::Message, "x", PATIENCE).expect("there is room again");
    assert_eq!(next().wait(), Err(RequestError::Refused), "the other member holds too many");
    assert!(received.try_recv().is_err());
    // Late responses belong to no request.
    respond(held);
    let response = next();
    received.recv_timeout(PATIENCE).expect("it arrives").2.respond("in time");
    assert_eq!(response.wait(), Ok(Bytes::from("in time")));
}

#[test]
fn a_request_ends_at_its_deadline() {
    let (requests, _received) = held();
    let pair = pair(requests);
    for timeout in [Duration::ZERO, Duration::from_millis(300)] {
        let began = Instant::now();
        let response = ask(&pair, StreamKind::Msgapp, "x", timeout).expect("it is sent");
        assert_eq!(response.wait(), Err(RequestError::Timeout));
        assert!(began.elapsed() >= timeout && began.elapsed() < PATIENCE);
    }
    // A timeout longer than any clock can measure.
    drop(ask(&pair, StreamKind::Msgapp, "x", Duration::MAX));
}

#[test]
fn a_lost_link_and_a_stop_fail_the_requests_that_wait() {
    let (requests, received) = held();
    let pair = pair(requests);
    let waiting: Vec<_> = StreamKind::ALL
        .map(|kind| ask(&pair, kind, "x", Duration::from_secs(600)).expect("it is sent"))
        .into_iter()
        .collect();
    let held: Vec<_> = waiting.iter().map(|_| received.recv_timeout(PATIENCE).expect("it arrives")).collect();
    assert!(pair.two.transport().stop().wait(PATIENCE));
    for response in waiting {
        assert_eq!(response.wait(), Err(RequestError::LinkLost));
    }
    assert_eq!(ask(&pair, StreamKind::Msgapp, "x", PATIENCE).err(), Some(RequestError::NoLink));
    // Their transport is gone.
    held.into_iter().for_each(|(.., responder)| responder.respond("x"));
}

#[test]
fn stopping_the_own_transport_or_removing_the_member_fails_its_requests() {
    for removes in [true, false] {
        let (requests, _received) = held();
        let pair = pair(requests);
        let response = ask(&pair, StreamKind::Message, "x", Duration::from_secs(600)).expect("it is sent");
        let transport = pair.one.transport();
        let stopped = if removes { transport.remove_peer(2) } else { transport.stop() };
        assert!(stopped.wait(PATIENCE));
        assert_eq!(response.wait(), Err(RequestError::LinkLost));
        assert_eq!(ask(&pair, StreamKind::Message, "x", PATIENCE).err(), Some(RequestError::NoLink));
    }
}

#[test]
fn a_member_that_does_not_answer_refuses() {
    let dropped = pair(|_: MemberId, _: Bytes, responder: Responder| drop(responder));
    let without = linked(Pair::start());
    for pair in [&dropped, &without] {
        for kind in StreamKind::ALL {
            let response = ask(pair, kind, "x", PATIENCE).expect("it is sent");
            assert_eq!(response.wait(), Err(RequestError::Refused));
        }
    }
}

#[test]
fn a_panic_in_the_answering_application_refuses_the_request_and_the_member_recovers() {
    let calls = AtomicUsize::new(0);
    let pair = pair(move |_: MemberId, body: Bytes, responder: Responder| {
        assert!(calls.fetch_add(1, Ordering::Relaxed) > 0, "on purpose");
        responder.respond(body);
    });
    let response = ask(&pair, StreamKind::Message, "x", PATIENCE).expect("it is sent");
    let error = response.wait().expect_err("it panics");
    assert!([RequestError::Refused, RequestError::LinkLost].contains(&error), "{error:?}");
    wait_until("requests are answered again", || {
        ask(&pair, StreamKind::Message, "x", PATIENCE).and_then(Response::wait) == Ok(Bytes::from("x"))
    });
}

/// The member is added again, so its requests are numbered anew, as after a restart of the one that asks.
#[test]
fn a_late_response_does_not_answer_a_later_request() {
    let (requests, received) = held();
    let pair = pair(requests);
    let next = || received.recv_timeout(PATIENCE).expect("it arrives").2;
    let first = ask(&pair, StreamKind::Message, "x", PATIENCE).expect("it is sent");
    let late = next();
    assert!(pair.one.transport().remove_peer(2).wait(PATIENCE));
    assert_eq!(first.wait(), Err(RequestError::LinkLost));
    pair.one.add(&pair.two);
    let pair = linked(pair);
    let second = ask(&pair, StreamKind::Message, "x", PATIENCE).expect("it is sent");
    let current = next();
    late.respond("late");
    current.respond("current");
    assert_eq!(second.wait(), Ok(Bytes::from("current")));
}

#[test]
fn injected_faults_apply_to_requests_and_responses() {
    let (requests, received) = held();
    let pair = pair(requests);
    let (asking, asked) = (&pair.one, &pair.two);
    let ask = |timeout| ask(&pair, StreamKind::Message, "x", timeout).expect("a loss is not reported").wait();
    let soon = Duration::from_millis(200);
    for (at, side, arrives) in
        [(asking, Side::Sending, false), (asked, Side::Receiving, false), (asked, Side::Sending, true)]
    {
        let transport = at.transport();
        let cut = transport.inject(Injection::new(Fault::Cut).side(side)).expect("a valid fault");
        thread::scope(|scope| {
            let response = scope.spawn(|| ask(soon));
            if arrives {
                let (.., responder) = received.recv_timeout(PATIENCE).expect("it arrives");
                responder.respond("y");
            }
            assert_eq!(response.join().expect("no panic"), Err(RequestError::Timeout), "{side:?}");
        });
        wait_until("it is dropped", || transport.injections()[0].messages > 0);
        assert!(transport.mend(cut));
    }
    for paused in [asking, asked] {
        let peer = if std::ptr::eq(paused, asking) { 2 } else { 1 };
        paused.transport().cut_peer(peer);
        assert_eq!(ask(soon), Err(RequestError::Timeout));
        if peer == 1 {
            let is_rejected =
                |event: &Event| matches!(event, Event::Rejected { reason: RejectReason::Paused, .. });
            wait_until("it is dropped", || paused.application.saw(is_rejected));
        }
        paused.transport().mend_peer(peer);
    }
    assert!(received.try_recv().is_err(), "nothing else has arrived");

    let pause = Injection::new(Fault::Pause).side(Side::Receiving);
    let pause = asked.transport().inject(pause).expect("a valid fault");
    thread::scope(|scope| {
        let response = scope.spawn(|| ask(PATIENCE));
        wait_until("it is held back", || asked.transport().injections()[0].messages == 1);
        assert!(asked.transport().mend(pause));
        received.recv_timeout(PATIENCE).expect("it arrives").2.respond("y");
        assert_eq!(response.join().expect("no panic"), Ok(Bytes::from("y")));
    });
}

#[test]
fn a_link_that_the_application_does_not_read_returns_to_its_core() {
    let links: Arc<Mutex<Vec<LinkReader>>> = Arc::default();
    let pair = linked(Pair::start_with(|config| {
        config.heartbeat_interval = Duration::from_millis(200);
        config.requests = Some(Arc::new(echo));
        let links = Arc::clone(&links);
        config.link_runtime = (config.id.0 == 2).then(|| {
            Arc::new(move |link| links.lock().expect("no panic").push(link)) as Arc<dyn LinkRuntime>
        });
    }));
    let ask = |timeout| ask(&pair, StreamKind::Message, "x", timeout).expect("it is sent");
    wait_until("both are offered", || links.lock().expect("no panic").len() == 2);
    assert_eq!(ask(Duration::from_millis(300)).wait(), Err(RequestError::Timeout));
    for _ in 0..2 {
        // A link that is offered again before the request arrives is not read either.
        wait_until("a core answers", || {
            links.lock().expect("no panic").clear();
            ask(Duration::from_millis(100)).wait() == Ok(Bytes::from("x"))
        });
        wait_until("they are offered again", || links.lock().expect("no panic").len() == 2);
    }
    assert!(pair.two.transport().stop().wait(PATIENCE), "it does not wait for the application");
}

#[test]
fn only_links_carry_requests() {
    let pair = Pair::start_with(|config| {
        config.links = config.id.0 != 2;
        config.requests = Some(Arc::new(echo));
    });
    let until_linked = pair.one.transport().until_linked(2, StreamKind::Message);
    assert_eq!(until_linked.wait(Duration::ZERO), Err(WaitError::Timeout));
    let unknown = pair.one.transport().request(9, StreamKind::Message, "x", PATIENCE);
    assert_eq!(unknown.err(), Some(RequestError::NoLink));
    assert_eq!(ask(&pair, StreamKind::Message, "x", PATIENCE).err(), Some(RequestError::NoLink));
    // An etcd that is reached by `POST /raft` alone never sees them.
    let etcd = Scripted::start(|_| Reply::taken());
    pair.one.transport().add_peer(3, [etcd.url()]).expect("a valid peer");
    for kind in StreamKind::ALL {
        assert_eq!(pair.one.transport().request(3, kind, "x", PATIENCE).err(), Some(RequestError::NoLink));
    }
    // A request would be queued before this message, and the queue counts each post until its response.
    assert_eq!(pair.one.transport().send([Message { to: Some(3), ..app(7, 1) }]).accepted, 1);
    wait_until("the queue is empty", || etcd.count() > 0 && pair.one.transport().queued(3) == (0, 0));
    let posted: Vec<_> = etcd.posts().iter().map(|post| post.message.kind()).collect();
    assert_eq!(posted, [Some(MessageType::MsgApp)]);
}

#[test]
fn large_bodies_pass_up_to_the_limit() {
    const FRAME_BYTES_MAX: usize = 40 << 20;
    let grow = |_: MemberId, body: Bytes, responder: Responder| {
        responder.respond(if body == "grow" { Bytes::from(vec![0; FRAME_BYTES_MAX + 1]) } else { body });
    };
    let pair = linked(Pair::start_with(|config| {
        config.frames.frame_bytes_max = FRAME_BYTES_MAX;
        config.requests = Some(Arc::new(grow));
    }));
    let period: Vec<_> = (0..7 * 256).map(|n| (n / 7) as u8).collect();
    let body =
        Bytes::from(period.repeat(FRAME_BYTES_MAX / period.len() + 1)).slice(..FRAME_BYTES_MAX - (1 << 10));
    for kind in StreamKind::ALL {
        let response = ask(&pair, kind, body.clone(), PATIENCE).expect("it is sent").wait();
        assert!(response.as_ref() == Ok(&body), "{:?}", response.map(|body| body.len()));
    }
    let over = Bytes::from(vec![0; FRAME_BYTES_MAX]);
    assert_eq!(ask(&pair, StreamKind::Msgapp, over, PATIENCE).err(), Some(RequestError::TooLarge));
    let response = ask(&pair, StreamKind::Msgapp, "grow", PATIENCE).expect("it is sent");
    assert_eq!(response.wait(), Err(RequestError::Refused), "its response is too large");
    assert_eq!(ask(&pair, StreamKind::Msgapp, "", PATIENCE).and_then(Response::wait), Ok(Bytes::new()));
}

/// The waker of a runtime with one thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        thread::park();
    }
}

#[test]
fn a_response_is_a_future_for_any_runtime_and_for_a_core() {
    let pair = pair(echo);
    block_on(async {
        let all: Vec<_> = (0..100_u64)
            .map(|n| ask(&pair, StreamKind::Message, n.to_le_bytes().to_vec(), PATIENCE).expect("it is sent"))
            .collect();
        for (n, response) in all.into_iter().enumerate() {
            assert_eq!(response.await.map(|body| number(&body)), Ok(n as u64));
        }
    });

    let transport = pair.one.transport().clone();
    let (done, is_done) = channel();
    let task = move || async move {
        let mut sum = 0;
        for n in 0..100_u64 {
            let kind = StreamKind::ALL[n as usize % 2];
            let response = transport.request(2, kind, n.to_le_bytes().to_vec(), PATIENCE);
            sum += number(&response.expect("it is sent").await.expect("a response"));
        }
        done.send(sum).expect("the test waits");
    };
    pair.cores.spawn(0, task).expect("core 0");
    assert_eq!(is_done.recv_timeout(PATIENCE), Ok((0..100).sum()));
}
