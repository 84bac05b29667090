//! Routes a message to a stream or the pipeline. See [the protocol](crate::manual::protocol), "Which message goes where" and
//! "Choice of the way", and etcd's `peer.pick`.

use crate::raft::Via;
use crate::raftpb::MessageType;

/// Which of a peer's stream writers have a connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Working {
    pub msgapp: bool,
    pub message: bool,
    /// The `msgapp` stream is a link, which carries acks too.
    pub link: bool,
}

pub(crate) const fn pick(kind: MessageType, working: Working) -> Via {
    match kind {
        // Never on a stream, because a snapshot would delay all messages after it.
        MessageType::MsgSnap => Via::Pipeline,
        MessageType::MsgApp if working.msgapp => Via::Msgapp,
        MessageType::MsgAppResp if working.link => Via::Msgapp,
        _ if working.message => Via::Message,
        _ => Via::Pipeline,
    }
}

/// Like [`pick`], but each type has one way, so that its messages keep their order. Returns `None` while that way is down.
pub(crate) const fn pick_without_fallback(kind: MessageType, working: Working) -> Option<Via> {
    let (via, is_up) = match kind {
        MessageType::MsgSnap => (Via::Pipeline, true),
        MessageType::MsgApp => (Via::Msgapp, working.msgapp),
        MessageType::MsgAppResp if working.link => (Via::Msgapp, true),
        // The `msgapp` stream may come back as a link, on which later acks would overtake this one.
        MessageType::MsgAppResp => (Via::Message, working.message && working.msgapp),
        _ => (Via::Message, working.message),
    };
    if is_up { Some(via) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_fallback_a_type_takes_its_normal_way_or_none() {
        for kind in (0..=23).map(|number| MessageType::try_from(number).expect("a type")) {
            for links in [false, true] {
                let all_up = Working { msgapp: true, message: true, link: links };
                let normal = pick(kind, all_up);
                assert_eq!(pick_without_fallback(kind, all_up), Some(normal));
                for (msgapp, message) in [(false, false), (false, true), (true, false)] {
                    let working = Working { msgapp, message, link: links && msgapp };
                    let via = pick_without_fallback(kind, working);
                    assert!(via.is_none_or(|via| via == normal && via == pick(kind, working)), "{kind:?}");
                }
            }
        }
    }

    /// `TestPeerPick`.
    #[test]
    fn a_message_takes_the_best_way_that_is_up() {
        use MessageType::{MsgApp, MsgHeartbeat, MsgProp, MsgSnap};
        let cases = [
            (true, true, MsgSnap, Via::Pipeline),
            (true, true, MsgApp, Via::Msgapp),
            (true, true, MsgProp, Via::Message),
            (true, true, MsgHeartbeat, Via::Message),
            (false, true, MsgSnap, Via::Pipeline),
            (false, true, MsgApp, Via::Message),
            (false, true, MsgProp, Via::Message),
            (false, true, MsgHeartbeat, Via::Message),
            (true, false, MsgSnap, Via::Pipeline),
            (true, false, MsgApp, Via::Msgapp),
            (true, false, MsgProp, Via::Pipeline),
            (true, false, MsgHeartbeat, Via::Pipeline),
            (false, false, MsgSnap, Via::Pipeline),
            (false, false, MsgApp, Via::Pipeline),
            (false, false, MsgProp, Via::Pipeline),
            (false, false, MsgHeartbeat, Via::Pipeline),
        ];
        for (msgapp, message, kind, want) in cases {
            assert_eq!(
                pick(kind, Working { msgapp, message, link: false }),
                want,
                "{kind:?} {msgapp} {message}"
            );
        }
    }

    /// "Which message goes where" in [the protocol](crate::manual::protocol).
    #[test]
    fn every_type_that_is_sent_has_its_normal_way() {
        for number in 0..=23 {
            let kind = MessageType::try_from(number).expect("a type");
            let want = match number {
                3 => Via::Msgapp,
                7 => Via::Pipeline,
                _ => Via::Message,
            };
            assert_eq!(pick(kind, Working { msgapp: true, message: true, link: false }), want, "{number}");
        }
    }
}
