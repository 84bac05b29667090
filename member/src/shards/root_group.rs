//! How the calls and the supervisor reach the root group.

use super::root_state::Root;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::pending::Reply;

/// This member's node in the root group. No method waits.
pub(crate) trait RootGroup: Send + Sync {
    /// Counts a call whose answer no caller awaits. Returns `None` if the root group is busy or has stopped.
    fn begin_call(&self, bytes: usize) -> Option<Reply<()>>;
    /// Passes a call that is already counted to the node.
    fn push(&self, input: Input<Root>);
    /// The last view, [amended](Router::amend) with the health of the shards.
    fn view(&self) -> View;
    /// The index of the last write that is applied.
    fn applied(&self) -> u64;
    /// The version of the application to which the cluster has switched.
    fn app_version(&self) -> u32;
    fn announce_stop(&self);
}
