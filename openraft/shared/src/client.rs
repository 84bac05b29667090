//! The RPC client for one member.

use std::fmt;
use std::io::{self, Cursor, SeekFrom};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{Either, select};
use raftring::{MemberId, PeerError, RequestError, StreamKind};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};

use crate::encoding::Format;
use crate::formats::Choice;
use crate::part_size::PartSize;
use crate::wire::{self, Invalid, Unsendable};
use crate::{Network, Pipeline, Version, downgrade};

/// The minimum timeout for the response to an append. openraft's timeout is a heartbeat interval, in which a
/// disk may not have persisted the entries. Heartbeats decide whether the member is alive.
const APPEND_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The minimum timeouts for a part of a snapshot, and for installing the snapshot after the last part.
const PART_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const INSTALL_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// The largest part of a snapshot if openraft gives none.
const PART_BYTES: usize = 1 << 20;

/// The RPC client for one member.
pub struct Client<V: Version> {
    pub(crate) network: Network,
    target: V::NodeId,
    pub(crate) member: MemberId,
    /// The link for appends.
    pub(crate) appends: StreamKind,
    /// Why the member was not added.
    not_added: Option<PeerError>,
    /// Bytes of abandoned appends that may still be in flight.
    pub(crate) left: AtomicUsize,
}

impl<V: Version> fmt::Debug for Client<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("member", &self.member).finish_non_exhaustive()
    }
}

/// Why a request got no response.
#[derive(Debug)]
pub enum Failure {
    /// openraft should wait before the next request.
    Unreachable(String),
    /// openraft may retry at once: the link was lost before the response, or the member needs another format.
    Network(String),
    /// There was no response within this time.
    Timeout(Duration),
}

/// Why a snapshot was not installed.
#[derive(Debug)]
pub enum SnapshotFailure {
    /// The snapshot's data cannot be read.
    Unreadable(io::Error),
    /// A part got no response.
    Unanswered(Failure),
}

impl From<Failure> for SnapshotFailure {
    fn from(failure: Failure) -> Self {
        Self::Unanswered(failure)
    }
}

impl<V: Version> Client<V> {
    /// Connects to the member at this address. Appends travel over the link `appends`. Appends on
    /// [`StreamKind::Message`] are heartbeats, and do not queue behind entries.
    #[must_use]
    pub fn new(network: &Network, target: V::NodeId, address: &str, appends: StreamKind) -> Self
    where
        V::NodeId: Into<MemberId>,
    {
        let member = target.clone().into();
        let not_added = network.add_member(member, network.urls(address)).err();
        Self { network: network.clone(), target, member, appends, not_added, left: AtomicUsize::new(0) }
    }

    /// The member.
    #[must_use]
    pub fn target(&self) -> &V::NodeId {
        &self.target
    }

    /// True while both links to the member are up.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        let transport = &self.network.transport;
        StreamKind::ALL.into_iter().all(|kind| transport.is_linked(self.member, kind))
    }

    fn no_link(&self) -> Failure {
        match self.network.causes.of(self.member) {
            Some(cause) => self.unreachable(&format_args!("no link: {cause}")),
            None => self.unreachable(&RequestError::NoLink),
        }
    }

    pub(crate) fn unreachable(&self, reason: &dyn fmt::Display) -> Failure {
        Failure::Unreachable(format!("member {}: {reason}", self.target))
    }

    /// The largest request, without its group.
    pub(crate) fn request_bytes_max(&self) -> usize {
        self.network.transport.request_bytes_max().saturating_sub(wire::GROUP_BYTES)
    }

    pub(crate) fn failed(&self, error: RequestError, timeout: Duration) -> Failure {
        match error {
            RequestError::Timeout => Failure::Timeout(timeout),
            RequestError::LinkLost => Failure::Network(format!("member {}: {error}", self.target)),
            RequestError::Refused => {
                self.unreachable(&"no response: its raft is not started, or has too many requests")
            }
            RequestError::NoLink => self.no_link(),
            _ => self.unreachable(&error),
        }
    }

    /// Decodes the response to a request that had this format.
    pub(crate) fn read<T: DeserializeOwned>(&self, choice: Choice, response: &[u8]) -> Result<T, Failure> {
        wire::decode_response(response).map_err(|error| match error {
            Invalid::OnlyPostcard => {
                self.network.formats.fall_back(self.member, choice);
                Failure::Network(format!("member {}: {error}", self.target))
            }
            _ => self.unreachable(&error),
        })
    }

    /// Waits for the link to the member, which a new or restarted member gets within milliseconds.
    async fn linked(&self, kind: StreamKind, deadline: Instant) -> Result<(), Failure> {
        if let Some(error) = &self.not_added {
            return Err(self.unreachable(error));
        }
        match timeout::<V, _>(deadline, self.network.transport.until_linked(self.member, kind)).await {
            Some(Ok(())) => Ok(()),
            _ => Err(self.no_link()),
        }
    }

    /// Sends a vote or leadership transfer request, as [`wire`] encodes them.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        request: Result<Vec<u8>, Unsendable>,
        timeout: Duration,
    ) -> Result<T, Failure> {
        self.call(StreamKind::Message, Choice::FIXED, request, timeout).await
    }

    /// Sends one request, and retries it if the link is lost before the response: all requests are safe to
    /// repeat.
    async fn call<T: DeserializeOwned>(
        &self,
        kind: StreamKind,
        choice: Choice,
        request: Result<Vec<u8>, Unsendable>,
        time: Duration,
    ) -> Result<T, Failure> {
        let request = request.map_err(|error| self.unreachable(&error))?;
        let request = Bytes::from(wire::for_group(self.network.group, request));
        let deadline = Instant::now() + time;
        loop {
            self.linked(kind, deadline).await?;
            let left = deadline.saturating_duration_since(Instant::now());
            let result = match self.network.transport.request(self.member, kind, request.clone(), left) {
                Ok(response) => {
                    timeout::<V, _>(deadline, response).await.unwrap_or(Err(RequestError::Timeout))
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(response) => return self.read(choice, &response),
                Err(RequestError::LinkLost | RequestError::NoLink) if Instant::now() < deadline => {}
                Err(error) => return Err(self.failed(error, time)),
            }
        }
    }

    /// Sends appends. [`Pipeline::poll_next`] returns the responses in order.
    pub async fn append<S>(self: &Arc<Self>, input: S, soft: Duration) -> Result<Pipeline<V, S>, Failure> {
        self.linked(self.appends, Instant::now() + soft).await?;
        let timeout = match self.appends {
            // openraft sends the next heartbeat when this heartbeat has completed.
            StreamKind::Message => soft,
            _ => soft.max(APPEND_TIMEOUT_MIN),
        };
        Ok(Pipeline::new(Arc::clone(self), input, timeout))
    }

    /// Sends a snapshot in parts of at most `wanted` bytes. One part is in memory at a time.
    pub async fn send_snapshot<D: AsyncRead + AsyncSeek + Send + Unpin>(
        &self,
        vote: &V::Vote,
        meta: &V::SnapshotMeta,
        mut data: D,
        wanted: Option<usize>,
        timeout: Duration,
    ) -> Result<V::Vote, SnapshotFailure> {
        let choice = self.network.formats.of(self.member);
        if choice.format == Format::Postcard
            && let Some(converted) =
                downgrade::to_postcard(&mut data).await.map_err(SnapshotFailure::Unreadable)?
        {
            drop(data);
            let converted = Cursor::new(converted.map_err(|error| self.unreachable(&error))?);
            return self.send_parts(choice, vote, meta, converted, wanted, timeout).await;
        }
        self.send_parts(choice, vote, meta, data, wanted, timeout).await
    }

    async fn send_parts<D: AsyncRead + AsyncSeek + Send + Unpin>(
        &self,
        choice: Choice,
        vote: &V::Vote,
        meta: &V::SnapshotMeta,
        mut data: D,
        wanted: Option<usize>,
        timeout: Duration,
    ) -> Result<V::Vote, SnapshotFailure> {
        static TRANSFERS: AtomicU64 = AtomicU64::new(0);
        let transfer = TRANSFERS.fetch_add(1, Ordering::Relaxed);
        let unreadable = SnapshotFailure::Unreadable;
        let unsendable = |error: Unsendable| self.unreachable(&error);
        let len = data.seek(SeekFrom::End(0)).await.map_err(unreadable)?;
        data.seek(SeekFrom::Start(0)).await.map_err(unreadable)?;
        let mut offset = 0;
        let mut size = PartSize::new(wanted.unwrap_or(PART_BYTES));
        loop {
            let (bytes_max, wanted) = (self.request_bytes_max(), size.bytes());
            let mut part = wire::encode_snapshot::<V>(choice.format, transfer, offset, Some((vote, meta)))
                .map_err(unsendable)?;
            let room = wanted.min(bytes_max.saturating_sub(part.len())).max(1) as u64;
            let is_last = len - offset <= room;
            if !is_last {
                part =
                    wire::encode_snapshot::<V>(choice.format, transfer, offset, None).map_err(unsendable)?;
            }
            let read = (&mut data).take(room).read_to_end(&mut part).await.map_err(unreadable)? as u64;
            if read != room.min(len - offset) {
                return Err(unreadable(io::ErrorKind::UnexpectedEof.into()));
            }
            offset += read;
            let left = self.left.load(Ordering::Relaxed);
            if is_last {
                return Ok(self
                    .call(StreamKind::Msgapp, choice, Ok(part), timeout.max(INSTALL_TIMEOUT_MIN))
                    .await?);
            }
            let timeout = time_limit(timeout.max(PART_TIMEOUT_MIN), left + part.len());
            let began = Instant::now();
            let () = self.call(StreamKind::Msgapp, choice, Ok(part), timeout).await?;
            size.handle_answer(began.elapsed(), timeout);
            self.left.store(0, Ordering::Relaxed);
        }
    }
}

/// The result of `work`, unless the deadline passes before.
pub async fn timeout<V: Version, F: Future + Send>(deadline: Instant, work: F) -> Option<F::Output> {
    let time = deadline.saturating_duration_since(Instant::now());
    match select(pin!(work), pin!(V::sleep(time))).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

/// The timeout for a request while this many bytes are in flight: a slow network needs longer for more bytes.
pub(crate) fn time_limit(shortest: Duration, bytes: usize) -> Duration {
    shortest.saturating_mul(u32::try_from(bytes >> 20).unwrap_or(u32::MAX).saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_have_more_time_behind_many_bytes() {
        for (bytes, seconds) in [(0, 5), (1_000, 5), (1 << 20, 10), (9 << 20, 50)] {
            assert_eq!(time_limit(APPEND_TIMEOUT_MIN, bytes), Duration::from_secs(seconds));
        }
        assert_eq!(time_limit(Duration::MAX, usize::MAX), Duration::MAX);
    }
}
