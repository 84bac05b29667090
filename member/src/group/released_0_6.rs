//! What 0.6.0 (4b5b3497) has added to a group's messages, its history and its problems. Change these tests only by adding.

use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb;
use serde_json::json;

use super::health::readiness::Readiness;
use super::history::History;
use super::history::observer::Observer;
use super::time::Now;
use crate::Problem;
use crate::group::calls::read_rounds::state_term;
use crate::group::status::view::View;
use crate::wire::membership::MemberInfo;

const A: &str = "http://a:1";

#[test]
fn a_follower_states_its_term_in_the_log_term_of_its_read_index() {
    let mut request = eraftpb::Message::default();
    state_term(&mut request, 7);
    assert_eq!(request, eraftpb::Message { log_term: 7, ..Default::default() });
}

/// With other subjects, a leader would end the stored conditions and begin them again: each member would leave and join.
#[test]
fn the_conditions_of_a_member_keep_their_subjects() {
    let mut view = View { leader: 29, readiness: Readiness::CaughtUp, ..View::default() };
    let member = MemberInfo { url: A.to_owned(), ..MemberInfo::default() };
    Arc::make_mut(&mut view.membership).members.insert(29, member);
    let mut observer = Observer::new(29, A, Duration::from_secs(1));
    let mut review_at = |seconds| {
        let now = Now { wall: 0, elapsed: Duration::from_secs(seconds) };
        observer.review(&view, |_| Duration::MAX, &History::default(), now)
    };
    review_at(0);
    let ends = review_at(60).into_iter().filter_map(|change| change.opens).map(|condition| condition.end);
    // These are the CRC-32 (IEEE) of "member 29" and of "silence 29".
    assert_eq!(
        Vec::from_iter(ends.map(|end| (end.kind().name(), end.subject))),
        [("member_left", 0x66af_5545), ("member_returned", 0x3a52_49bb)]
    );
}

/// The severity in `GET /status` decides the exit code of `raftring-ctl status`.
#[test]
fn each_problem_keeps_its_severity() {
    let text = || A.to_owned();
    for (problem, severity) in [
        (Problem::BrokenLink(text(), text()), "unhealthy"),
        (Problem::SlowMember(text()), "unhealthy"),
        (Problem::LaggingMember(text()), "unhealthy"),
        (Problem::HungDisk(text()), "unhealthy"),
        (Problem::HungStateMachine(text()), "unhealthy"),
        (Problem::FullDisk(text()), "unhealthy"),
        (Problem::StalledMove(7, text()), "unhealthy"),
        (Problem::FailedReplica { shard: 7, url: text(), cause: text() }, "unhealthy"),
        (Problem::FailedShard { shard: 7, cause: text() }, "unhealthy"),
        (Problem::FailedMove { shard: 7, url: text(), cause: text() }, "unhealthy"),
        (Problem::DifferentReplica { shard: Some(7), url: text(), index: 7 }, "unhealthy"),
        (Problem::NoReplicaToCopy { shard: Some(7) }, "unhealthy"),
        (Problem::FillingDisk(text()), "risk"),
        (Problem::WrongClock(text()), "risk"),
        (Problem::MissingZone(text()), "risk"),
        (Problem::SimilarZones(text(), text()), "risk"),
        (Problem::ZoneHoldsShards(text()), "risk"),
        (Problem::ZoneHoldsRootGroup(text()), "risk"),
    ] {
        assert_eq!(json!(problem.severity()), severity, "{problem:?}");
    }
}
