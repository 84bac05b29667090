//! Pipelined appends to one member.

use std::collections::VecDeque;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt};
use raftring::{RequestError, Response};

use crate::client::time_limit;
use crate::formats::Choice;
use crate::wire::{self, Append, AppendPart, Appended};
use crate::{Client, Failure, Version};

/// Limit on the appends in flight. Meanwhile further entries are batched for the next append: with more in
/// flight each append would hold fewer entries, and the total cost would be higher.
const PIPELINE_MAX: usize = 4;

/// Limit on the bytes in flight. A larger append is sent in parts as room appears, and a part of any size is
/// sent if no other is in flight.
const PIPELINE_BYTES_MAX: usize = 8 << 20;

/// Why a member did not store entries.
pub enum Rejected<V: Version> {
    /// The member does not have this entry, which precedes the appended entries.
    Conflict(V::LogId),
    /// The member follows another leader.
    HigherVote(V::Vote),
}

/// The last entry that the member has stored, or why it rejected the append.
pub type Stored<V> = Result<Option<<V as Version>::LogId>, Rejected<V>>;

/// The appends in flight. The link keeps their order, so the next appends need not wait for the responses.
pub struct Pipeline<V: Version, S> {
    client: Arc<Client<V>>,
    /// Bytes of earlier appends that may still precede these.
    left: usize,
    /// `None` when the input has ended, or after an error.
    input: Option<S>,
    /// All other tasks that are ready have run before the next append is taken from `input`.
    has_yielded: bool,
    /// The parts of the last append that wait for room.
    parts: VecDeque<AppendPart<V>>,
    /// The format of `parts`.
    choice: Choice,
    sent: VecDeque<Sent<V>>,
    /// The bytes in `sent`.
    bytes: usize,
    /// The last part of the first append is not sent yet.
    is_first: bool,
    /// The last entry of the first append that the member has confirmed, until it is reported.
    unreported: Option<V::LogId>,
    timeout: Duration,
}

struct Sent<V: Version> {
    response: Result<Response, Failure>,
    choice: Choice,
    bytes: usize,
    timeout: Duration,
    prev: Option<V::LogId>,
    last: Option<V::LogId>,
    /// False for all parts of the first append except its last part. With that append openraft may be probing
    /// for the end of the member's log. It would mistake the success of one part for the result, and send the
    /// other parts again.
    is_reported: bool,
}

impl<V: Version, S> fmt::Debug for Pipeline<V, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pipeline")
            .field("client", &self.client)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl<V: Version, S> Pipeline<V, S> {
    /// `timeout` is the minimum timeout for a response.
    pub(crate) fn new(client: Arc<Client<V>>, input: S, timeout: Duration) -> Self {
        Self {
            left: client.left.load(Ordering::Relaxed),
            client,
            input: Some(input),
            has_yielded: false,
            parts: VecDeque::new(),
            choice: Choice::FIXED,
            sent: VecDeque::new(),
            bytes: 0,
            is_first: true,
            unreported: None,
            timeout,
        }
    }
}

impl<V: Version, S: Stream<Item = Append<V>> + Unpin> Pipeline<V, S> {
    /// What the member has stored, until `input` ends or an error arrives. The parts of the first append are reported
    /// together, and so are appends that end at the same entry.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Stored<V>, Failure>>> {
        loop {
            while self.bytes < PIPELINE_BYTES_MAX {
                if let Some(part) = self.parts.pop_front() {
                    self.send(part);
                } else if self.sent.len() < PIPELINE_MAX
                    && let Some(input) = &mut self.input
                {
                    if !std::mem::replace(&mut self.has_yielded, true) {
                        // Their writes join this append.
                        let _ = pin!(tokio::task::yield_now()).poll(cx);
                        break;
                    }
                    self.has_yielded = false;
                    match input.poll_next_unpin(cx) {
                        Poll::Ready(Some(request)) => self.cut(&request),
                        Poll::Ready(None) => self.input = None,
                        Poll::Pending => break,
                    }
                } else {
                    break;
                }
            }
            let Some(first) = self.sent.front_mut() else {
                return if self.input.is_none() { Poll::Ready(None) } else { Poll::Pending };
            };
            let response = match &mut first.response {
                Ok(response) => Some(ready!(response.poll_unpin(cx))),
                Err(_) => None,
            };
            let Some(sent) = self.sent.pop_front() else { return Poll::Ready(None) };
            self.bytes -= sent.bytes;
            if matches!(response, Some(Ok(_))) {
                self.left = 0;
            }
            let is_reported = sent.is_reported;
            let result = match (self.result(sent, response), self.unreported.take()) {
                (Ok(Ok(last)), _) if !is_reported => {
                    self.unreported = last;
                    continue;
                }
                // openraft credits a success to the last request that ends at this entry, such as one that only carries a
                // commit index, and confirms reads and leases by the time of that request. So its response must count.
                (Ok(Ok(last)), _) if self.sent.front().is_some_and(|next| next.last == last) => continue,
                // openraft continues after the member's last entry, and then learns of the error if it
                // persists.
                (Err(_), Some(last)) => {
                    self.end();
                    Ok(Ok(Some(last)))
                }
                (result, _) => result,
            };
            if !matches!(result, Ok(Ok(_))) {
                self.end();
            }
            return Poll::Ready(Some(result));
        }
    }

    /// The last entry of the first append that the member has stored, if that was not reported yet.
    pub fn progress(&mut self) -> Option<V::LogId> {
        self.unreported.take()
    }

    fn cut(&mut self, request: &Append<V>) {
        let Client { network, member, .. } = &*self.client;
        self.choice = if request.entries.is_empty() { Choice::FIXED } else { network.formats.of(*member) };
        match wire::encode_append(self.choice.format, request, self.client.request_bytes_max()) {
            Ok(parts) => self.parts = parts.into(),
            Err(error) => self.fail(self.client.unreachable(&error), request.last()),
        }
    }

    fn send(&mut self, AppendPart { body, prev, last }: AppendPart<V>) {
        let Client { network, member, appends, .. } = &*self.client;
        let body = wire::for_group(network.group, body);
        self.is_first &= !self.parts.is_empty();
        let (bytes, is_reported) = (body.len(), !self.is_first);
        let timeout = time_limit(self.timeout, self.left + self.bytes + bytes);
        match network.transport.request(*member, *appends, body, timeout) {
            Ok(response) => {
                self.bytes += bytes;
                self.sent.push_back(Sent {
                    response: Ok(response),
                    choice: self.choice,
                    bytes,
                    timeout,
                    prev,
                    last,
                    is_reported,
                });
            }
            Err(error) => self.fail(self.client.failed(error, self.timeout), last),
        }
    }

    fn end(&mut self) {
        self.input = None;
        self.parts.clear();
        self.sent.clear();
    }

    /// Reports the error of an append that ends at `last`, after the responses to the earlier appends.
    fn fail(&mut self, error: Failure, last: Option<V::LogId>) {
        self.input = None;
        self.parts.clear();
        self.sent.push_back(Sent {
            response: Err(error),
            choice: self.choice,
            bytes: 0,
            timeout: self.timeout,
            prev: None,
            last,
            is_reported: true,
        });
    }

    fn result(
        &self,
        sent: Sent<V>,
        response: Option<Result<Bytes, RequestError>>,
    ) -> Result<Stored<V>, Failure> {
        let failed = |error| self.client.failed(error, sent.timeout);
        let response = match (sent.response, response) {
            (Err(error), _) => return Err(error),
            (Ok(_), response) => response.unwrap_or(Err(RequestError::LinkLost)).map_err(failed)?,
        };
        Ok(match self.client.read::<Appended<V>>(sent.choice, &response)? {
            Appended::All => Ok(sent.last),
            Appended::Part(last) => Ok(last),
            Appended::HigherVote(vote) => Err(Rejected::HigherVote(vote)),
            Appended::Conflict => match sent.prev {
                Some(prev) => Err(Rejected::Conflict(prev)),
                // Nothing precedes the log, so nothing can conflict there.
                None => return Err(self.client.unreachable(&"it reports a conflict before the log")),
            },
        })
    }
}

impl<V: Version, S> Drop for Pipeline<V, S> {
    /// Appends in flight stay in flight. Their count is capped, because their arrival is not reported.
    fn drop(&mut self) {
        self.client.left.store((self.left + self.bytes).min(2 * PIPELINE_BYTES_MAX), Ordering::Relaxed);
    }
}
