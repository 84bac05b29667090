//! Bridges the names that differ between the preview and the releases of openraft 0.10.

use openraft::RaftTypeConfig;
use openraft::alias::{LogIdOf, StoredMembershipOf};
use openraft::raft::{StreamAppendError, StreamAppendResult};

/// The names of the releases, for the types of the preview.
#[allow(dead_code, deprecated, reason = "releases have other types")]
type AppendResult<C> = openraft::raft::AppendEntriesResponse<C>;
#[allow(dead_code, reason = "as above")]
type AppendError<C> = StreamAppendError<C>;

/// The response types of a network.
#[allow(unreachable_pub, reason = "openraft's traits are public")]
pub trait Names: RaftTypeConfig {
    /// The result of one append.
    type AppendResult;
    /// The error of a failed append in a stream.
    type AppendError;

    /// A partial success: only the entries up to `stored` are stored.
    fn partial(stored: Option<LogIdOf<Self>>) -> Self::AppendResult;
}

/// Gives the releases' response the name that it has in the preview.
#[allow(dead_code, non_snake_case, reason = "the preview has a variant of this name, which is used instead")]
trait Partial<T> {
    fn PartialSuccess(stored: T) -> Self;
}

impl<T, E> Partial<T> for Result<T, E> {
    fn PartialSuccess(stored: T) -> Self {
        Ok(stored)
    }
}

const _: () = {
    // The names above are defined by this block, unless openraft has them.
    #[allow(unused_imports)]
    use openraft::raft::*;

    impl<C: RaftTypeConfig> Names for C {
        type AppendResult = AppendResult<C>;
        type AppendError = AppendError<C>;

        fn partial(stored: Option<LogIdOf<C>>) -> AppendResult<C> {
            <AppendResult<C>>::PartialSuccess(stored)
        }
    }
};

/// The trait of the releases, for the only membership of the preview.
#[allow(dead_code, reason = "releases have it")]
trait RaftMembership<NID> {
    fn node_ids(&self) -> impl Iterator<Item = NID>;
}

impl<NID: openraft::NodeId, N: openraft::Node> RaftMembership<NID> for openraft::Membership<NID, N> {
    fn node_ids(&self) -> impl Iterator<Item = NID> {
        self.nodes().map(|(id, _)| id.clone())
    }
}

/// All members of the cluster.
pub(crate) fn nodes<C: RaftTypeConfig>(stored: &StoredMembershipOf<C>) -> Vec<(C::NodeId, &C::Node)> {
    #[allow(unused_imports)]
    use openraft::membership::*;

    let ids = RaftMembership::node_ids(stored.membership());
    ids.filter_map(|id: C::NodeId| stored.get_node(&id).map(|node| (id.clone(), node))).collect()
}

/// The preview's responses have this method. This trait adds it to the responses of the releases.
#[allow(dead_code, reason = "the preview does not need it")]
pub(crate) trait IntoStreamResult<C: RaftTypeConfig> {
    fn into_stream_result(self, prev: Option<LogIdOf<C>>, last: Option<LogIdOf<C>>) -> StreamAppendResult<C>;
}

impl<C: RaftTypeConfig, E: Into<StreamAppendError<C>>> IntoStreamResult<C> for Result<Option<LogIdOf<C>>, E> {
    fn into_stream_result(self, _: Option<LogIdOf<C>>, _: Option<LogIdOf<C>>) -> StreamAppendResult<C> {
        self.map_err(Into::into)
    }
}
