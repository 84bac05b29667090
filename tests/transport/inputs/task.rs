use std::time::Duration;

use raftring::{
    Bytes, Config, Cores, CoresConfig, DropReason, ExceededLimit, Input, Peers, Priority, RequestError,
    SendError, StreamKind, TokioInputs, Transport,
};
use raftring_testkit::{PATIENCE, eventually};
use tokio::time::timeout;

use super::{config, connect, number_of, numbered};
use crate::common::peer_stats;

type Node = (Peers, TokioInputs);

async fn pair(scheme: &str, adjust: impl Fn(&mut Config)) -> [Node; 2] {
    let [mut one, mut two] = [1, 2].map(config);
    adjust(&mut one);
    adjust(&mut two);
    let one = TokioInputs::start(one).await.expect("it starts");
    let two = TokioInputs::start(two).await.expect("it starts");
    connect(scheme, &one.0, &two.0);
    let mut nodes = [one, two];
    for (_, inputs) in &mut nodes {
        let mut links = 0;
        while links < 2 {
            match receive(inputs).await {
                Input::Connected { .. } => links += 1,
                // The first node may dial before the second has added it.
                Input::Unreachable { .. } => {}
                other => panic!("{other:?}"),
            }
        }
    }
    nodes
}

async fn receive(inputs: &mut TokioInputs) -> Input<()> {
    timeout(PATIENCE, inputs.recv()).await.expect("an input").expect("the transport runs")
}

async fn message(inputs: &mut TokioInputs) -> Bytes {
    match receive(inputs).await {
        Input::Message { bytes, .. } => bytes,
        other => panic!("{other:?}"),
    }
}

async fn echo((peers, mut inputs): Node) {
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Message { from, priority, bytes } => peers.try_send(from, priority, bytes).expect("room"),
            Input::Request { body, responder, .. } => responder.respond(body),
            _ => {}
        }
    }
}

async fn assert_echoes([(peers, mut inputs), two]: [Node; 2]) {
    let transport = two.0.transport().clone();
    let echo = tokio::spawn(echo(two));
    for number in 0..300 {
        let size = if number % 100 == 0 { 1 << 20 } else { 8 + number as usize };
        peers.try_send(2, Priority::Bulk, numbered(number, size)).expect("there is room");
        assert_eq!(message(&mut inputs).await, numbered(number, size));
        if number % 10 == 0 {
            let response = peers.transport().request(2, StreamKind::Msgapp, "request", PATIENCE);
            assert_eq!(response.expect("a link").await.expect("a response"), "request");
        }
    }
    transport.stop().await;
    echo.await.expect("it ends with the transport");
}

#[tokio::test]
async fn messages_and_requests_go_there_and_back() {
    assert_echoes(pair("http", |_| ()).await).await;
}

#[cfg(feature = "rustls")]
#[tokio::test]
async fn the_same_works_with_tls() {
    assert_echoes(pair("https", crate::common::tls::secure).await).await;
}

#[tokio::test]
async fn a_send_waits_for_room_and_a_cancelled_receive_loses_nothing() {
    const MESSAGES: u64 = 20_000;
    let [(peers, _inputs), (_, mut inputs)] = pair("http", |config| config.lane_messages_max = 16).await;
    let transport = peers.transport().clone();
    let sender = tokio::spawn(async move {
        for number in 0..MESSAGES {
            peers.send(2, Priority::Bulk, numbered(number, 2 << 10)).await.expect("it is connected");
        }
    });
    let mut next = 0;
    while next < MESSAGES {
        tokio::select! {
            input = inputs.recv() => {
                assert!(matches!(&input, Some(Input::Message { bytes, .. }) if number_of(bytes) == next), "{input:?}");
                next += 1;
            }
            () = tokio::task::yield_now() => {}
        }
    }
    sender.await.expect("no panic");
    let full = DropReason::LaneFull(ExceededLimit::Messages);
    assert_eq!(peer_stats(&transport, 2).dropped(full), 0, "a message that waits is not dropped");
}

#[tokio::test]
async fn a_send_that_waits_ends_with_its_peer() {
    let [(peers, _inputs), _blocked] = pair("http", |config| config.lane_messages_max = 16).await;
    let transport = peers.transport().clone();
    let bytes = Bytes::from(vec![0; 1 << 20]);
    let mut sender = tokio::spawn(async move {
        loop {
            if let Err(error) = peers.send(2, Priority::Bulk, bytes.clone()).await {
                return error;
            }
        }
    });
    assert!(timeout(Duration::from_millis(50), &mut sender).await.is_err(), "it has no reason to end");
    transport.remove_peer(2);
    let error = timeout(PATIENCE, sender).await.expect("it is woken").expect("no panic");
    assert!(matches!(error, SendError::UnknownPeer | SendError::NotConnected), "{error}");
}

/// A message of each priority makes the engine of the first node the reader of its links, and takes their first credits.
async fn greet([(_, inputs), (peers, _)]: &mut [Node; 2]) {
    for priority in [Priority::Bulk, Priority::Urgent] {
        peers.try_send(1, priority, "hello").expect("there is room");
        message(inputs).await;
    }
}

/// Method: the runtime never runs, so no event reaches the task.
#[tokio::test]
async fn try_recv_finds_what_has_arrived_without_the_runtime() {
    let mut nodes = pair("http", |_| ()).await;
    greet(&mut nodes).await;
    let [(_, inputs), (peers, _)] = &mut nodes;
    eventually(|| {
        while inputs.try_recv().is_ok() {}
        peers.try_send(1, Priority::Bulk, "now").expect("there is room");
        peers.flush();
        inputs.try_recv().is_ok()
    });
}

#[tokio::test]
async fn bulk_requests_have_a_limit_in_bytes_and_do_not_precede_urgent_input() {
    let mut nodes = pair("http", |_| ()).await;
    greet(&mut nodes).await;
    let [(_, inputs), (peers, _)] = &mut nodes;
    let request = |kind, bytes| peers.transport().request(1, kind, vec![0; bytes], PATIENCE).expect("a link");
    // The engine is away, so the core queues the requests. A refusal shows that the earlier ones have arrived.
    for kind in [StreamKind::Msgapp, StreamKind::Message] {
        let _waiting = request(kind, (16 << 20) + usize::from(kind == StreamKind::Message));
        assert_eq!(request(kind, 1).await, Err(RequestError::Refused));
    }
    for bytes in [(16 << 20) + 1, 16 << 20] {
        assert!(matches!(receive(inputs).await, Input::Request { body, .. } if body.len() == bytes));
    }
}

#[test]
fn an_engine_takes_its_flusher_and_its_links_to_another_runtime() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let idle = runtime();
    let [(peers, mut inputs), two] = idle.block_on(pair("http", |_| ()));
    runtime().block_on(async {
        tokio::spawn(echo(two));
        // With a tick of a core for each message, these would take more than ten minutes.
        let round_trips = async {
            for _ in 0..7_000 {
                peers.try_send(2, Priority::Bulk, "ping").expect("there is room");
                message(&mut inputs).await;
            }
        };
        timeout(PATIENCE, round_trips).await.expect("no message waits for a tick");
    });
}

/// tokio's budget would end a task's turn after 128 sockets.
#[tokio::test]
#[ignore = "long"]
async fn one_look_reads_the_links_of_a_hundred_peers() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let (peers, mut inputs) = TokioInputs::<()>::start(config(1)).await.expect("it starts");
    let others = Vec::from_iter((2..102).map(|id| {
        let other =
            Transport::start_engine(config(id), &cores, |_, _, all: &[Bytes]| all.len()).expect("it starts");
        for (from, to) in [(peers.transport(), &other), (&other, peers.transport())] {
            from.add_peer(to.id(), [format!("http://{}", to.local_addrs()[0])]).expect("a valid peer");
        }
        other.stop_on_drop()
    }));
    eventually(|| {
        while inputs.try_recv().is_ok() {}
        for other in &others {
            for priority in [Priority::Bulk, Priority::Urgent] {
                let _ = other.send_bytes(1, priority, "hello");
            }
        }
        std::thread::sleep(Duration::from_millis(20));
        std::iter::from_fn(|| inputs.try_recv().ok()).filter(|it| matches!(it, Input::Message { .. })).count()
            == 200
    });
}

/// A task on a runtime with several threads can await these. The listing of the API does not say that of an `async fn`.
#[expect(dead_code, reason = "this passes if it compiles")]
fn the_futures_are_send(config: Config, peers: &Peers, inputs: &mut TokioInputs) -> impl Send {
    (TokioInputs::<()>::start(config), peers.send(2, Priority::Bulk, ""), inputs.recv())
}
