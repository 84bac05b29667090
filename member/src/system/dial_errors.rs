//! Remembers why the last dial of each peer has failed, which is the best hint at the cause of a broken link.

use std::collections::BTreeMap;
use std::sync::Mutex;

use raftring::{DialError, Direction, Event};

use crate::Problem;
use crate::error::lock;
use crate::group::status::problem::Detail;
use crate::group::status::view::View;
use crate::wire::report::short_cause;

/// The errors by the ids of the peers, each until a dial succeeds.
#[derive(Default)]
pub(super) struct DialErrors(Mutex<BTreeMap<u64, DialError>>);

impl DialErrors {
    pub(super) fn note(&self, event: &Event) {
        match event {
            Event::DialFailed { peer, error, .. } => _ = lock(&self.0).insert(peer.0, error.clone()),
            Event::StreamUp { peer, direction: Direction::Reader, .. } => _ = lock(&self.0).remove(&peer.0),
            _ => {}
        }
    }

    /// Adds the errors to the broken links that end at this member, and forgets those of former members.
    pub(super) fn explain(&self, view: &mut View, own_url: &str) {
        let mut errors = lock(&self.0);
        errors.retain(|id, _| view.membership.members.contains_key(id));
        for problem in &view.problems {
            let peer_url = match problem {
                Problem::BrokenLink(one, other) if one == own_url => other,
                Problem::BrokenLink(one, other) if other == own_url => one,
                _ => continue,
            };
            if let Some(error) = view.membership.id_at(peer_url).and_then(|id| errors.get(&id)) {
                let detail =
                    Detail::Dial { from: own_url.to_owned(), error: short_cause(&error.to_string()) };
                view.details.insert(problem.clone(), detail);
            }
        }
    }
}
