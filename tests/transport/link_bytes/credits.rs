//! The credits of the urgent link.

use std::io::Write;
use std::net::TcpStream;

use raftring::Priority;
use raftring_testkit::PATIENCE;

use super::hello::{HEARTBEAT, LINKS, Node, cores, dial, read_frame};
use crate::common::dead_endpoint::DeadEndpoint;

/// The features are groups, an engine and credits.
const HELLO: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0";

pub(super) const CREDIT_OF_4_MIB: &[u8] = b"\x08\0\0\0\x08\0\0\0\0\0\x40\0\0\0\0\0";
pub(super) const VOTE: &[u8] = b"\x04\0\0\0\x07\0\0\0vote";

/// Opens the urgent link, and takes the first credit.
pub(super) fn dial_urgent(node: &Node) -> TcpStream {
    let (mut link, hello) = dial(&node.transport, LINKS[0].1, HELLO);
    assert_eq!(hello[24] & 0b111, 0b111, "the features");
    assert_eq!(read_frame(&mut link), CREDIT_OF_4_MIB);
    assert_eq!(node.transport.until_linked(2, Priority::Urgent.into()).wait(PATIENCE), Ok(()));
    link
}

#[test]
fn a_receiver_counts_64_bytes_for_each_frame_and_grants_the_next_mebibyte() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    let mut link = dial_urgent(&node);
    link.write_all(b"\xc0\xff\x0f\0\x07\0\0\0").expect("the link is open");
    link.write_all(&vec![7; (1 << 20) - 64]).expect("the link is open");
    assert_eq!(read_frame(&mut link), b"\x08\0\0\0\x08\0\0\0\0\0\x50\0\0\0\0\0");
}

#[test]
fn a_sender_counts_64_bytes_for_each_frame_and_begins_one_only_below_the_limit() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    let mut link = dial_urgent(&node);
    for _ in 0..3 {
        assert_eq!(node.transport.send_bytes(2, Priority::Urgent, "vote"), Ok(()));
    }
    // Each vote costs 68 bytes, so each of these limits admits exactly one more.
    for (limit, heartbeats) in [(68, 1), (69, 2), (137, 3)] {
        link.write_all(&[8, 0, 0, 0, 8, 0, 0, 0, limit, 0, 0, 0, 0, 0, 0, 0]).expect("the link is open");
        assert_eq!(read_frame(&mut link), VOTE);
        link.write_all(HEARTBEAT).expect("the link is open");
        assert_eq!(
            read_frame(&mut link),
            [0, 0, 0, 0, 5, heartbeats, 0, 0],
            "the echo overtakes the next vote"
        );
    }
}

#[test]
fn the_bulk_link_has_no_credits() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    let (mut link, _) = dial(&node.transport, LINKS[1].1, HELLO);
    node.exchange_frames(&mut link, Priority::Bulk);
}
