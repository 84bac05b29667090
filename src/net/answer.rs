//! Reads the response to one of our requests: its head, and the useful part of its body.

use std::io;
use std::time::{Duration, Instant};

use thiserror::Error;

use super::conn::Conn;
use super::deadlines::DeadlineGuard;
use super::head::NoHead;
use crate::event::DialError;
use crate::proto::handshake::start::start_of;
use crate::proto::http::body::{BodyDecoder, BodyState, Marks};
use crate::proto::http::head::{Framing, HeadError, HeadSearch, LinkAnswer, ResponseHead};
use crate::runtime::clock;
use crate::tls::TlsError;

/// Bodies are short error texts, which arrive with the head or are not worth waiting for.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of interim responses (1xx), of at most 8 KiB each. Proxies send one or two.
const INTERIM_ANSWERS_MAX: usize = 16;

pub(crate) struct Answer {
    head: Vec<u8>,
    /// What followed the head.
    rest: Vec<u8>,
}

pub(crate) struct Body {
    /// The payload without its transfer encoding.
    pub(crate) text: Vec<u8>,
    /// True if the body is complete and no bytes follow it: the connection can be reused.
    pub(crate) is_whole: bool,
}

#[derive(Debug, Error)]
pub(crate) enum NoAnswer {
    #[error("the connection was closed before a response")]
    Closed,
    #[error("{0}")]
    Broken(io::Error),
    /// We shut the connection down, because of a deadline or because the caller was stopped.
    #[error("no response in time")]
    Timeout,
    #[error("malformed response: {0}")]
    Malformed(String),
}

impl Answer {
    /// Reads the head of the final response. The deadline guard of `conn` limits the time.
    pub(crate) async fn read(conn: &mut Conn) -> Result<Self, NoAnswer> {
        let mut rest = Vec::new();
        for _ in 0..=INTERIM_ANSWERS_MAX {
            let head =
                conn.read_head(&mut rest, HeadSearch::response()).await.map_err(|error| match error {
                    NoHead::Bad(error) => NoAnswer::malformed(error),
                    _ if conn.socket().is_shut_down() => NoAnswer::Timeout,
                    NoHead::Closed => NoAnswer::Closed,
                    NoHead::Broken(error) => NoAnswer::Broken(error),
                })?;
            let found = HeadSearch::response().find(&head).map_err(NoAnswer::malformed)?;
            if !found.is_some_and(ResponseHead::is_interim) {
                return Ok(Self { head, rest });
            }
        }
        Err(NoAnswer::malformed(HeadError::InterimStatus))
    }

    pub(crate) fn head(&self) -> Result<ResponseHead<'_>, NoAnswer> {
        self.head_with_link().map(|(head, _)| head)
    }

    /// Like [`Answer::head`], for a request that has offered a link.
    pub(crate) fn head_with_link(&self) -> Result<(ResponseHead<'_>, LinkAnswer), NoAnswer> {
        let head = HeadSearch::response().find(&self.head).map_err(NoAnswer::malformed)?;
        let head = head.ok_or_else(|| NoAnswer::malformed(HeadError::Malformed))?;
        ResponseHead::parse_link_answer(head).map_err(NoAnswer::malformed)
    }

    /// The process that has responded, if the response names it.
    pub(crate) fn start(&self) -> Option<u64> {
        start_of(HeadSearch::response().find(&self.head).ok()??)
    }

    pub(crate) fn rest(&self) -> &[u8] {
        &self.rest
    }

    /// Reads at most `bytes_max` bytes, until `deadline` and for at most 1 s. `guard` must belong to `conn`:
    /// the connection is shut down if the body is late.
    pub(crate) async fn body(
        &self,
        conn: &mut Conn,
        framing: Framing,
        bytes_max: usize,
        guard: &DeadlineGuard,
        deadline: Instant,
    ) -> Body {
        // A response without a body must not shorten the connection's deadline.
        if framing != Framing::None {
            guard.set_deadline(deadline.min(clock::now() + BODY_TIMEOUT));
        }
        let mut text = Vec::new();
        let is_whole = matches!(self.read_body(conn, framing, bytes_max, &mut text).await, Ok(true));
        Body { text, is_whole }
    }

    /// Appends the body to `text`, until `text` has `bytes_max` bytes. Memory is allocated only as data
    /// arrives. Returns true if the body is complete and no bytes follow it.
    pub(crate) async fn read_body(
        &self,
        conn: &mut Conn,
        framing: Framing,
        bytes_max: usize,
        text: &mut Vec<u8>,
    ) -> Result<bool, NoAnswer> {
        let (mut decoder, mut received) = (BodyDecoder::new(framing), self.rest.clone());
        loop {
            let mut marks = Marks::after_head(0, received.len());
            let state = decoder.advance(&mut received, &mut marks);
            let payload = &received[marks.start..marks.end];
            text.extend_from_slice(&payload[..payload.len().min(bytes_max - text.len())]);
            if state.map_err(NoAnswer::malformed)? == BodyState::Ended {
                return Ok(marks.raw == marks.filled);
            }
            if text.len() == bytes_max {
                return Ok(false);
            }
            received.clear();
            match conn.read_more(&mut received).await.map_err(NoAnswer::Broken)? {
                0 if conn.socket().is_shut_down() => return Err(NoAnswer::Timeout),
                0 => return decoder.handle_eof().map(|()| false).map_err(|_| NoAnswer::Closed),
                _ => {}
            }
        }
    }
}

impl NoAnswer {
    fn malformed(error: impl ToString) -> Self {
        Self::Malformed(error.to_string())
    }

    pub(crate) fn of_write(conn: &Conn, error: io::Error) -> Self {
        if conn.socket().is_shut_down() { Self::Timeout } else { Self::Broken(error) }
    }
}

impl From<NoAnswer> for DialError {
    fn from(error: NoAnswer) -> Self {
        match error {
            NoAnswer::Closed => Self::Connect(io::Error::from(io::ErrorKind::UnexpectedEof).to_string()),
            NoAnswer::Broken(error) => match TlsError::of(&error) {
                Some(error) => Self::Tls(error.clone()),
                None => Self::Connect(error.to_string()),
            },
            NoAnswer::Timeout => Self::Timeout,
            NoAnswer::Malformed(error) => Self::Malformed(error),
        }
    }
}
