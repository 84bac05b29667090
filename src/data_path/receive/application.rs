//! Who gets what a transport receives.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::half::ReceiveHalf;
use crate::data_path::send::account::LossReport;
use crate::engine::Engine;
use crate::id::MemberId;
use crate::proto::connection::unreachable::Setback;
use crate::raft::Raft;
use crate::raftpb::Priority;
use crate::requests::Responder;
use crate::sync::Presence;

pub(crate) enum Application {
    Raft(Arc<dyn Raft>),
    Engine(Arc<dyn Engine>),
    ReadingEngine(Arc<dyn ReadsLinks>),
}

impl Application {
    #[inline]
    pub(crate) const fn raft(&self) -> Option<&Arc<dyn Raft>> {
        if let Self::Raft(raft) = self { Some(raft) } else { None }
    }

    #[inline]
    pub(crate) const fn is_engine(&self) -> bool {
        self.raft().is_none()
    }

    #[inline]
    pub(crate) fn engine(&self) -> Option<&dyn Engine> {
        match self {
            Self::Raft(_) => None,
            Self::Engine(engine) => Some(&**engine),
            Self::ReadingEngine(engine) => Some(&**engine),
        }
    }

    #[inline]
    pub(crate) fn reading_engine(&self) -> Option<&dyn ReadsLinks> {
        if let Self::ReadingEngine(engine) = self { Some(&**engine) } else { None }
    }
}

/// An engine that reads its links itself. It gets messages through [`Engine::receive`] only while a core reads the link.
pub(crate) trait ReadsLinks: Engine {
    fn presence(&self) -> &Presence;

    /// The engine reads this link from now on.
    fn post_link(&self, link: &Arc<ReceiveHalf>);

    fn post_request(&self, from: MemberId, priority: Priority, body: Bytes, responder: Responder);

    /// Takes the place of [`Engine::report_loss`]. The report is marked when the engine takes that input.
    fn post_loss(&self, peer: MemberId, priority: Priority, report: LossReport);

    /// A queue that has refused a message has room again.
    fn report_room(&self, peer: MemberId, priority: Priority);

    fn post_question(&self, from: IpAddr, body: Bytes, responder: Responder);

    fn report_setback(&self, peer: MemberId, setback: Setback);

    /// Another process of the peer gets a link. One call of [`ReadsLinks::report_restart`] follows if `is_new_barrier`. Otherwise
    /// the next one covers this restart too.
    fn begin_restart(&self, peer: MemberId, is_new_barrier: bool);

    /// The engine has received the last message of the former process.
    fn report_restart(&self, peer: MemberId);

    /// True until the engine has taken the report of the peer's last restart. It must not read the new links before.
    fn awaits_restart(&self, peer: MemberId) -> bool;

    fn report_duplicate(&self, peer: MemberId, first: &str, second: &str);

    fn report_stopped(&self);
}
