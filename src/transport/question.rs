//! The question with which a process joins a cluster of which it knows only one address.

use std::sync::Arc;
use std::{future, thread};

use bytes::Bytes;
use thiserror::Error;

use super::{GetError, GetOptions, post};
use crate::cores::{Cores, CoresConfig};
use crate::routes::{QUESTION_BYTES_MAX, QUESTION_PATH};
use crate::sync::{Completion, Spin, Waiter};

/// Why [`ask`] has no answer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum AskError {
    /// The question has more than 16 KiB, and was not sent.
    #[error("a question has at most {QUESTION_BYTES_MAX} bytes: send the rest as a message, after the join")]
    TooLarge,
    /// The seed's engine has dropped the responder, or has left 64 questions waiting.
    #[error("the seed has declined the question: ask again later, or ask another member")]
    Declined,
    /// The seed has too many requests, or its engine has not answered within its `Config::route_timeout`.
    #[error("the seed is busy: ask again later, or ask another member")]
    Busy,
    /// The server has responded with this HTTP status.
    #[error(
        "status {0}: the seed must be an engine on raftring 0.8 or later; check its port, and http:// or https://"
    )]
    NoSeed(u16),
    /// An argument is invalid, or no response has arrived.
    #[error(transparent)]
    Request(#[from] GetError),
    /// The system has refused a thread or a descriptor.
    #[error("{0}")]
    System(String),
}

/// Asks the member at this peer URL or `host:port` a question, which its engine gets as [`Input::Question`](crate::Input::Question).
///
/// The caller needs no transport and no IDs, so the answer can tell it those. Any async runtime will do.
///
/// ```no_run
/// # async fn join() -> Result<(), raftring::AskError> {
/// let members = raftring::ask("http://10.0.0.1:2380", "join http://10.0.0.4:2380", &Default::default()).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// If there is no answer, by default within 5 s. The question is sent once. It may arrive even after an error, or if the future is dropped.
pub async fn ask(seed: &str, question: impl Into<Bytes>, options: &GetOptions) -> Result<Bytes, AskError> {
    let completion = Arc::new(Completion::default());
    let mut answer = Waiter::new(Arc::clone(&completion));
    let seed = seed.to_owned();
    let question: Bytes = question.into();
    let options = options.clone();
    let work = move || completion.complete(blocking_ask(&seed, question, &options));
    thread::Builder::new()
        .name("raftring-ask".to_owned())
        .spawn(work)
        .map_err(|error| AskError::System(error.to_string()))?;
    future::poll_fn(|cx| answer.poll(cx)).await
}

/// Like [`ask`], for a thread.
///
/// # Errors
/// As for [`ask`].
pub fn blocking_ask(seed: &str, question: impl Into<Bytes>, options: &GetOptions) -> Result<Bytes, AskError> {
    let question = question.into();
    if question.len() > QUESTION_BYTES_MAX {
        return Err(AskError::TooLarge);
    }
    let mut settings = CoresConfig::unpinned(1);
    settings.spin = Spin::Never;
    let cores = Cores::start(&settings).map_err(|error| AskError::System(error.to_string()))?;
    let seed = seed.trim().trim_end_matches('/');
    let scheme = if options.tls.is_some() { "https" } else { "http" };
    let url = if seed.contains("://") { seed.to_owned() } else { format!("{scheme}://{seed}") };
    let reply = post(&cores, options, &url, QUESTION_PATH, &question)?;
    match reply.status {
        200 => Ok(reply.body.into()),
        500 => Err(AskError::Declined),
        503 => Err(AskError::Busy),
        status => Err(AskError::NoSeed(status)),
    }
}
