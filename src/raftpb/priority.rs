//! The name under which an [`Engine`](crate::Engine) knows the two streams.

use super::MessageClass;

/// Which of the two connections to a peer carries a message of an [`Engine`](crate::Engine). Each has its own queue, so an urgent
/// message never waits behind bulk data.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Priority {
    /// Small messages, such as votes, heartbeats and acks. Statistics and faults count them as [`MessageClass::Other`].
    Urgent,
    /// Log entries, snapshots and other large messages. Statistics and faults count them as [`MessageClass::Append`].
    Bulk,
}

impl From<Priority> for MessageClass {
    fn from(priority: Priority) -> Self {
        match priority {
            Priority::Urgent => Self::Other,
            Priority::Bulk => Self::Append,
        }
    }
}
