//! The sending side: frames the upload, checks that the source has exactly its declared size, and interprets the response.

use bytes::Bytes;

use super::file::checksum;
use super::{FileRefusal, SinkFailure, parse_offset};
use crate::buf::Chain;
use crate::proto::codec::link::{OPAQUE, frame_head};
use crate::proto::handshake::{Identity, Refusal, loggable};
use crate::proto::http::head::ResponseHead;
use crate::proto::http::{CHUNK_TRAILER, LAST_CHUNK};

/// One upload. The source declares its size once; the body is completed only if the size is correct.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotSender {
    /// `None` if the source does not know it.
    size: Option<u64>,
    read: u64,
    /// Each piece is a frame with a checksum.
    is_file: bool,
}

/// The source does not have its declared size. The body must then not be ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SizeMismatch {
    /// The source ended early: rafthttp's "short read".
    #[error("the source ended after {bytes} of {declared} bytes")]
    Shorter {
        /// Actual size in bytes.
        bytes: u64,
        /// Declared size in bytes.
        declared: u64,
    },
    /// The source has more data: rafthttp's "expect EOF".
    #[error("the source has more than the {declared} declared bytes")]
    Longer {
        /// Declared size in bytes.
        declared: u64,
    },
}

impl SnapshotSender {
    /// A database of `size` bytes, sent from `offset` on, which must not be larger.
    pub(crate) fn new(size: Option<u64>, offset: u64, is_file: bool) -> Self {
        assert!(offset <= size.unwrap_or(0), "the offset is beyond the end");
        Self { size, read: offset, is_file }
    }

    /// The first bytes to write: the request's head, and the envelope as a chunk.
    pub(crate) fn begin(&self, head: Vec<u8>, envelope: Bytes) -> Chain {
        chain([head.into()].into_iter().chain(chunk(vec![envelope])))
    }

    /// The next piece of the source, which must not be empty, as a chunk. `frame` has it if the transfer is compressed.
    pub(crate) fn put(&mut self, piece: &Bytes, frame: Option<Bytes>) -> Result<Chain, SizeMismatch> {
        let offset = self.read;
        self.read += piece.len() as u64;
        if let Some(declared) = self.size.filter(|size| self.read > *size) {
            return Err(SizeMismatch::Longer { declared });
        }
        let mut parts = match frame {
            Some(frame) => vec![frame],
            None if self.is_file => {
                vec![Bytes::copy_from_slice(&frame_head(OPAQUE, 0, piece.len())), piece.clone()]
            }
            None => vec![piece.clone()],
        };
        parts.extend(self.is_file.then(|| Bytes::copy_from_slice(&checksum(offset, piece))));
        Ok(chain(chunk(parts)))
    }

    /// Ends the body after the source has ended.
    pub(crate) fn finish(&self) -> Result<Chain, SizeMismatch> {
        if let Some(declared) = self.size.filter(|size| self.read < *size) {
            return Err(SizeMismatch::Shorter { bytes: self.read, declared });
        }
        Ok(chain([Bytes::from_static(LAST_CHUNK)]))
    }
}

fn chain(parts: impl IntoIterator<Item = Bytes>) -> Chain {
    let mut chain = Chain::default();
    parts.into_iter().for_each(|part| chain.push_payload(part));
    chain
}

fn chunk(parts: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    let size: usize = parts.iter().map(Bytes::len).sum();
    assert!(size > 0, "an empty chunk would end the body");
    [format!("{size:08x}\r\n").into()].into_iter().chain(parts).chain([Bytes::from_static(CHUNK_TRAILER)])
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum SnapshotAnswer {
    /// 204: the receiver accepted the snapshot, or returned how much of it was received.
    Taken {
        /// `X-Raftring-Snapshot-Offset`, in the response to a request for it.
        offset: Option<u64>,
    },
    /// 409: the receiver does not have the part that we wanted to continue after. Only raftring responds so,
    /// and only to a resumed transfer.
    NoSuchPart,
    /// 403 of our cluster: the local member was permanently removed. etcd never responds so here ("403 in etcd" in
    /// [the protocol](crate::manual::protocol)).
    MemberRemoved,
    /// The receiver could not store the database.
    SinkFailed {
        failure: SinkFailure,
        text: String,
    },
    FileRefused(FileRefusal),
    /// Any other response, also 200; escaped for logs.
    Refused(String),
}

impl SnapshotAnswer {
    pub(crate) const fn needs_body(head: &ResponseHead<'_>) -> bool {
        !matches!(head.status, 204 | 409)
    }

    /// Interprets a response; `body` is its beginning, without framing, if [`SnapshotAnswer::needs_body`].
    /// Responses from another cluster are rejected, which etcd does not check.
    pub(crate) fn of(head: &ResponseHead<'_>, body: &[u8], own: &Identity, is_file: bool) -> Self {
        let text = loggable(body.strip_suffix(b"\n").unwrap_or(body));
        if head.status == 412 {
            return Self::Refused(text);
        }
        if let Some(theirs) = own.other_cluster(head.headers.cluster_id) {
            return Self::Refused(format!("the response is from another cluster, \"{theirs}\""));
        }
        if let Some(refusal) = FileRefusal::of_response(&text).filter(|_| is_file) {
            return Self::FileRefused(refusal);
        }
        match head.status {
            410 if is_file && text == Refusal::RemovedMember.text() => Self::MemberRemoved,
            204 => Self::Taken { offset: head.headers.snapshot_offset.and_then(parse_offset) },
            // A 403 from a proxy, or from another service that now uses the port, names no cluster.
            403 if head.headers.cluster_id.is_some() => Self::MemberRemoved,
            409 => Self::NoSuchPart,
            status => {
                let failure = SinkFailure::of_response(status, &text);
                let text = format!("unexpected http status {status}: {text}");
                match failure {
                    Some(failure) => Self::SinkFailed { failure, text },
                    None => Self::Refused(text),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ClusterId, MemberId};
    use crate::proto::http::head::HeadSearch;
    use crate::proto::version::{Version, Versions};

    #[test]
    fn the_envelope_and_each_piece_are_chunks() {
        let mut sender = SnapshotSender::new(Some(8), 0, false);
        let begin = sender.begin(b"HEAD".to_vec(), Bytes::from_static(b"envelope"));
        assert_eq!(begin.to_vec(), b"HEAD00000008\r\nenvelope\r\n");
        assert_eq!(
            sender.put(&Bytes::from_static(b"DB"), None).expect("fits").to_vec(),
            b"00000002\r\nDB\r\n"
        );
        assert!(sender.put(&Bytes::from_static(b"DATA12"), None).is_ok());
        assert_eq!(sender.finish().expect("whole").to_vec(), b"0\r\n\r\n");
    }

    /// `TestSnapshotSend`: if the source is shorter or longer, the body is not ended.
    #[test]
    fn a_source_with_a_wrong_size_never_completes_the_body() {
        let mut sender = SnapshotSender::new(Some(5), 0, false);
        assert_eq!(sender.finish().err(), Some(SizeMismatch::Shorter { bytes: 0, declared: 5 }));
        assert!(sender.put(&Bytes::from_static(b"1234"), None).is_ok());
        assert_eq!(sender.finish().err(), Some(SizeMismatch::Shorter { bytes: 4, declared: 5 }));
        let longer = sender.put(&Bytes::from_static(b"56"), None);
        assert_eq!(longer.err(), Some(SizeMismatch::Longer { declared: 5 }));
        assert!(SnapshotSender::new(Some(0), 0, false).finish().is_ok(), "an empty database");
    }

    #[test]
    fn a_resumed_upload_counts_from_its_offset() {
        let mut sender = SnapshotSender::new(Some(5), 4, false);
        assert!(sender.finish().is_err());
        assert!(sender.put(&Bytes::from_static(b"5"), None).is_ok());
        assert!(sender.finish().is_ok());
        assert!(SnapshotSender::new(Some(5), 5, false).finish().is_ok());
    }

    fn judged(answer: &str) -> SnapshotAnswer {
        let own = Identity {
            member: MemberId(1),
            cluster: ClusterId(0x1a2b),
            versions: Versions { server: Version::SERVER, min_cluster: Version::MIN_CLUSTER },
            peer_urls: None,
            echoes: false,
        };
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        let head = format!("{head}\r\n\r\n");
        let whole = HeadSearch::response().find(head.as_bytes()).expect("sound").expect("whole");
        SnapshotAnswer::of(&ResponseHead::parse(whole).expect("sound"), body.as_bytes(), &own, false)
    }

    /// `TestPipelinePostBad`, `TestPipelinePostErrorc`: the same table.
    #[test]
    fn only_204_is_success() {
        let taken = |offset| SnapshotAnswer::Taken { offset };
        assert_eq!(judged("HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: 1a2b\r\n\r\n"), taken(None));
        assert_eq!(
            judged("HTTP/1.1 204 No Content\r\nX-Raftring-Snapshot-Offset: 17\r\n\r\n"),
            taken(Some(17))
        );
        let removed = judged("HTTP/1.1 403 Forbidden\r\nX-Etcd-Cluster-Id: 1a2b\r\n\r\n");
        assert_eq!(removed, SnapshotAnswer::MemberRemoved);
        assert_eq!(judged("HTTP/1.1 409 Conflict\r\n\r\n"), SnapshotAnswer::NoSuchPart);
        for status in [200, 201, 400, 403, 404, 405, 413, 500, 503, 507] {
            let refused = judged(&format!("HTTP/1.1 {status} x\r\n\r\ntext\n"));
            let want = format!("unexpected http status {status}: text");
            assert_eq!(refused, SnapshotAnswer::Refused(want));
        }
        let precondition = judged("HTTP/1.1 412 x\r\n\r\ncluster ID mismatch\n");
        assert_eq!(precondition, SnapshotAnswer::Refused("cluster ID mismatch".to_owned()));
    }

    #[test]
    fn responses_from_another_cluster_are_rejected() {
        for status in [204, 403, 409, 500] {
            let answer = judged(&format!("HTTP/1.1 {status} x\r\nX-Etcd-Cluster-Id: 1a2c\r\n\r\n"));
            assert!(matches!(answer, SnapshotAnswer::Refused(_)), "{answer:?}");
        }
    }
}
