//! What the transport's result of a forwarded batch means for the follower that has sent it.

use std::time::Duration;

use bytes::Bytes;
use raftring::RequestError;

use super::writes::Forwarded;
use crate::wire::batch::LEADER_IS_BEHIND;

/// After this time without a response, the follower asks the leader whether it has the batch.
pub(crate) const BATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The follower logs at most this many bytes of the text with which a leader refuses a batch.
const CAUSE_BYTES_MAX: usize = 256;

pub(crate) const fn outcome_of_unsent(error: RequestError) -> Forwarded {
    if matches!(error, RequestError::NoLink) { Forwarded::NoLink } else { Forwarded::Refused }
}

pub(crate) fn outcome_of(response: Result<Bytes, RequestError>, logger: &slog::Logger) -> Forwarded {
    match response {
        Ok(body) if body.is_empty() => Forwarded::Accepted,
        Ok(body) if body == LEADER_IS_BEHIND => Forwarded::LeaderIsBehind,
        Ok(cause) => {
            let cause = String::from_utf8_lossy(&cause[..cause.len().min(CAUSE_BYTES_MAX)]);
            slog::error!(logger, "writes are refused: {:?}", cause);
            Forwarded::Refused
        }
        Err(RequestError::Timeout) => Forwarded::TimedOut,
        Err(RequestError::Refused) => Forwarded::Refused,
        // The request may have been sent.
        Err(_) => Forwarded::LinkLost,
    }
}
