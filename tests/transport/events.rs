//! Events as an operator reads them: levels, sentences, and how often they come.

use std::io::Write;
use std::sync::{Arc, Mutex};

use crate::common::client::{Request, connect, read_head};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{Member, app, core_stats};
use raftring::raftpb::{Message, MessageType};
use raftring::{
    ClusterId, Config, Cores, CoresConfig, DialError, DialRefusal, Event, Level, LogObserver, MemberId,
    Observer, TransportId,
};
use raftring_testkit::{PATIENCE, wait_until};

fn start(id: u64, cores: &Cores, adjust: impl FnOnce(&mut Config)) -> Member {
    Member::start(id, cores, "127.0.0.1:0".parse().expect("an address"), adjust)
}

/// Three members that are used, one of which is removed and all of which are stopped one after the other.
#[test]
fn an_orderly_stop_logs_no_warnings() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let lines: Arc<Mutex<Vec<String>>> = Arc::default();
    let members = [1, 2, 3].map(|id| {
        let lines = Arc::clone(&lines);
        let log = move |line: &raftring::LogLine<'_>| {
            lines.lock().expect("no panic").push(format!("{}: {line}", line.level));
        };
        start(id, &cores, |config| config.observer = Arc::new(LogObserver::new(Level::Info, log)))
    });
    let pairs = || members.iter().flat_map(|one| members.iter().map(move |other| (one, other)));
    pairs().filter(|(one, other)| one.id != other.id).for_each(|(one, other)| one.add(other));
    for (one, other) in pairs().filter(|(one, other)| one.id != other.id) {
        assert_eq!(one.transport().until_active(other.id).wait(PATIENCE), Ok(()));
        let heartbeat = Message {
            r#type: Some(MessageType::MsgHeartbeat as i32),
            from: Some(one.id),
            to: Some(other.id),
            ..Message::default()
        };
        one.transport().send([heartbeat]);
        assert!(other.application.next(PATIENCE).is_some());
    }
    let [one, two, three] = &members;
    assert!(one.transport().remove_peer(3).wait(PATIENCE) && two.transport().remove_peer(3).wait(PATIENCE));
    one.transport().send([Message { to: Some(3), ..app(1, 1) }]);
    assert!(three.transport().stop().wait(PATIENCE));
    one.transport().send((1..100).map(|index| app(index, 1)));
    assert!(two.transport().stop().wait(PATIENCE));
    wait_until("the other member notices", || one.transport().active_since(2).is_none());
    assert!(one.transport().stop().wait(PATIENCE));
    let lines = lines.lock().expect("no panic");
    let warnings: Vec<_> =
        lines.iter().filter(|line| line.starts_with("warn") || line.starts_with("error")).collect();
    assert!(warnings.is_empty(), "{warnings:#?}");
    assert!(lines.iter().any(|line| line == "info: member 1: peer 2 is active"), "{lines:#?}");
}

#[test]
fn a_healthy_start_reports_no_connections_that_ended() {
    assert_quiet_start(|_| ());
}

#[cfg(feature = "rustls")]
#[test]
fn a_healthy_start_with_tls_reports_no_connections_that_ended() {
    let files = crate::common::tls::Files::new(&crate::common::tls::Authority::new(), &["127.0.0.1"]);
    assert_quiet_start(|config| {
        config.tls = Some(files.settings());
        config.listen_tls = true;
    });
}

/// Members that dial each other at the same time close the connections that do not become their links.
fn assert_quiet_start(adjust: impl Fn(&mut Config)) {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let mut members = Vec::new();
    for _ in 0..4 {
        let [one, two] = [1, 2].map(|id| start(id, &cores, &adjust));
        one.add(&two);
        two.add(&one);
        for member in [one, two] {
            let is_up = |event: &Event| matches!(event, Event::StreamUp { .. });
            wait_until("all streams are up", || member.application.count(is_up) >= 4);
            members.push(member);
        }
    }
    // Reports that are postponed would come in this time.
    std::thread::sleep(std::time::Duration::from_millis(2_200));
    for member in &members {
        let events = member.application.events.lock().expect("no panic");
        let has_ended =
            |event: &Event| matches!(event, Event::ConnectionDropped { .. } | Event::TlsFailed { .. });
        assert!(!events.iter().any(has_ended), "{events:#?}");
    }
    members.iter().for_each(|member| assert!(member.transport().stop().wait(PATIENCE)));
}

#[test]
fn a_link_that_a_member_without_connections_abandons_is_reported() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let one = start(1, &cores, |config| config.links = true);
    let dead = DeadEndpoint::refusing();
    one.transport().add_peer(2, [dead.url()]).expect("a valid peer");
    let mut stream = connect(one.transport().local_addr().expect("it listens"));
    let request = Request::stream("/raft/stream/message/2").header("Connection", "raftring-link");
    stream.write_all(request.text().as_bytes()).expect("it is open");
    read_head(&mut stream);
    drop(stream);
    let is_reported =
        |event: &Event| matches!(event, Event::ConnectionDropped { reason, .. } if reason.contains("link"));
    wait_until("it is reported", || one.application.saw(is_reported));
    assert!(one.transport().stop().wait(PATIENCE));
}

#[test]
fn messages_arrive_while_the_log_is_blocked() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let (unblock, blocked) = std::sync::mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    let log = LogObserver::spawn(Level::Info, move |_| _ = blocked.lock().expect("no panic").recv());
    let log = Arc::new(log.expect("a thread"));
    let [one, two] = [1, 2].map(|id| start(id, &cores, |config| config.observer = log.clone()));
    one.add(&two);
    two.add(&one);
    assert_eq!(one.transport().until_active(2).wait(PATIENCE), Ok(()));
    one.transport().send([app(1, 1)]);
    assert!(two.application.next(PATIENCE).is_some());
    assert!(one.transport().stop().wait(PATIENCE) && two.transport().stop().wait(PATIENCE));
    drop(unblock);
    assert!(log.flush(PATIENCE));
}

#[test]
fn a_panic_of_the_observer_does_not_reach_the_sender() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let observer = |event: &Event| assert!(!matches!(event, Event::Dropped { .. }), "planted");
    let one = start(1, &cores, |config| config.observer = Arc::new(observer));
    assert_eq!(one.transport().send([app(1, 1)]).dropped, 1);
    let group = one.transport().open_group(7, 1, one.application.clone()).expect("it opens");
    assert_eq!(one.transport().send_groups([(&group, app(1, 1))]).dropped, 1);
    assert_eq!(core_stats(&cores, 0).panics, 2);
    assert!(one.transport().stop().wait(PATIENCE));
}

#[test]
fn events_that_are_passed_on_keep_their_transport() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let (sender, transports) = std::sync::mpsc::channel();
    let log = LogObserver::new(Level::Info, move |line| _ = sender.send(line.transport));
    let one = start(1, &cores, |config| config.observer = Arc::new(move |event: &Event| log.event(event)));
    one.transport().send([app(1, 1)]);
    let own = TransportId { member: MemberId(1), cluster: ClusterId(crate::common::CLUSTER) };
    assert_eq!(transports.recv_timeout(PATIENCE), Ok(own));
    assert!(one.transport().stop().wait(PATIENCE));
}

/// An observer of several transports.
#[derive(Default)]
struct Recorder(Mutex<Vec<(TransportId, Event)>>);

impl Observer for Recorder {
    fn event(&self, _: &Event) {
        unreachable!("transports call `event_of`");
    }

    fn event_of(&self, transport: &TransportId, event: &Event) {
        self.0.lock().expect("no panic").push((*transport, event.clone()));
    }
}

#[test]
fn a_peer_of_another_cluster_is_reported_once_with_its_url() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let recorder: Arc<Recorder> = Arc::default();
    let adjust = |cluster| {
        let observer = Arc::<Recorder>::clone(&recorder);
        move |config: &mut Config| (config.cluster_id, config.observer) = (ClusterId(cluster), observer)
    };
    let (one, two) = (start(1, &cores, adjust(7)), start(2, &cores, adjust(8)));
    one.add(&two);
    let of_one = || {
        let events = recorder.0.lock().expect("no panic");
        let one = TransportId { member: MemberId(1), cluster: ClusterId(7) };
        events.iter().filter(|(from, _)| *from == one).map(|(_, event)| event.clone()).collect::<Vec<_>>()
    };
    // Both streams are dialled.
    let is_dial = |event: &&Event| matches!(event, Event::DialFailed { .. });
    wait_until("both dials have failed", || of_one().iter().filter(is_dial).count() >= 2);
    assert!(one.transport().stop().wait(PATIENCE) && two.transport().stop().wait(PATIENCE));
    let reports: Vec<_> = of_one().into_iter().filter(|event| event.level() <= Level::Warn).collect();
    let [Event::PeerUnreachable { peer: MemberId(2), url, was_active: false, error }] = &reports[..] else {
        panic!("{reports:#?}")
    };
    assert_eq!(*url, two.url());
    assert!(
        matches!(
            error,
            DialError::Refused(DialRefusal::ClusterIdMismatch | DialRefusal::ClusterIdMismatchInReply { .. })
        ),
        "{error:?}"
    );
    let text = reports[0].to_string();
    assert!(text.contains("peer 2 at http") && text.contains("was never reached"), "{text}");
}

/// The new member has called `add_remote`, so it takes posts and refuses streams.
#[test]
fn a_member_that_joins_becomes_active_once() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let [one, two] = [1, 2].map(|id| start(id, &cores, |_| ()));
    two.transport().add_remote(1, [one.url()]).expect("a valid remote");
    one.add(&two);
    let failed_dials = || one.application.count(|event| matches!(event, Event::DialFailed { .. }));
    let is_active = |event: &Event| matches!(event, Event::PeerActive { .. });
    for index in 1..=3 {
        let before = failed_dials();
        wait_until("another dial has failed", || failed_dials() > before);
        one.transport().send([app(index, 1)]);
        assert!(two.application.next(PATIENCE).is_some());
    }
    wait_until("the posts have ended", || one.transport().queued(2) == (0, 0));
    assert_eq!(one.application.count(is_active), 0);
    two.transport().send([Message { from: Some(2), to: Some(1), ..app(1, 1) }]);
    wait_until("a post makes a remote active", || two.application.saw(is_active));
    two.add(&one);
    wait_until("a stream makes the peer active", || one.application.saw(is_active));
    assert!(one.transport().stop().wait(PATIENCE) && two.transport().stop().wait(PATIENCE));
}

/// The first warning of a member.
fn warning(member: &Member) -> String {
    let is_warning = |event: &Event| event.level() <= Level::Warn;
    wait_until("there is a warning", || member.application.saw(is_warning));
    let events = member.application.events.lock().expect("no panic");
    events.iter().find(|event| is_warning(event)).expect("it was seen").to_string()
}

#[test]
fn another_member_at_the_url_of_a_peer_is_named_as_the_cause() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let [one, three] = [1, 3].map(|id| start(id, &cores, |_| ()));
    three.add(&one);
    one.transport().add_peer(2, [three.url()]).expect("a valid peer");
    let text = warning(&one);
    assert!(text.ends_with("another member than 2 answers there; check the URLs of all members"), "{text}");
    assert!(one.transport().stop().wait(PATIENCE) && three.transport().stop().wait(PATIENCE));
}

#[cfg(feature = "tracing")]
mod with_tracing {
    use std::fmt;

    use raftring::TracingObserver;
    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Metadata, Subscriber};

    use super::*;

    /// Collects events as text.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<String>>>);

    struct Text(String);

    impl Visit for Text {
        fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
            self.0 += &format!(" {field}={value:?}");
        }
    }

    impl Subscriber for Lines {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            metadata.target() == "raftring"
        }
        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }
        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn event(&self, event: &tracing::Event<'_>) {
            let mut text = Text(event.metadata().level().to_string());
            event.record(&mut text);
            self.0.lock().expect("no panic").push(text.0);
        }
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn events_have_levels_and_fields() {
        let (lines, observer) = (Lines::default(), TracingObserver::new());
        let transport = TransportId { member: MemberId(0x1a), cluster: ClusterId(0x2b) };
        tracing::subscriber::with_default(lines.clone(), || {
            observer.event_of(&transport, &Event::PeerActive { peer: MemberId(3) });
            (0..2).for_each(|_| observer.event_of(&transport, &Event::Panicked { task: "post" }));
        });
        let lines = lines.0.lock().expect("no panic");
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert_eq!(lines[0], "INFO message=peer 3 is active member=1a cluster=2b peer=3");
        assert!(lines[1].starts_with("ERROR message=a panic in \"post\"") && !lines[1].contains("peer="));
    }
}

#[test]
fn a_link_that_breaks_again_and_again_is_a_warning_that_names_the_cause() {
    let pair = crate::common::Pair::start_with(|config| {
        if config.id.0 == 2 {
            config.frames.frame_bytes_max = 64 << 10;
        }
    });
    let mut too_large = crate::common::app(1, 1);
    too_large.entries[0].data = Some(vec![7; 100_000].into());
    let is_warning = |event: &Event| {
        matches!(event, Event::LinkUnstable { .. })
            && event.level() == raftring::Level::Warn
            && event.to_string().contains("the same limits")
    };
    raftring_testkit::wait_until("the receiver warns", || {
        pair.one.transport().send([too_large.clone()]);
        pair.two.application.saw(is_warning)
    });
}

#[test]
fn a_send_buffer_that_limits_a_link_is_a_warning_that_names_the_setting() {
    let event = Event::SendBufferLimits {
        peer: raftring::MemberId(2),
        round_trip: std::time::Duration::from_millis(100),
    };
    assert_eq!((event.level(), event.peer()), (raftring::Level::Warn, Some(raftring::MemberId(2))));
    assert!(event.to_string().contains("net.ipv4.tcp_wmem"), "{event}");
}
