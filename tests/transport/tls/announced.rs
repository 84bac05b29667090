//! Members that announce themselves.

use std::net::TcpListener;

use raftring::{Cores, CoresConfig, Event, MemberId};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::tls::secure;
use crate::common::{Member, app};

#[test]
fn a_member_that_announces_an_https_url_gets_messages_there() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let one = Member::start(1, &cores, address, secure);
    let free = TcpListener::bind(address).expect("a free port").local_addr().expect("bound");
    let two = Member::start(2, &cores, free, |config| {
        config.peer_urls = vec![format!("https://{free}")];
        secure(config);
    });
    two.add(&one);
    let is_learned = |event: &Event| matches!(event, Event::RemoteLearned { remote: MemberId(2) });
    wait_until("the other member is known", || one.application.saw(is_learned));
    assert_eq!(one.transport().send([app(1, 1)]).accepted, 1);
    let got = two.application.next(PATIENCE).expect("it arrives");
    assert_eq!(got.message.entries, app(1, 1).entries);
}
