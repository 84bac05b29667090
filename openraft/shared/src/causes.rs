//! Why members have no link, for the errors that openraft gets.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use raftring::{Event, MemberId};

/// The last cause for each peer that has had no new connection since.
#[derive(Default)]
pub(crate) struct Causes(Mutex<HashMap<MemberId, String>>);

impl Causes {
    pub(crate) fn note(&self, event: &Event) {
        let (peer, cause) = match event {
            Event::DialFailed { peer, error, .. } => (peer, error.to_string()),
            Event::NoLink { peer, reason, .. } => (peer, reason.to_string()),
            Event::StreamUp { peer, .. } => return self.forget(*peer),
            _ => return,
        };
        self.lock().insert(*peer, cause);
    }

    pub(crate) fn forget(&self, member: MemberId) {
        self.lock().remove(&member);
    }

    pub(crate) fn of(&self, member: MemberId) -> Option<String> {
        self.lock().get(&member).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<MemberId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
