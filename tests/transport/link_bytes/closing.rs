//! The orderly close.

use std::io::Write;
use std::time::{Duration, Instant};

use raftring::Priority;
use raftring_testkit::{PATIENCE, wait_for};

use super::credits::{CREDIT_OF_4_MIB, VOTE, dial_urgent};
use super::hello::{HEARTBEAT, Node, cores, read_any_frame};
use crate::common::NEVER;
use crate::common::client::read_to_end;
use crate::common::dead_endpoint::DeadEndpoint;

/// A closing member waits this long for the echo. A machine that stalls for longer leaves the messages unconfirmed.
pub(crate) const CLOSE_WAIT: Duration = Duration::from_secs(4);

const FIRST_ECHO: &[u8] = b"\0\0\0\0\x05\x01\0\0";
const DISCARDING: &[u8] = b"\0\0\0\0\x80\0\0\0";
const END: &[u8] = b"\0\0\0\0\x06\0\0\0";

/// Sends a vote and stops. The peer reads two frames before it writes each of `responses`.
///
/// Returns all frames from the vote on, and `is_delivered`. A close that a stalled machine has cut short is repeated.
fn close(responses: &[&[u8]]) -> (Vec<Vec<u8>>, bool) {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    wait_for("a close ends before its timeout", || {
        // The only heartbeat is that of the close.
        let node = Node::start_with(&cores, peer.url(), |config| config.heartbeat_interval = NEVER / 2);
        let mut link = dial_urgent(&node);
        link.write_all(CREDIT_OF_4_MIB).expect("the link is open");
        assert_eq!(node.transport.send_bytes(2, Priority::Urgent, "vote"), Ok(()));
        let began = Instant::now();
        let stop = node.transport.stop();

        let mut frames = Vec::new();
        for response in responses {
            // The link closes early only after a stall.
            for _ in 0..2 {
                link.peek(&mut [0]).ok().filter(|count| *count > 0)?;
                frames.push(read_any_frame(&mut link));
            }
            link.write_all(response).ok()?;
        }
        let rest = read_to_end(&mut link);
        let mut rest = &rest[..];
        while !rest.is_empty() {
            frames.push(read_any_frame(&mut rest));
        }
        drop(link);
        assert!(stop.wait(PATIENCE));
        (began.elapsed() < CLOSE_WAIT).then(|| (frames, stop.is_delivered()))
    })
}

#[test]
fn the_echo_of_the_last_heartbeat_confirms_the_messages() {
    let (frames, is_delivered) = close(&[FIRST_ECHO]);
    assert_eq!(frames, [VOTE, HEARTBEAT, END]);
    assert!(is_delivered);
}

#[test]
fn a_member_that_closes_too_marks_its_echo_and_confirms_nothing() {
    let (frames, is_delivered) = close(&[HEARTBEAT, &[DISCARDING, FIRST_ECHO].concat()]);
    assert_eq!(frames, [VOTE, HEARTBEAT, DISCARDING, FIRST_ECHO, END]);
    assert!(!is_delivered);
}
