//! The names of reasons, which alerts select as labels.

use raftring::{DropReason, RejectReason};

#[test]
fn reasons_for_a_drop_keep_their_labels() {
    let labels = Vec::from_iter(DropReason::ALL.iter().map(|reason| reason.name()));
    let expected = "lane_messages lane_bytes process_bytes post_failed stream_lost paused too_large unknown_peer stopped \
                    superseded injected no_groups no_stream unsupported reserved_type wrong_from gap_in_entries lacking no_link";
    assert_eq!(labels.join(" "), expected);
}

#[test]
fn reasons_for_a_rejection_keep_their_labels() {
    let labels = RejectReason::ALL.map(RejectReason::name);
    let expected =
        "wrong_to wrong_from gap_in_entries host_full paused stopped injected lacking unknown_group";
    assert_eq!(labels.join(" "), expected);
}
