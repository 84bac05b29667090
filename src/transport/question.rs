//! The question with which a process joins a cluster of which it knows only one address.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use thiserror::Error;

use super::get::{Request, exchange};
use super::{GetError, GetOptions, GetReply};
use crate::cores::{Cores, CoresConfig};
use crate::error::Advised;
use crate::proto::handshake::Refusal;
use crate::proto::peer_url::PeerUrl;
use crate::routes::{QUESTION_BYTES_MAX, QUESTION_PATH};
use crate::runtime::driver::stand_in::random;
use crate::runtime::helpers::on_thread;
use crate::sync::Spin;

/// Each question begins at the next address of its name. The resolver would put the nearest one first every time, which may be that
/// of the asking process.
static NEXT_ADDRESS: LazyLock<AtomicUsize> = LazyLock::new(|| AtomicUsize::new(random() as usize));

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
    /// Something other than a seed has responded, with this HTTP status.
    #[error(
        "status {0}: the seed must be an engine on raftring 0.8 or later; check its port, http:// or https://, and any proxy before it"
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
/// The caller needs no transport and no IDs, so the answer can tell it those. Any async runtime will do. If the name has several
/// addresses, repeated questions reach each of them, and one at which TLS fails or another program answers is passed over.
/// Dropping the future cancels the question.
///
/// ```no_run
/// # async fn join() -> Result<(), raftring::AskError> {
/// let mut options = raftring::GetOptions::default();
/// options.tls = Some(raftring::Tls::from_secret_file("cluster.secret"));
/// let members = raftring::ask("https://10.0.0.1:2380", "join https://10.0.0.4:2380", &options).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// If there is no answer, by default within 5 s. No engine gets the question twice. It may arrive even after an error,
/// or if the future is dropped.
pub async fn ask(seed: &str, question: impl Into<Bytes>, options: &GetOptions) -> Result<Bytes, AskError> {
    let seed = seed.to_owned();
    let question: Bytes = question.into();
    let options = options.clone();
    let cancel = CancelOnDrop(Arc::default());
    let is_cancelled = Arc::clone(&cancel.0);
    let work = move || ask_until(is_cancelled, &seed, &question, &options);
    on_thread("raftring-ask", work).await.map_err(|error| AskError::System(Advised(&error).to_string()))?
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Like [`ask`], for a thread.
///
/// # Errors
/// As for [`ask`].
pub fn blocking_ask(seed: &str, question: impl Into<Bytes>, options: &GetOptions) -> Result<Bytes, AskError> {
    ask_until(Arc::default(), seed, &question.into(), options)
}

fn ask_until(
    is_cancelled: Arc<AtomicBool>,
    seed: &str,
    question: &[u8],
    options: &GetOptions,
) -> Result<Bytes, AskError> {
    if question.len() > QUESTION_BYTES_MAX {
        return Err(AskError::TooLarge);
    }
    let url = PeerUrl::parse_typed(seed, options.tls.is_some())
        .map_err(|error| GetError::Url(error.to_string()))?;
    let mut request = Request::new(options, url.as_str(), QUESTION_PATH, Some(question))?;
    request.is_cancelled = is_cancelled;
    request.first_address = Some(NEXT_ADDRESS.fetch_add(1, Relaxed));
    // A proxy may have passed the question on before its own 5xx.
    request.is_of_stranger = |reply| reply.status < 500 && !is_answer(reply);
    let mut settings = CoresConfig::unpinned(1);
    settings.spin = Spin::Never;
    let cores = Cores::start(&settings).map_err(|error| AskError::System(error.to_string()))?;
    let reply = exchange(&cores, request)?;
    let is = |refusal: Refusal| {
        reply.status == refusal.status() && reply.body.trim_ascii_end() == refusal.text().as_bytes()
    };
    if is_answer(&reply) {
        Ok(reply.body.into())
    } else if is(Refusal::HostSilent) {
        Err(AskError::Declined)
    } else if is(Refusal::HostTimeout) || is(Refusal::Busy) {
        Err(AskError::Busy)
    } else {
        Err(AskError::NoSeed(reply.status))
    }
}

/// Other web servers name no cluster.
const fn is_answer(reply: &GetReply) -> bool {
    reply.status == 200 && reply.cluster_id.is_some()
}
