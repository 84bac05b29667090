//! Stops, joins and huge messages. The simulator has the rules that need no kernel.

use std::iter;
use std::net::TcpListener;
use std::thread;

use raftring::{Input, Listen, Priority};
use raftring_testkit::PATIENCE;

use super::thread::{Node, pair};
use super::{config, number_of, numbered};

#[test]
fn a_stop_delivers_the_queue_to_a_peer_that_answers_each_message() {
    const MESSAGES: u64 = 200;
    for priority in [Priority::Urgent, Priority::Bulk] {
        let [one, mut two] = pair();
        for number in 0..MESSAGES {
            one.peers.try_send(2, priority, numbered(number, 64 << 10)).expect("there is room");
        }
        let stop = one.peers.transport().stop();
        for number in 0..MESSAGES {
            let message = two.until(|input| match input {
                Input::Message { bytes, .. } => Some(bytes),
                _ => None,
            });
            assert_eq!(number_of(&message), number);
            let _ = two.peers.try_send(1, priority, "ack");
            two.peers.flush();
        }
        assert!(stop.wait(PATIENCE) && stop.is_delivered());
    }
}

#[test]
fn a_removal_says_that_a_peer_which_takes_nothing_has_not_got_everything() {
    let [one, _two] = pair();
    while one.peers.try_send(2, Priority::Bulk, numbered(0, 1 << 20)).is_ok() {}
    let removal = one.peers.transport().remove_peer(2);
    assert!(removal.wait(PATIENCE) && !removal.is_delivered());
}

#[test]
fn every_stop_says_that_messages_which_wait_for_the_first_link_are_not_delivered() {
    let mut one = Node::start(config(1));
    let transport = one.peers.transport();
    transport.add_peer(2, ["http://127.0.0.1:1"]).expect("a valid peer");
    // On a slow machine the wait for the link may be over already.
    let is_accepted = one.peers.try_send(2, Priority::Bulk, "hello").is_ok();
    let stop = transport.stop();
    assert!(stop.wait(PATIENCE));
    let again = transport.stop();
    assert!(again.wait(PATIENCE) && again.is_delivered() == stop.is_delivered());
    let has_lost = iter::from_fn(|| one.inputs.recv()).any(|input| matches!(input, Input::Loss { .. }));
    assert!(!is_accepted || has_lost || !stop.is_delivered());
}

#[test]
fn a_new_member_admits_a_leader_that_it_does_not_know() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let mut of_leader = config(1);
    of_leader.listen = Listen::Listener(listener);
    of_leader.peer_urls = vec![url.clone()];
    let mut leader = Node::start(of_leader);
    let mut new = Node::start(config(2));
    let url_of_new = format!("http://{}", new.peers.transport().local_addrs()[0]);
    leader.peers.transport().add_peer(2, [url_of_new]).expect("a valid peer");

    let (member, urls) = new.until(|input| match input {
        Input::Unknown { member, urls } => Some((member, urls)),
        _ => None,
    });
    assert_eq!((member.0, &urls[..]), (1, &[url][..]));
    new.peers.transport().add_peer(member, urls).expect("a valid peer");
    new.until(|input| matches!(input, Input::Connected { priority: Priority::Urgent, .. }).then_some(()));
    new.peers.try_send(1, Priority::Urgent, "hello").expect("it is connected");
    new.peers.flush();
    assert_eq!(leader.message(), "hello");
}

/// The receiver's core grants credit for what the engine's own thread has read.
#[test]
fn urgent_messages_flow_through_many_windows_of_credit() {
    const MESSAGES: u64 = 400;
    let [one, mut two] = pair();
    let receiver = thread::spawn(move || (0..MESSAGES).all(|number| number_of(&two.message()) == number));
    for number in 0..MESSAGES {
        one.peers.try_send(2, Priority::Urgent, numbered(number, 100_000)).expect("there is room");
    }
    one.peers.flush();
    assert!(receiver.join().expect("no panic"));
}

#[cfg(feature = "rustls")]
#[test]
fn a_message_that_is_encrypted_in_pieces_arrives_whole_between_its_neighbours() {
    let [one, mut two] = super::thread::pair_with("https", crate::common::tls::secure);
    let huge = Vec::from_iter((0..3_000_001_u32).flat_map(u32::to_le_bytes));
    let messages = [numbered(0, 100), huge, numbered(2, 100)];
    for message in &messages {
        one.peers.try_send(2, Priority::Bulk, message.clone()).expect("there is room");
        one.peers.flush();
    }
    for message in messages {
        assert!(two.message() == message);
    }
}

/// One read then holds far more than one call may expand.
#[cfg(all(feature = "rustls", feature = "zstd"))]
#[test]
fn compressed_messages_of_any_size_arrive_whole_with_tls() {
    let [one, mut two] = super::thread::pair_with("https", |config| {
        crate::common::tls::secure(config);
        config.compression = raftring::Compression::All;
    });
    for (number, size) in (0..).zip([8, 1_000, 70_000, 20 << 20, 1_000]) {
        one.peers.try_send(2, Priority::Bulk, numbered(number, size)).expect("there is room");
        one.peers.flush();
        assert!(two.message() == numbered(number, size));
    }
    let bytes = || crate::common::compressed_bytes(one.peers.transport());
    raftring_testkit::wait_until("a tick counts the bytes", || bytes()[0] > 20 << 20);
    assert!(bytes()[1] < 100_000);
}

/// Otherwise another thread could write before the link compresses.
#[cfg(feature = "zstd")]
#[test]
fn compression_is_chosen_before_a_link_is_up() {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    let (asking, questions) = mpsc::channel();
    let mut of_one = config(1);
    // The core waits in each question until the test has dropped it.
    of_one.compression = raftring::Compression::To(Arc::new(move |_| {
        let (question, dropped) = mpsc::channel::<()>();
        drop(asking.send(question));
        dropped.recv().is_err()
    }));
    let [one, two] = [of_one, config(2)].map(Node::start);
    super::connect("http", &one.peers, &two.peers);
    let until_linked = || one.peers.transport().until_linked(2, Priority::Bulk.into());

    let question = questions.recv_timeout(PATIENCE).expect("the core asks");
    let was_up = until_linked().wait(Duration::ZERO).is_ok();
    drop((question, questions));
    assert!(!was_up);
    assert_eq!(until_linked().wait(PATIENCE), Ok(()));
}
