//! Connections are kept for a few seconds and checked before they are reused.

use std::time::Duration;

use raftring::raftpb::Message;
use raftring_testkit::wait_until;

use super::setup::{Setup, apps};
use crate::common::app;
use crate::common::scripted::Reply;

fn post_one(setup: &Setup, index: u64) -> usize {
    assert_eq!(setup.send([app(index, 1)]).accepted, 1);
    let posted = |message: &Message| message.index() == index - 1;
    wait_until("it is posted", || setup.two.posts().iter().any(|post| posted(&post.message)));
    setup.wait_until_idle();
    setup.two.posts().iter().find(|post| posted(&post.message)).expect("posted").connection
}

#[test]
fn a_recently_used_connection_is_reused() {
    let setup = Setup::start(|_| Reply::taken());
    let first = post_one(&setup, 1);
    for index in 2..=20 {
        assert_eq!(post_one(&setup, index), first);
    }
}

/// etcd closes idle connections after 5 s; a message written at that moment would be lost.
#[test]
#[ignore = "long"]
fn a_connection_idle_for_four_seconds_is_not_reused() {
    let setup = Setup::start(|_| Reply::taken());
    let first = post_one(&setup, 1);
    std::thread::sleep(Duration::from_millis(4_300));
    assert_ne!(post_one(&setup, 2), first);
    assert_eq!(setup.failed(), 0);
}

#[test]
fn no_message_is_lost_if_the_peer_closed_the_kept_connection() {
    let setup = Setup::start(|_| Reply::taken());
    let mut last = post_one(&setup, 1);
    for index in 2..=10 {
        setup.two.cut();
        let next = post_one(&setup, index);
        assert_ne!(next, last);
        last = next;
    }
    assert_eq!((setup.failed(), setup.two.count()), (0, 10));
}

#[test]
fn a_response_with_connection_close_closes_the_connection() {
    let closing = "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";
    let setup = Setup::start(move |_| Reply::Say(closing.to_owned()));
    let first = post_one(&setup, 1);
    assert_ne!(post_one(&setup, 2), first);
}

#[test]
fn a_connection_with_data_after_the_response_is_not_reused() {
    let two = "HTTP/1.1 204 No Content\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n";
    let setup = Setup::start(move |_| Reply::Say(two.to_owned()));
    let first = post_one(&setup, 1);
    assert_ne!(post_one(&setup, 2), first, "the second response belongs to no request");
    assert_eq!(setup.failed(), 0);
}

#[test]
fn a_burst_opens_four_connections_and_keeps_them() {
    let setup = Setup::start(|_| Reply::Held);
    setup.send(apps(4));
    setup.wait_for_posts(4);
    setup.two.release();
    setup.wait_until_idle();
    setup.send(apps(40));
    setup.wait_for_posts(44);
    let mut used: Vec<_> = setup.two.posts().iter().map(|post| post.connection).collect();
    used.sort_unstable();
    used.dedup();
    assert_eq!(used.len(), 4);
}
