use std::sync::Arc;
use std::sync::mpsc::TrySendError;
use std::thread;
use std::time::{Duration, Instant};

use raftring::{
    Bytes, Config, Fault, Injection, Input, Inputs, MemberId, Peers, Priority, Responder, SendError,
    StartError, StreamKind,
};
use raftring_testkit::{PATIENCE, wait_until};

use super::{config, connect, number_of, numbered};

pub(super) struct Node {
    pub(super) peers: Peers,
    pub(super) inputs: Inputs<u64>,
}

impl Node {
    pub(super) fn start(config: Config) -> Self {
        let (peers, inputs) = Inputs::start(config).expect("it starts");
        Self { peers, inputs }
    }

    /// Skips the inputs for which `pick` returns `None`.
    pub(super) fn until<T>(&mut self, mut pick: impl FnMut(Input<u64>) -> Option<T>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(picked) = pick(self.inputs.recv_deadline(deadline).expect("an input")) {
                return picked;
            }
        }
    }

    pub(super) fn message(&mut self) -> Bytes {
        self.until(|input| match input {
            Input::Message { bytes, .. } => Some(bytes),
            Input::Loss { .. } => panic!("a link has closed"),
            _ => None,
        })
    }

    fn until_both_connect(&mut self) {
        for _ in 0..2 {
            self.until(|input| matches!(input, Input::Connected { .. }).then_some(()));
        }
    }

    /// How many messages the core has read so far, as of its last tick.
    fn read_by_core(&self) -> u64 {
        let text = self.peers.transport().metrics_text();
        let line = text.lines().find(|line| line.starts_with("raftring_core_processed_messages_total"));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the metric")
    }
}

pub(super) fn pair_with(scheme: &str, adjust: impl Fn(&mut Config)) -> [Node; 2] {
    let mut nodes = [1, 2].map(|id| {
        let mut config = config(id);
        adjust(&mut config);
        Node::start(config)
    });
    connect(scheme, &nodes[0].peers, &nodes[1].peers);
    for node in &mut nodes {
        node.until_both_connect();
    }
    nodes
}

pub(super) fn pair() -> [Node; 2] {
    pair_with("http", |_| ())
}

/// Member 2 returns each message, until it is stopped. Returns how many its core has read.
fn echo(mut two: Node) -> u64 {
    loop {
        match two.inputs.recv() {
            Some(Input::Message { from, priority, bytes }) => {
                two.peers.try_send(from, priority, bytes).expect("there is room");
            }
            Some(Input::Request { body, responder, .. }) => responder.respond(body),
            None => return two.read_by_core(),
            _ => {}
        }
    }
}

fn assert_echoes([mut one, two]: [Node; 2]) {
    const MESSAGES: u64 = 1_000;
    let transport = two.peers.transport().clone();
    let echo = thread::spawn(|| echo(two));
    for number in 0..MESSAGES {
        let size = if number % 100 == 0 { 1 << 20 } else { 8 + number as usize };
        let priority = [Priority::Urgent, Priority::Bulk][number as usize % 2];
        one.peers.try_send(2, priority, numbered(number, size)).expect("there is room");
        assert_eq!(one.message(), numbered(number, size));
    }
    assert!(transport.stop().wait(PATIENCE));
    assert!(echo.join().expect("no panic") < MESSAGES / 2, "the engine reads its links itself");
}

#[test]
fn messages_of_any_size_go_there_and_back_without_a_flush() {
    assert_echoes(pair());
}

#[cfg(feature = "rustls")]
#[test]
fn the_same_works_with_tls() {
    assert_echoes(pair_with("https", crate::common::tls::secure));
}

#[test]
fn an_engine_that_blocks_loses_nothing_and_its_messages_leave() {
    let [mut one, mut two] = pair();
    two.peers.try_send(1, Priority::Urgent, "before it blocks").expect("there is room");
    assert_eq!(one.message(), "before it blocks");

    let mut sent = 0;
    wait_until("the core has taken over, and then the queue is full", || {
        while one.peers.try_send(2, Priority::Bulk, numbered(sent, 4 << 10)).is_ok() {
            sent += 1;
        }
        two.read_by_core() > 0
    });
    for number in 0..sent {
        assert_eq!(number_of(&two.message()), number);
    }
    let room = one.until(|input| match input {
        Input::Room { peer, priority } => Some((peer, priority)),
        _ => None,
    });
    assert_eq!(room, (MemberId(2), Priority::Bulk));
}

#[test]
fn many_messages_arrive_singly_and_those_from_a_refused_one_on_stay_in_the_list() {
    const MESSAGES: u64 = 50_000;
    let [mut one, mut two] = pair_with("http", |config| config.frames.frame_bytes_max = 1 << 20);
    let mut unsent = Vec::from_iter((0..MESSAGES).map(|number| Bytes::from(numbered(number, 100))));
    assert_eq!(one.peers.try_send_many(9, Priority::Bulk, &mut unsent), Err(SendError::UnknownPeer));
    assert_eq!(unsent.len() as u64, MESSAGES);
    let behind = [Bytes::from(vec![0; 2 << 20]), Bytes::from("behind it")];
    unsent.extend(behind.clone());
    let receiver = thread::spawn(move || {
        (0..MESSAGES).for_each(|number| assert_eq!(two.message(), numbered(number, 100)));
        two.message()
    });

    while one.peers.try_send_many(2, Priority::Bulk, &mut unsent) == Err(SendError::Full) {
        one.until(|input| matches!(input, Input::Room { .. }).then_some(()));
    }
    assert_eq!(unsent, behind);
    assert_eq!(one.peers.try_send_many(2, Priority::Bulk, &mut unsent), Err(SendError::TooLarge));
    let mut last = vec![Bytes::from("the next call")];
    while one.peers.try_send_many(2, Priority::Bulk, &mut last) == Err(SendError::Full) {
        one.until(|input| matches!(input, Input::Room { .. }).then_some(()));
    }
    assert_eq!(receiver.join().expect("no panic"), "the next call");
}

#[test]
fn an_engine_can_wait_for_a_response_between_two_inputs() {
    let [mut one, two] = pair();
    let transport = two.peers.transport().clone();
    let echo = thread::spawn(|| echo(two));
    for _ in 0..20 {
        one.peers.try_send(2, Priority::Urgent, "message").expect("there is room");
        assert_eq!(one.message(), "message");
        let response = one.peers.transport().request(2, StreamKind::Message, "request", PATIENCE);
        assert_eq!(response.expect("a link").wait().expect("a response"), "request");
    }
    transport.stop();
    echo.join().expect("no panic");
}

#[test]
fn order_is_kept_while_faults_come_and_go() {
    let [one, mut two] = pair();
    let mut numbers = 0..;
    for _ in 0..10 {
        let delay = Fault::Delay { min: Duration::ZERO, max: Duration::from_millis(3) };
        let transport = two.peers.transport().clone();
        let fault = transport.inject(Injection::new(delay)).expect("a valid fault");
        for round in 0..4 {
            let sent = Vec::from_iter(numbers.by_ref().take(50));
            for &number in &sent {
                one.peers.try_send(2, Priority::Bulk, numbered(number, 100)).expect("there is room");
            }
            one.peers.flush();
            if round == 1 {
                transport.mend(fault);
            }
            assert_eq!(Vec::from_iter(sent.iter().map(|_| number_of(&two.message()))), sent);
        }
    }
}

#[test]
fn a_link_that_is_back_follows_its_loss() {
    let [mut one, mut two] = pair();
    one.peers.transport().break_connections(2);
    for node in [&mut one, &mut two] {
        node.until(|input| matches!(input, Input::Loss { priority: Priority::Bulk, .. }).then_some(()));
        node.until(|input| matches!(input, Input::Connected { priority: Priority::Bulk, .. }).then_some(()));
    }
    one.peers.try_send(2, Priority::Bulk, "again").expect("it is connected");
    one.peers.flush();
    two.until(|input| matches!(input, Input::Message { bytes, .. } if bytes == "again").then_some(()));
}

#[test]
fn a_deadline_and_a_flood_do_not_starve_each_other() {
    let mut node = Node::start(config(1));
    for number in 0..3 {
        node.inputs.sender().try_send(number).expect("there is room");
    }
    let passed = Instant::now();
    let taken = [(); 8].map(|()| match node.inputs.recv_deadline(passed) {
        Ok(Input::Local(number)) => Some(number),
        _ => None,
    });
    assert_eq!(taken, [None, Some(0), None, Some(1), None, Some(2), None, None]);
}

#[test]
fn own_inputs_are_limited_and_end_with_the_transport() {
    let mut node = Node::start(config(1));
    let sender = node.inputs.sender();
    let accepted = (0..).take_while(|&number| sender.try_send(number).is_ok()).count();
    assert_eq!(accepted, 65_536);
    assert_eq!(sender.try_send(7), Err(TrySendError::Full(7)));

    assert!(node.peers.transport().stop().wait(PATIENCE));
    for number in 0..accepted as u64 {
        assert!(matches!(node.inputs.try_recv(), Ok(Input::Local(it)) if it == number));
    }
    for _ in 0..2 {
        assert!(node.inputs.recv().is_none());
    }
    assert_eq!(node.peers.try_send(2, Priority::Bulk, ""), Err(SendError::UnknownPeer));
    drop(node);
    assert_eq!(sender.try_send(7), Err(TrySendError::Disconnected(7)));
}

#[test]
fn dropping_the_inputs_writes_what_was_sent_and_stops() {
    let [Node { peers, inputs }, mut two] = pair();
    peers.try_send(2, Priority::Bulk, "last").expect("there is room");
    drop(inputs);
    assert!(peers.transport().is_stopped());
    two.until(|input| matches!(input, Input::Message { bytes, .. } if bytes == "last").then_some(()));
}

#[test]
fn a_handler_of_requests_is_refused() {
    let mut config = config(1);
    config.requests = Some(Arc::new(|_: MemberId, _: Bytes, _: Responder| ()));
    let error = Inputs::<()>::start(config).expect_err("two would take the requests");
    assert!(matches!(&error, StartError::Config(it) if it.setting == "requests"), "{error}");
}
