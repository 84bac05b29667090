//! How the leader decides about a removal.
//!
//! A `Remove` is a request. The leader replaces the request by its result, which has no URL, and appends the configuration change at
//! the same time or never.
//!
//! Logs of 0.3.0 and earlier have a `Mark` instead, or a request that their leader has appended as it is. Both mark their member as
//! leaving, and some leader removes that member whenever it can.
//!
//! A `Move` (a URL change) that the leader does not accept is replaced by such a result, too.

use super::command::{Command, Kind};

/// The URL in a request to cancel. A stored log may have such a request as it is, which then names the member to remove. So no
/// member may have this URL.
const NO_MEMBER: &str = "http://none.invalid:1";

/// The `number` of a `Remove`: a request, or the leader's result. The command's `client` is the id of the member that is meant.
#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum ConfChangeResult {
    /// The request in logs of 0.3.0 and earlier, which marks the member as leaving.
    Mark = 0,
    RequestToRemove = 1,
    RequestToCancel = 2,
    /// The change that removes the member follows in this term, or never.
    Removing = 3,
    /// The member is no longer marked as leaving.
    Cancelled = 4,
    /// Another configuration change, or a leadership transfer, comes first.
    Later = 5,
    /// The voters that would remain, and that run and keep up, are no majority.
    NoMajority = 6,
    /// The member in `client` is marked as leaving, and would be removed, too.
    OtherIsMarked = 7,
    /// The member in `client` would not understand `Cancelled`, or a URL change. Leaders up to 0.9.0 decide this.
    Outdated = 8,
    LastVoter = 9,
    NotAMember = 10,
    /// The member in `client` could not connect to the new `https://` URL of a URL change.
    NoCertificate = 11,
}

impl ConfChangeResult {
    /// Returns the request or the result in a `Remove`, and `None` for other commands.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        let number = i32::try_from(command.number).ok().filter(|_| command.kind() == Kind::Remove)?;
        Self::try_from(number).ok()
    }

    /// True for a request. Only a leader writes the other values.
    pub(crate) const fn is_request(self) -> bool {
        matches!(self, Self::Mark | Self::RequestToRemove | Self::RequestToCancel)
    }

    pub(crate) fn request_to_remove(url: &str) -> Command {
        Command { number: Self::RequestToRemove as u64, ..Command::new(Kind::Remove, url.to_owned()) }
    }

    pub(crate) fn request_to_cancel(id: u64) -> Command {
        Command { number: Self::RequestToCancel as u64, client: id, ..Command::new(Kind::Remove, NO_MEMBER) }
    }

    /// Turns a request into this result about the member `id`. The command keeps its caller.
    pub(crate) fn replace(self, request: &mut Command, id: u64) {
        request.set_kind(Kind::Remove);
        request.data.clear();
        request.number = self as u64;
        request.client = id;
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::wire::membership::Membership;

    #[test]
    fn the_bytes_stay_and_only_a_request_to_remove_acts_at_earlier_releases() {
        assert_eq!(
            ConfChangeResult::request_to_remove("http://b:1").encode_to_vec(),
            b"\x08\x05\x12\x0ahttp://b:1\x40\x01"
        );
        let cancel = ConfChangeResult::request_to_cancel(9);
        assert_eq!(cancel.encode_to_vec(), b"\x08\x05\x12\x15http://none.invalid:1\x38\x09\x40\x02");
        let mut membership = Membership::bootstrap(1, "http://a:1", &["http://b:1".to_owned()]);
        membership.add(9, "http://b:1");
        let before = membership.clone();
        // Earlier releases do nothing with a `Remove` but call `request_removal`.
        assert!(membership.request_removal(cancel.url()).is_err());
        for number in 3..=11 {
            let mut command = ConfChangeResult::request_to_remove("http://b:1");
            ConfChangeResult::try_from(number).expect("a result").replace(&mut command, 9);
            assert_eq!(command.encode_to_vec(), [8, 5, 0x38, 9, 0x40, number as u8]);
            assert!(membership.request_removal(command.url()).is_err());
        }
        assert_eq!(membership, before);
    }
}
