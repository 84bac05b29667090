//! Which format each peer reads.
//!
//! A peer gets CBOR until it refuses that, as raftring 0.10.0 and earlier do. Then it gets postcard until its next connection,
//! which may come from a later release.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use raftring::{Event, MemberId};

use crate::encoding::Format;

#[derive(Default)]
pub(crate) struct Formats(Mutex<HashMap<MemberId, Choice>>);

/// The format of a request, and the connection for which it was chosen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Choice {
    pub(crate) format: Format,
    connection: u64,
}

impl Choice {
    /// For a request without the application's types, which all releases read.
    pub(crate) const FIXED: Self = Self { format: Format::Postcard, connection: 0 };
}

impl Formats {
    pub(crate) fn of(&self, member: MemberId) -> Choice {
        *self.lock().entry(member).or_insert(Choice { format: Format::Cbor, connection: 0 })
    }

    /// The member has refused a request because of its format. The refusal does not count if the member has connected again.
    pub(crate) fn fall_back(&self, member: MemberId, refused: Choice) {
        if let Some(choice) = self.lock().get_mut(&member).filter(|choice| **choice == refused) {
            choice.format = Format::Postcard;
        }
    }

    /// Whether a peer is known to read only postcard.
    pub(crate) fn has_postcard(&self) -> bool {
        self.lock().values().any(|choice| choice.format == Format::Postcard)
    }

    pub(crate) fn note(&self, event: &Event) {
        if let Event::StreamUp { peer, .. } = event
            && let Some(choice) = self.lock().get_mut(peer)
        {
            *choice = Choice { format: Format::Cbor, connection: choice.connection + 1 };
        }
    }

    pub(crate) fn forget(&self, member: MemberId) {
        self.lock().remove(&member);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<MemberId, Choice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use raftring::{Direction, StreamKind};

    use super::*;

    #[test]
    fn a_refusal_counts_only_for_its_connection() {
        let (formats, peer) = (Formats::default(), MemberId(2));
        let first = formats.of(peer);
        formats.fall_back(peer, first);
        assert_eq!((first.format, formats.of(peer).format), (Format::Cbor, Format::Postcard));
        assert!(formats.has_postcard());

        formats.note(&Event::StreamUp { peer, kind: StreamKind::Msgapp, direction: Direction::Writer });
        formats.fall_back(peer, first);
        assert_eq!(formats.of(peer).format, Format::Cbor);
        assert!(!formats.has_postcard());
    }
}
