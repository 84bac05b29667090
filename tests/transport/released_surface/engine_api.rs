//! The defaults, values and futures that releases 0.6.0 and 0.7.0 have added for engines.

use std::time::Duration;

use raftring::{
    Bytes, Compression, Config, Event, Level, MemberId, MessageClass, Peers, Priority, StreamKind,
};

/// A task on a runtime with several threads can await it. rustdoc's JSON does not say that of an `async fn`.
#[expect(dead_code, reason = "this passes if it compiles")]
fn sending_is_send(peers: &Peers, bytes: Bytes) -> impl Send {
    peers.send(2, Priority::Bulk, bytes)
}

#[cfg(feature = "tokio")]
#[expect(dead_code, reason = "this passes if it compiles")]
fn starting_and_receiving_are_send<T: Send + 'static>(
    config: Config,
    inputs: &mut raftring::TokioInputs<T>,
) -> impl Send {
    (raftring::TokioInputs::<T>::start(config), inputs.receive())
}

#[test]
fn posts_are_the_fallback_by_default() {
    assert!(Config::new(1, 1).post_fallback);
}

#[test]
fn each_priority_has_its_link_and_its_class() {
    let priorities = [Priority::Urgent, Priority::Bulk];
    assert_eq!(priorities.map(StreamKind::from), [StreamKind::Message, StreamKind::Msgapp]);
    assert_eq!(priorities.map(MessageClass::from), [MessageClass::Other, MessageClass::Append]);
}

#[test]
fn compression_is_off_by_default() {
    assert!(matches!(Config::new(1, 1).compression, Compression::Off));
    assert!(matches!(Compression::default(), Compression::Off));
}

#[test]
fn a_send_buffer_that_limits_a_link_is_a_warning_that_names_the_setting() {
    let event = Event::SendBufferLimits { peer: MemberId(2), round_trip: Duration::from_millis(100) };
    assert_eq!((event.level(), event.peer()), (Level::Warn, Some(MemberId(2))));
    assert!(event.to_string().contains("net.ipv4.tcp_wmem"), "{event}");
}
