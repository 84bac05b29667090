//! The header that names the process behind a request or a response. etcd ignores it. See "Which process is the member" in
//! [the link protocol](crate::manual::link).

use super::Identity;
use super::extra_header::{add_header, header_of};
use crate::id::MemberId;
use crate::proto::http::head::{HeadWriter, RequestHead, WholeHead, name};
use crate::proto::peer_url::PeerUrl;

const NAME: &str = "X-Raftring-Start";

/// Adds the header to the complete head of a request or a response, which no body follows yet.
pub(crate) fn add_start(head: &mut Vec<u8>, start: u64) {
    add_header(head, NAME, format_args!("{start:016x}"));
}

/// Returns `None` for the heads of etcd and of earlier releases.
pub(crate) fn start_of(head: WholeHead<'_>) -> Option<u64> {
    u64::from_str_radix(header_of(head, NAME)?, 16).ok()
}

/// The complete request of a probe that asks which process of member `to` listens at `url`.
pub(crate) fn write_start_probe(out: &mut Vec<u8>, own: &Identity, to: MemberId, url: &PeerUrl) {
    HeadWriter::request(out, "GET", super::Endpoint::PROBING_PATH, url.authority())
        .header(name::CONNECTION, "close")
        .header(name::X_ETCD_CLUSTER_ID, own.cluster)
        .header(name::X_RAFT_TO, to)
        .end();
}

/// True if a probe asks for the process of this member. Another member at the same address must not answer in its place.
pub(crate) fn asks_for_start(probe: &RequestHead<'_>, own: &Identity) -> bool {
    probe.headers.raft_to.is_some_and(|to| to == own.member.to_string())
        && probe.headers.cluster_id.is_some_and(|cluster| cluster == own.cluster.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::tests::own;
    use super::*;
    use crate::id::ClusterId;
    use crate::proto::http::head::HeadSearch;

    fn whole(head: &[u8]) -> WholeHead<'_> {
        HeadSearch::request().find(head).expect("it is valid").expect("it is whole")
    }

    #[test]
    fn the_header_survives_a_proxy_that_changes_its_case() {
        let mut head = b"POST /raft HTTP/1.1\r\nHost: peer\r\n\r\n".to_vec();
        assert_eq!(start_of(whole(&head)), None);
        add_start(&mut head, u64::MAX);
        assert_eq!(start_of(whole(&head)), Some(u64::MAX));
        head.make_ascii_uppercase();
        assert_eq!(start_of(whole(&head)), Some(u64::MAX));
    }

    #[test]
    fn only_the_member_that_was_asked_for_names_its_process() {
        let mut probe = Vec::new();
        write_start_probe(
            &mut probe,
            &own(),
            own().member,
            &PeerUrl::parse("http://a:1").expect("it is valid"),
        );
        let probe = RequestHead::parse(whole(&probe)).expect("it is valid");
        assert!(asks_for_start(&probe, &own()));
        assert!(!asks_for_start(&probe, &Identity { member: MemberId(77), ..own() }));
        assert!(!asks_for_start(&probe, &Identity { cluster: ClusterId(77), ..own() }));
    }
}
