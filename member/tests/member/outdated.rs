//! Members of releases before 0.9.0 are refused. A bare transport with the hello of 0.8.0 stands for such a member.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use raftring::raftpb::MessageType;
use raftring::{
    Answer, ClusterId, Cores, CoresConfig, Listen, MemberId, Message, Reply, Request, RequestError,
    StopOnDrop, StreamKind, Transport,
};
use raftring_member::{Failure, Member};
use raftring_testkit::{PATIENCE, eventually};

use crate::cluster::{Log, Site, Words, together, words};
use crate::routes::Operator;

/// The member whose place the outdated one takes.
const OUTDATED: usize = 2;

const STEP: &str = "first upgrade all members to 0.9.0, or stop them all";

/// No election of a test reaches this term.
const LATE_TERM: u64 = 1_000_000;

const PING: &[u8] = b"\x83\0";

struct OutdatedMember {
    transport: StopOnDrop,
    _received: Receiver<Message>,
}

impl OutdatedMember {
    fn start(site: &Site, id: MemberId, cluster: ClusterId) -> Self {
        let url = site.url(OUTDATED);
        let hello =
            format!("protocol 4\nneeds 2\nname words\nurl {url}\ncluster {cluster}\nmember {id} {url}\n");
        let mut settings = raftring::Config::new(id, cluster);
        settings.listen = Listen::url(&url).expect("an address");
        settings.routes =
            Some(Arc::new(move |_: Request, reply: Reply| reply.answer(Answer::text(hello.clone()))));
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
        let (sender, received) = sync_channel(1 << 16);
        let transport = Transport::start(settings, &cores, Arc::new(sender)).expect("a transport");
        Self { transport: transport.stop_on_drop(), _received: received }
    }

    /// Stops the member, and starts at its URL.
    fn replace(site: &Site, member: Member<Words>) -> Self {
        let id = member.transport().id();
        let status = Operator::at(site.url(OUTDATED)).status();
        let cluster =
            u64::from_str_radix(status["cluster"].as_str().expect("an id"), 16).expect("hexadecimal");
        drop(member);
        Self::start(site, id, ClusterId(cluster))
    }
}

#[test]
fn a_new_member_does_not_join_an_outdated_one() {
    let site = Site::new(3);
    let _outdated = OutdatedMember::start(&site, MemberId(0x1d), ClusterId(0xc1));
    let failure = site.try_open(0, site.config(0)).expect_err("it is refused");
    assert!(matches!(&failure, Failure::Outdated(url) if *url == site.url(OUTDATED)), "{failure}");
    assert!(failure.to_string().contains(STEP), "{failure}");
}

#[test]
fn a_member_with_data_starts_only_when_the_outdated_one_has_stopped() {
    let site = Site::new(3);
    let [first, second, third] = together(|at| site.open(at));
    first.write("kept").wait().expect("a write");
    drop((first, second));
    let outdated = OutdatedMember::replace(&site, third);
    // A start waits only briefly for the hellos, so on a slow machine it may miss this one.
    eventually(|| matches!(site.try_open(0, site.config(0)), Err(Failure::Outdated(_))));
    drop(outdated);
    let members = together::<_, 3>(|at| site.open(at));
    assert_eq!(words(&members[0]), ["kept"]);
}

#[test]
fn a_running_member_drops_what_an_outdated_one_sends_until_that_is_upgraded() {
    let site = Site::new(3);
    let [(first, log), (_second, _), (third, _)] = together(|at| {
        let mut config = site.config(at);
        let log = Log::of(&mut config);
        (site.try_open(at, config).expect("a member"), log)
    });
    let outdated = OutdatedMember::replace(&site, third);
    let transport = &outdated.transport;
    let to = first.transport().id();
    transport.add_peer(to, [site.url(0)]).expect("a peer");
    log.wait_for(STEP);

    eventually(|| transport.is_linked(to, StreamKind::Message));
    transport.send([Message {
        r#type: Some(MessageType::MsgHeartbeat as i32),
        from: Some(transport.id().0),
        to: Some(to.0),
        term: Some(LATE_TERM),
        ..Message::default()
    }]);
    // The request follows the heartbeat on its link.
    let response = transport.request(to, StreamKind::Message, PING, PATIENCE).expect("a link").wait();
    assert_eq!(response, Err(RequestError::Refused));
    eventually(|| first.write("beside").wait().is_ok());
    assert!(first.status().term < LATE_TERM);

    drop(outdated);
    let upgraded = site.open(OUTDATED);
    eventually(|| upgraded.transfer_leadership(&site.url(OUTDATED)).wait().is_ok());
    eventually(|| first.status().leader == Some(site.url(OUTDATED)));
}
