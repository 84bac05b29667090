//! The request with which a member [measures](crate::group::delay) its link to another one, and the response.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::MEMBERS_MAX;

/// The first byte of a request and of a response. The second byte of a request is 1 if it is urgent.
const FORMAT: u8 = 0x83;

/// The largest encoded response. One at all its limits is smaller.
const RESPONSE_BYTES_MAX: usize = 256 + 24 * MEMBERS_MAX;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PingRequest {
    /// The sender is new, or has writes or a slow link, so the receiver should measure often too.
    pub(crate) is_urgent: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PingResponse {
    /// This number differs between the starts of the sender.
    #[prost(uint64, tag = "1")]
    pub(crate) start: u64,
    /// The sender's delay at the percentile that moves leaderships, without its distance and its suspicion.
    #[prost(uint32, tag = "2")]
    pub(crate) high_micros: u32,
    /// The sender's waits at the percentile that names slow members.
    #[prost(message, required, tag = "3")]
    pub(crate) usual: Waits,
    /// The members that do not answer the sender promptly.
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) doubted: Vec<u64>,
    /// For how long the sender has measured its waits.
    #[prost(uint64, tag = "5")]
    pub(crate) uptime_millis: u64,
    /// The wait for each of the `doubted` members.
    #[prost(uint32, repeated, tag = "6")]
    pub(crate) doubted_millis: Vec<u32>,
    /// The sender is late, or was late not long ago.
    #[prost(bool, tag = "7")]
    pub(crate) is_suspect: bool,
    /// The members to which the sender sends snapshots, and then the sender too.
    #[prost(fixed64, repeated, tag = "8")]
    pub(crate) snapshot_ends: Vec<u64>,
}

/// One percentile of each kind of wait, in microseconds.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Waits {
    /// For the process to run.
    #[prost(uint32, tag = "1")]
    pub(crate) pauses: u32,
    /// For the disk.
    #[prost(uint32, tag = "2")]
    pub(crate) syncs: u32,
    /// For a raft thread.
    #[prost(uint32, tag = "3")]
    pub(crate) turns: u32,
    /// For a state machine.
    #[prost(uint32, tag = "4")]
    pub(crate) applies: u32,
    /// For the pings of a majority, beyond their distance.
    #[prost(uint32, tag = "5")]
    pub(crate) pings: u32,
}

impl Waits {
    pub(crate) fn longest(self) -> Duration {
        let micros =
            [self.pauses, self.syncs, self.turns, self.applies].into_iter().fold(self.pings, u32::max);
        Duration::from_micros(micros.into())
    }
}

impl PingRequest {
    pub(crate) const fn to_bytes(self) -> Bytes {
        Bytes::from_static(if self.is_urgent { &[FORMAT, 1] } else { &[FORMAT, 0] })
    }

    /// A later release may add bytes.
    pub(crate) const fn of_bytes(request: &[u8]) -> Option<Self> {
        match request {
            [FORMAT, flags, ..] => Some(Self { is_urgent: *flags & 1 != 0 }),
            _ => None,
        }
    }
}

impl PingResponse {
    pub(crate) fn high(&self) -> Duration {
        Duration::from_micros(self.high_micros.into())
    }

    /// What the sender's link to this member adds to a call.
    pub(crate) fn wait_for(&self, member: u64) -> Duration {
        let Some(at) = self.doubted.iter().position(|id| *id == member) else { return Duration::ZERO };
        Duration::from_millis(self.doubted_millis.get(at).copied().unwrap_or(u32::MAX).into())
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        [&[FORMAT][..], &self.encode_to_vec()].concat().into()
    }

    pub(crate) fn of_bytes(response: &[u8]) -> Option<Self> {
        Self::decode(response.strip_prefix(&[FORMAT]).filter(|body| body.len() <= RESPONSE_BYTES_MAX)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_pinned() {
        assert_eq!(PingRequest { is_urgent: true }.to_bytes(), b"\x83\x01"[..]);
        let usual = Waits { pauses: 1, syncs: 2, turns: 3, applies: 4, pings: 5 };
        let response = PingResponse {
            start: 6,
            high_micros: 7,
            usual,
            doubted: vec![8],
            uptime_millis: 9,
            doubted_millis: vec![10],
            is_suspect: true,
            snapshot_ends: vec![11],
        };
        let bytes = b"\x83\x08\x06\x10\x07\x1a\x0a\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05\
                      \x22\x08\x08\0\0\0\0\0\0\0\x28\x09\x32\x01\x0a\x38\x01\x42\x08\x0b\0\0\0\0\0\0\0";
        assert_eq!(response.to_bytes(), bytes[..]);
        assert_eq!(PingResponse::of_bytes(bytes), Some(response));
    }
}
