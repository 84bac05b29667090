//! A cluster changes from plain connections to TLS while it works.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use raftring::{Cores, CoresConfig, Event};
use raftring_testkit::{PATIENCE, free_port, own_host, wait_until};

use super::load::{Over, assert_arrived, lost_streams, send_until};
use crate::common::Member;
use crate::common::tls::{Authority, Files, secure_with};

/// Goal: three members change to TLS one by one, and connections of the others stay up meanwhile.
///
/// Method: as an operator does it. All members listen on both kinds of ports, and dial plain ones. Each gets the new
/// URLs of the others. Then each restarts and listens with TLS alone, while the other two exchange messages.
#[test]
fn members_change_from_http_to_https_one_by_one() {
    let host = own_host();
    let files = Files::new(&Authority::new(), &[&host.to_string(), "127.0.0.1"]);
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let [plain, secure] = [(); 2].map(|()| [(); 3].map(|()| free_port(host)));
    let mut members = [1, 2, 3].map(|id| {
        Member::start(id, &cores, plain[id as usize - 1], |config| {
            secure_with(config, &files.settings());
            config.listen_tls = false;
            config.allow_plaintext = true;
            config.listen_urls = vec![url(secure[id as usize - 1])];
        })
    });
    for one in &members {
        members.iter().filter(|other| other.id != one.id).for_each(|other| one.add(other));
    }
    members.iter().for_each(|member| wait_for_streams(member, 8));
    for one in &members {
        for other in members.iter().filter(|other| other.id != one.id) {
            let url = url(secure[other.id as usize - 1]);
            one.transport().update_peer(other.id, [url]).expect("a valid URL");
        }
    }

    for restarted in 0..3 {
        let lost = count_lost(&members, restarted);
        let is_over = AtomicBool::new(false);
        let (others, new) = std::thread::scope(|scope| {
            let over = Over(&is_over);
            let (one, two) = (&members[(restarted + 1) % 3], &members[(restarted + 2) % 3]);
            let flows = [(one, two), (two, one)]
                .map(|(from, to)| (from, to, scope.spawn(|| send_until(&is_over, from, to))));
            let opened = [one, two].map(opened_streams);
            assert!(members[restarted].transport().stop().wait(PATIENCE), "it stops in time");
            let new = Member::start(restarted as u64 + 1, &cores, secure[restarted], |config| {
                secure_with(config, &files.settings());
            });
            for other in [one, two] {
                new.transport()
                    .add_peer(other.id, [url(secure[other.id as usize - 1])])
                    .expect("a valid peer");
            }
            wait_for_streams(&new, 8);
            // One end of a link is up before the other, which posts its messages until then.
            wait_for_streams(one, opened[0] + 4);
            wait_for_streams(two, opened[1] + 4);
            drop(over);
            for (from, to, sent) in flows {
                assert_arrived(sent.join().expect("no panic"), from, to);
            }
            ([one.id, two.id], new)
        });
        assert_eq!(count_lost(&members, restarted), lost, "streams between {others:?} stayed up");
        members[restarted] = new;
    }

    for address in plain {
        assert!(std::net::TcpStream::connect(address).is_err(), "no plain port is left");
    }
    for from in 0..3 {
        let (from, to) = (&members[from], &members[(from + 1) % 3]);
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let over = Over(&is_over);
            let sent = scope.spawn(|| send_until(&is_over, from, to));
            std::thread::sleep(Duration::from_millis(20));
            drop(over);
            assert_arrived(sent.join().expect("no panic"), from, to);
        });
    }
    for member in members {
        assert!(member.transport().stop().wait(PATIENCE), "it stops in time");
    }
}

fn url(address: SocketAddr) -> String {
    format!("https://{address}")
}

/// The number of streams that the other two members have lost between them.
fn count_lost(members: &[Member; 3], restarted: usize) -> usize {
    let (one, two) = (&members[(restarted + 1) % 3], &members[(restarted + 2) % 3]);
    lost_streams(one, two.id) + lost_streams(two, one.id)
}

fn opened_streams(member: &Member) -> usize {
    member.application.count(|event| matches!(event, Event::StreamUp { .. }))
}

/// Waits until a member has opened `count` streams since its start. It has four with each peer.
fn wait_for_streams(member: &Member, count: usize) {
    wait_until("all streams are up", || opened_streams(member) >= count);
}
