//! A version of openraft with the smallest types, for unit tests.

use std::time::Duration;

use crate::Version;

pub(crate) struct Tested;

/// The term and the index.
pub(crate) type Id = (u64, u64);

impl Version for Tested {
    type NodeId = u64;
    type Vote = (u64, u64);
    type LogId = Id;
    type Entry = (Id, String);
    type DefaultEntry = Self::Entry;
    type Write = String;
    type VoteRequest = (Self::Vote, Option<Id>);
    type SnapshotMeta = Option<Id>;

    fn index(id: &Id) -> u64 {
        id.1
    }

    fn log_id(entry: &Self::Entry) -> Id {
        entry.0
    }

    /// An empty text stands for a blank entry.
    fn write_of((_, text): &Self::Entry) -> Option<&String> {
        (!text.is_empty()).then_some(text)
    }

    fn entry_of(id: Id, text: String) -> Self::Entry {
        (id, text)
    }

    fn snapshot_end(meta: &Option<Id>) -> Option<&Id> {
        meta.as_ref()
    }

    fn vote_request(vote: Self::Vote, last: Option<Id>) -> Self::VoteRequest {
        (vote, last)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(task);
    }

    async fn sleep(time: Duration) {
        tokio::time::sleep(time).await;
    }
}
