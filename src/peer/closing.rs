//! Closes a link in order, when its peer is stopped, removed or moved.
//!
//! ```text
//!   no new messages --> the queue is encoded --> a last heartbeat --> its echo --> `end`, and the close
//! ```
//!
//! The echo shows that the peer has read all earlier messages. Without it the close could reset the connection, and the kernel would
//! discard what it has not sent. The link is read until then, and what arrives is rejected.
//! So the echoes of a closing member say that they confirm no message.

use std::rc::Rc;
use std::time::Duration;

use super::context::PeerContext;
use super::writer::Writer;
use crate::rules::Rule;
use crate::runtime::clock;

/// How long a member that does not read may delay a stop, unless `write_timeout` is shorter.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Raft repeats what is lost, so a peer that is paused or cut off delays a stop only this long. An engine's peer gets all the time.
const RAFT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Closes the writer's connection, and calls `stop_reading` when nothing more must be read.
pub(super) fn close(peer: &Rc<PeerContext>, writer: &Rc<Writer>, stop_reading: impl FnOnce() + 'static) {
    let timeout = peer.transport.shared.config.write_timeout.min(STOP_MAX);
    // A fifth of the time is left for the `end` frame, and for what precedes it.
    let most = timeout * 4 / 5;
    let wait = if peer.shared.is_engine() { most } else { most.min(RAFT_WAIT_MAX) };
    let is_link = writer.is_link();
    writer.refuse_messages();
    if !writer.has_sent() || !is_link || !Rule::LinkClosesInOrder.holds() {
        writer.end(timeout);
        return stop_reading();
    }

    writer.begin_close();
    let peer = Rc::clone(peer);
    let writer = Rc::clone(writer);
    Rc::clone(&peer).spawn("close", async move {
        let deadline = clock::now() + wait;
        let is_over = || !writer.is_closing() || writer.has_last_echo();
        peer.waits.unless(is_over, peer.transport.core.sleep_until(deadline)).await;
        writer.end(timeout - wait);
        stop_reading();
    });
}
