//! The pipeline: one message per `POST /raft`. See [the protocol](crate::manual::protocol), "Pipeline".
//!
//! ```text
//!   queue ── up to 4 at a time ──▶ write_post ──▶ connection ──▶ response ──▶ judge_post
//!     full: drop and report         kept alive, reused while idle for less than 4 s
//! ```

use std::time::Duration;

use crate::buf::{Chain, Pool};
use crate::proto::codec::{Dialect, Sink, encode_bare_message, message_size};
use crate::proto::handshake::{Identity, Precondition, loggable};
use crate::proto::http::head::ResponseHead;
use crate::proto::stream::{BodyFraming, WriteBuffer};
use crate::raftpb::Message;

/// Maximum of messages queued for one peer: etcd's `pipelineBufSize`.
pub(crate) const PIPELINE_MESSAGES_MAX: usize = 64;

/// Maximum of concurrent POSTs to one peer: etcd's `connPerPipeline`.
pub(crate) const POSTS_IN_FLIGHT_MAX: usize = 4;

/// A connection that was idle for this long is closed and not reused. etcd's server closes idle connections
/// after 5 s, and a request written at that moment is lost.
pub(crate) const POST_IDLE_MAX: Duration = Duration::from_secs(4);

/// Timeout for the response after the body was written. etcd waits forever, and its `Process` may take 7 s
/// for a proposal.
pub(crate) const POST_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum time between two reads of the body of a `POST /raft`: etcd's read deadline.
pub(crate) const POST_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Within any window of this length the body must average 1 KiB/s, so that a trickle does not occupy memory
/// for long.
pub(crate) const POST_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How much of a response's body is read; etcd's bodies are single sentences.
pub(crate) const POST_ANSWER_BYTES_MAX: usize = 4 << 10;

/// The complete request that posts `message`, and the protobuf size of its body, which the statistics count. Large payloads
/// are taken by reference. `write_head` gets the length of the body.
pub(crate) fn write_post(
    message: &Message,
    dialect: Dialect,
    pool: &Pool,
    write_head: impl FnOnce(&mut Vec<u8>, u64),
) -> (Chain, usize) {
    let size = message_size(message, dialect);
    let mut head = Vec::with_capacity(512);
    write_head(&mut head, size as u64);
    // With a declared length the body needs no framing.
    let mut write_buffer = WriteBuffer::new(pool.clone(), BodyFraming::UntilClose);
    write_buffer.put_slice(&head);
    encode_bare_message(message, dialect, &mut write_buffer);
    (write_buffer.flush(), size)
}

/// Why a posted message was not accepted, as reported by the server or an intermediary.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum PostRefusal {
    /// 403: the local member was permanently removed from the cluster.
    #[error("the member has been permanently removed from the cluster")]
    MemberRemoved,
    /// 412: the peer does not accept our release, belongs to another cluster, or has another reason.
    #[error("{0}")]
    Precondition(Precondition),
    /// The response is from another cluster.
    #[error("the response is from another cluster, \"{theirs}\"")]
    ClusterIdMismatchInReply {
        /// Its cluster id, escaped for logs.
        theirs: String,
    },
    /// Any other status, also 200, and a 403 without a cluster id, which every raft server includes.
    #[error("unexpected http status {0} while posting")]
    UnexpectedStatus(u16),
}

/// Interprets the response to a POST; `body` is its beginning, without framing.
///
/// Responses from another cluster are rejected: a 403 from there does not mean that we were removed, and a
/// message accepted there is lost. A 403 without a cluster id comes from a proxy or another service.
///
/// # Errors
/// Every status except 204.
pub(crate) fn judge_post(head: &ResponseHead<'_>, body: &[u8], own: &Identity) -> Result<(), PostRefusal> {
    if head.status == 412 {
        return Err(PostRefusal::Precondition(Precondition::of_text(body)));
    }
    if let Some(theirs) = own.other_cluster(head.headers.cluster_id) {
        return Err(PostRefusal::ClusterIdMismatchInReply { theirs });
    }
    match head.status {
        204 => Ok(()),
        403 if head.headers.cluster_id.is_some() => Err(PostRefusal::MemberRemoved),
        status => Err(PostRefusal::UnexpectedStatus(status)),
    }
}

impl PostRefusal {
    /// Status and text of a response, escaped for logs, if this error does not contain them; `body` as in
    /// `judge_post`.
    pub fn sentence(&self, body: &[u8]) -> Option<(u16, String)> {
        let text = body.trim_ascii();
        match *self {
            Self::UnexpectedStatus(status) if !text.is_empty() => Some((status, loggable(text))),
            _ => None,
        }
    }

    /// Whether to report to the application that the local member was removed: etcd's error channel.
    pub const fn reports_removed(&self) -> bool {
        matches!(self, Self::MemberRemoved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::codec::VecSink;
    use crate::proto::handshake::tests::own;
    use crate::proto::handshake::write_pipeline_request;
    use crate::proto::http::head::{Framing, PeerHeaders};
    use crate::proto::peer_url::PeerUrl;
    use crate::raftpb::Entry;
    use bytes::Bytes;

    /// `TestPipelinePost`: method, path, headers, and the body unchanged.
    #[test]
    fn the_body_is_the_message_and_its_length_is_declared() {
        let (pool, url) = (Pool::new(), PeerUrl::parse("http://10.0.0.2:2380").expect("valid"));
        for dialect in [Dialect::Full, Dialect::default()] {
            for bytes in [0, 1, 100, 10_000, 3 << 20] {
                let data = Some(Bytes::from(vec![b'x'; bytes]));
                let entries = vec![Entry { data, ..Entry::default() }];
                let message = Message { to: Some(2), from: Some(1), entries, ..Message::default() };
                let (chain, size) = write_post(&message, dialect, &pool, |head, length| {
                    write_pipeline_request(head, &own(), &url, length)
                });
                let mut body = VecSink::default();
                encode_bare_message(&message, dialect, &mut body);
                let mut whole = Vec::new();
                write_pipeline_request(&mut whole, &own(), &url, size as u64);
                assert!(whole.starts_with(b"POST /raft HTTP/1.1\r\nHost: 10.0.0.2:2380\r\n"));
                whole.extend_from_slice(&body.bytes);
                assert_eq!((chain.to_vec(), size), (whole, body.bytes.len()));
            }
        }
    }

    #[test]
    fn a_large_payload_is_not_copied() {
        let (pool, url) = (Pool::new(), PeerUrl::parse("http://10.0.0.2:2380").expect("valid"));
        let data = Bytes::from(vec![7; 1 << 20]);
        let entries = vec![Entry { data: Some(data.clone()), ..Entry::default() }];
        let message = Message { entries, ..Message::default() };
        let (chain, _) = write_post(&message, Dialect::default(), &pool, |head, length| {
            write_pipeline_request(head, &own(), &url, length)
        });
        assert!(chain.slices().any(|slice| slice.as_ptr() == data.as_ptr() && slice.len() == data.len()));
    }

    fn answer(status: u16, cluster_id: Option<&'static str>) -> ResponseHead<'static> {
        let headers = PeerHeaders { cluster_id, ..PeerHeaders::default() };
        ResponseHead {
            status,
            version_minor: 1,
            headers,
            framing: Framing::None,
            keep_alive: true,
            echoes: false,
        }
    }

    fn judged(status: u16, body: &[u8]) -> Result<(), PostRefusal> {
        judge_post(&answer(status, Some("1a2b")), body, &own())
    }

    /// `TestPipelinePostBad`, and the table of "Pipeline: responses" in [the protocol](crate::manual::protocol).
    #[test]
    fn only_204_is_a_success() {
        for status in 200..=599 {
            let expected = match status {
                204 => Ok(()),
                403 => Err(PostRefusal::MemberRemoved),
                412 => Err(PostRefusal::Precondition(Precondition::Other(String::new()))),
                _ => Err(PostRefusal::UnexpectedStatus(status)),
            };
            assert_eq!(judged(status, b""), expected);
        }
    }

    /// `TestPipelinePostErrorc`.
    #[test]
    fn only_403_reports_a_removed_member() {
        let reported = |status| judged(status, b"").is_err_and(|refusal| refusal.reports_removed());
        assert_eq!((200..=599).filter(|&status| reported(status)).collect::<Vec<u16>>(), [403]);
    }

    #[test]
    fn a_412_is_interpreted_by_its_text() {
        let judged = |body| judged(412, body).map_err(|refusal| refusal.to_string());
        assert_eq!(judged(b"incompatible version\n"), Err("incompatible version".to_owned()));
        assert_eq!(judged(b"cluster ID mismatch"), Err("cluster ID mismatch".to_owned()));
        let other = "unhandled error \"to field mismatch\" when precondition failed";
        assert_eq!(judged(b"to field mismatch\n"), Err(other.to_owned()));
    }

    #[test]
    fn responses_from_another_cluster_are_rejected() {
        for status in [204, 403, 500] {
            let theirs = "1a2c".to_owned();
            let refusal = Err(PostRefusal::ClusterIdMismatchInReply { theirs });
            assert_eq!(judge_post(&answer(status, Some("1a2c")), b"", &own()), refusal);
        }
        assert_eq!(judge_post(&answer(204, Some("1a2b")), b"", &own()), Ok(()));
    }

    #[test]
    fn the_text_of_an_unexpected_response_is_one_short_line() {
        let sentence = |status, body: &[u8]| judged(status, body).expect_err("refused").sentence(body);
        let told = |text: &str| Some((400, text.to_owned()));
        assert_eq!(sentence(400, b"bad request: not HTTP\n"), told("bad request: not HTTP"));
        assert_eq!(sentence(400, b"<html>\r\n\x1b[2J"), told(r"<html>\r\n\x1b[2J"));
        assert_eq!(sentence(400, &[b'a'; 4096]), told(&"a".repeat(200)));
        assert_eq!(sentence(400, b"\n"), None);
        assert_eq!(sentence(412, b"to field mismatch"), None, "the error contains it");
    }

    #[test]
    fn a_403_without_a_cluster_does_not_report_a_removed_member() {
        assert_eq!(judge_post(&answer(403, None), b"", &own()), Err(PostRefusal::UnexpectedStatus(403)));
        assert_eq!(judge_post(&answer(204, None), b"", &own()), Ok(()));
    }
}
