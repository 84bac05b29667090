//! Decides whether a shard has lost its majority, and from which replica it continues.
//!
//! Every replica must be accounted for first: its member is [evidently lost](super::evidence), or has reported
//! the replica's log, or the replica has failed and the operator declares it lost. The table then keeps the best replica, retires
//! all others, and records how far the survivor's log went. The rest follows from that table:
//!
//! - The survivor becomes the only voter, by a [forced append](crate::shards::worker::forced_append).
//! - A retired replica takes no more messages. It is deleted, or [set aside](crate::shards::storage::set_aside) if it has
//!   entries that the survivor lacked.
//! - The planner drops the retired replicas, and repairs the shard.

use std::time::Duration;

use super::context::{Context, Step};
use super::evidence::{Evidence, Liveness, OperatorProbe};
use super::sources::Sources;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::shards::health::member_reports::common_cause;
use crate::shards::table::{Placed, RecoveryRecord, Row};
use crate::wire::ids::MemberId;
use crate::wire::report::Orphan;
use crate::{Error, Refusal};

/// What [`Shard::recover`](crate::Shard::recover) has done.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct RecoveredShard {
    /// The URL of the member whose replica goes on.
    pub url: String,
    /// The term of the last entry of that replica.
    pub last_term: u64,
    /// The index of that entry. Writes that the replica did not have are lost, even if they were acknowledged.
    pub last_index: u64,
}

/// One call of `recover`.
pub(crate) struct Recovery {
    shard: u16,
    /// The members whose replicas the operator has declared lost. That counts only for a replica that is troubled.
    declared: Vec<MemberId>,
    probe: Option<OperatorProbe>,
    reply: Reply<RecoveredShard>,
    /// The version of the table when the call began. A recovery in a later table answers this call, whichever
    /// call has proposed it.
    first_version: Option<u64>,
    /// The recovery that answers this call, once the table has it.
    outcome: Option<RecoveredShard>,
    stalemate: Stalemate,
}

/// The logs of replicas that are enough for a majority, but seem unable to elect a leader.
///
/// Reports have different ages. A replica may only seem to be ahead of the others, because it has reported after an election and
/// they have reported before it. So a stalemate counts only once all of them have reported the same logs again.
#[derive(Default)]
struct Stalemate {
    logs: Vec<Orphan>,
    since: Duration,
}

impl Stalemate {
    /// Records the logs, and returns true if they are those of a majority and have changed within `lifetime`. A report counts for
    /// that long after its arrival.
    fn is_unconfirmed(&mut self, reachable: &[Reachable<'_>], lifetime: Duration, now: Duration) -> bool {
        let active = || reachable.iter().filter(|it| it.takes_messages);
        let logs = Vec::from_iter(active().filter_map(|it| it.log.cloned()));
        if logs != self.logs {
            *self = Self { logs, since: now };
        }
        let has_majority =
            |log: &Orphan| 2 * active().filter(|it| log.has_voter(it.placed.id)).count() > log.voters.len();
        self.logs.iter().any(has_majority) && now <= self.since + lifetime
    }
}

/// A replica at a member that this one hears. A damaged replica counts as lost. One that has failed at a write or a snapshot
/// does not, because it runs again with a fixed program, unless the operator declares it lost.
struct Reachable<'a> {
    placed: Placed,
    /// True if the member is troubled or the replica has failed, so that the log may never be reported.
    is_troubled: bool,
    /// The replica's log. `None` while the replica starts, hangs or follows a leader, and after it has failed.
    log: Option<&'a Orphan>,
    /// False for a replica that an earlier recovery has retired.
    takes_messages: bool,
}

impl Recovery {
    pub(crate) fn new(
        shard: u16,
        declared: Vec<MemberId>,
        probe: Option<OperatorProbe>,
        reply: Reply<RecoveredShard>,
    ) -> Self {
        Self {
            shard,
            declared,
            probe,
            reply,
            first_version: None,
            outcome: None,
            stalemate: Stalemate::default(),
        }
    }

    pub(super) fn answer(self, result: Result<(), Error>) {
        self.reply.send(result.and_then(|()| self.outcome.ok_or(Error::Unknown)));
    }

    /// `is_settled` says that the reports are newer than the call, so that a refusal which rests on them is final.
    pub(super) fn step(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        let Context { table, root, reports, .. } = context;
        let Some(row) = table.row(self.shard) else { return Step::RetryLater(Refusal::NoSurvivor) };
        let first_version = *self.first_version.get_or_insert(table.version);
        let Some(record) = row.recoveries.last() else { return self.decide(row, context, is_settled) };

        // A call also joins an earlier recovery that can still finish.
        let can_finish =
            row.is_recovering && row.has(record.survivor.id) && reports.hears(record.survivor.home);
        if record.version <= first_version && !can_finish && self.outcome.is_none() {
            return self.decide(row, context, is_settled);
        }
        self.outcome = Some(RecoveredShard {
            url: root.membership.member_url(record.survivor.home).to_owned(),
            last_term: record.last_term,
            last_index: record.last_index,
        });
        let survivor_leads = reports
            .leader_report(self.shard)
            .is_some_and(|leader| leader.voter_ids().eq([record.survivor.id]));
        if survivor_leads || !row.is_recovering { Step::Done } else { Step::Underway(None) }
    }

    /// Proposes a recovery if the shard has evidently lost its majority.
    fn decide(&mut self, row: &Row, context: &Context<'_>, is_settled: bool) -> Step {
        if let Some(leader) = context.reports.leader_report(self.shard) {
            // A leader without a majority steps down soon.
            return if leader.has_majority() {
                Step::Refused(Refusal::NotLost)
            } else {
                Step::RetryLater(Refusal::Changing)
            };
        }
        let evidence = match Evidence::gather(context, self.probe.as_ref()) {
            Ok(evidence) => evidence,
            Err(refusal) => return Step::refuse_if(is_settled, refusal),
        };
        let mut reachable = reachable_replicas(self.shard, row, context);
        reachable.retain(|it| !it.is_troubled || !self.declared.contains(&it.placed.home));
        if could_elect_leader(row, &reachable) {
            let sources = Sources { shard: self.shard, row, reports: context.reports };
            let refusal = blame_failed_replicas(sources, context).unwrap_or(Refusal::NotLost);
            return Step::refuse_if(is_settled, refusal);
        }
        // The time of a stalemate runs while the witnesses decide.
        let is_unconfirmed =
            self.stalemate.is_unconfirmed(&reachable, context.config.election_timeout, context.now.elapsed);
        if let Some(objection) = object_to_loss(row, &evidence, context, is_settled) {
            return objection;
        }
        // A replica that is starting may have the best log. A troubled replica may never report its log.
        let will_report = |it: &Reachable<'_>| it.log.is_none() && !it.is_troubled;
        if reachable.iter().any(will_report) && Rule::StartingReplicaCounts.holds() {
            return Step::RetryLater(Refusal::Changing);
        }
        let Some((survivor, log)) = best_log(row, &reachable) else {
            return Step::refuse_if(is_settled, Refusal::NoSurvivor);
        };
        if is_impaired(survivor.home, context) && Rule::SurvivorCanFinish.holds() {
            let url = context.root.membership.member_url(survivor.home).to_owned();
            return Step::refuse_if(is_settled, Refusal::SurvivorIsImpaired(url));
        }
        if is_unconfirmed && Rule::RunningMajorityIsKept.holds() {
            return Step::RetryLater(Refusal::Changing);
        }
        Step::propose(context.table, |table| {
            table.shards[usize::from(self.shard)].begin_recovery(RecoveryRecord {
                version: table.version,
                survivor,
                next_id: row.next_id,
                last_term: log.last_term,
                last_index: log.last_index,
                committed: log.committed,
            });
        })
    }
}

/// Returns the refusal for a shard that has no leader because replicas have failed. It advises a recovery only if that has a
/// survivor.
pub(super) fn blame_failed_replicas(sources: Sources<'_>, context: &Context<'_>) -> Option<Refusal> {
    let Sources { shard, row, reports } = sources;
    let failed =
        Vec::from_iter(row.listed().filter_map(|it| Some((it.home, reports.failure_of(shard, *it)?))));
    let mut others = reachable_replicas(shard, row, context);
    others.retain(|it| sources.runs(it.placed));
    if failed.is_empty() || reports.has_leader(shard) || could_elect_leader(row, &others) {
        return None;
    }
    if best_log(row, &others).is_none() {
        return reports.failure_of_majority(shard, context.table).map(Refusal::MostReplicasFailed);
    }
    Some(Refusal::NeedsFailedReplicas {
        shard,
        urls: failed.iter().map(|(home, _)| context.root.membership.member_url(*home).to_owned()).collect(),
        cause: common_cause(failed.iter().map(|(_, failure)| *failure))?.to_owned(),
    })
}

/// Returns why the call cannot go on, unless every member with a replica is either heard or evidently lost.
fn object_to_loss(
    row: &Row,
    evidence: &Evidence<'_>,
    context: &Context<'_>,
    is_settled: bool,
) -> Option<Step> {
    let mut doubtful = Vec::from_iter(row.listed().map(|replica| replica.home));
    doubtful.retain(|home| !context.reports.hears(*home) && !evidence.liveness(*home).is_lost());

    let sightings = Vec::from_iter(doubtful.iter().filter_map(|home| evidence.sighting(*home)));
    if !sightings.is_empty() {
        let is_certain = is_settled || doubtful.iter().any(|home| evidence.has_operator_reached(*home));
        return Some(Step::refuse_if(is_certain, Refusal::StillReached(sightings)));
    }
    if doubtful.iter().any(|home| evidence.liveness(*home) == Liveness::Undecided) {
        return Some(Step::RetryLater(Refusal::Changing));
    }
    let silent =
        Vec::from_iter(doubtful.iter().map(|home| context.root.membership.member_url(*home).to_owned()));
    (!silent.is_empty()).then_some(Step::Refused(Refusal::MaybeCutOff(silent)))
}

fn reachable_replicas<'a>(shard: u16, row: &Row, context: &Context<'a>) -> Vec<Reachable<'a>> {
    let mut reachable = Vec::new();
    for &placed in row.listed() {
        let Some(report) = context.reports.of(placed.home) else { continue };
        let failure = context.reports.failure_of(shard, placed);
        if failure.is_some_and(|failure| failure.is_damaged) {
            continue;
        }
        let is_troubled = report.is_troubled || failure.is_some();
        let mut logs = report.orphans.iter().chain(&report.empty);
        let log = logs.find(|it| it.is_of(shard, placed.id));
        let takes_messages = row.retiring_recovery(placed.id).is_none();
        reachable.push(Reachable { placed, is_troubled, log, takes_messages });
    }
    reachable
}

/// True if these replicas may be a majority, and so need no recovery.
fn could_elect_leader(row: &Row, reachable: &[Reachable<'_>]) -> bool {
    let active = Vec::from_iter(reachable.iter().filter(|it| it.takes_messages));
    let could_win = |candidate: &Orphan| {
        let would_vote = |voter: &&&Reachable<'_>| {
            let is_not_ahead = voter.log.is_none_or(|log| log.last_entry() <= candidate.last_entry());
            candidate.has_voter(voter.placed.id) && is_not_ahead
        };
        let votes = active.iter().filter(would_vote).count();
        candidate.voters.contains(&candidate.replica) && 2 * votes > candidate.voters.len()
    };
    if active.iter().filter_map(|it| it.log).any(could_win) && Rule::RunningMajorityIsKept.holds() {
        return true;
    }
    // A replica that has not reported may know later voters than the others. Then only the table can tell: any replica that runs
    // may vote, and of those that are gone, all but the joining and the retired ones do.
    let is_gone_voter = |replica: &&Placed| {
        active.iter().all(|it| it.placed != **replica) && row.joining.is_none_or(|it| it.id != replica.id)
    };
    let has_unknown_log = active.iter().any(|it| it.log.is_none()) && Rule::StartingReplicaCounts.holds();
    has_unknown_log && active.len() > row.replicas.iter().filter(is_gone_voter).count()
}

/// True if the member would not get the table, or could not take the forced append. A recovery cannot be taken back, so the shard
/// would wait for that member even after all others have returned.
fn is_impaired(member: MemberId, context: &Context<'_>) -> bool {
    let report = context.reports.of(member).expect("the survivor's member is heard");
    report.is_disk_full || report.outage_of(MemberId(context.root.leader)).is_some()
}

/// The most up-to-date replica that has a log, and that does not differ if possible: all others will be copies of it. Among equal
/// replicas, one that is not retired comes first.
fn best_log<'a>(row: &Row, reachable: &[Reachable<'a>]) -> Option<(Placed, &'a Orphan)> {
    let with_log =
        reachable.iter().filter_map(|it| Some((it.placed, it.log.filter(|log| log.last_index > 0)?)));
    let is_trusted = |id| !row.differs(id) || !Rule::SurvivorIsTrusted.holds();
    with_log.max_by_key(|(placed, log)| (is_trusted(placed.id), log.last_entry(), row.has(placed.id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::ids::ReplicaId;

    const LIFETIME: Duration = Duration::from_secs(1);

    fn log(replica: u64, (last_term, last_index): (u64, u64), voters: &[u64]) -> Orphan {
        Orphan { replica, last_term, last_index, voters: voters.to_vec(), ..Orphan::default() }
    }

    fn running(log: &Orphan) -> Reachable<'_> {
        let placed = Placed { id: ReplicaId(log.replica), home: MemberId(log.replica) };
        Reachable { placed, is_troubled: false, log: Some(log), takes_messages: true }
    }

    /// Replica 3 is lost. Replica 1 has won an election and removed replica 2, and only replica 2 has reported since.
    #[test]
    fn a_stalemate_counts_only_after_all_have_reported_the_same_logs_again() {
        let mut logs =
            [log(1, (2, 51), &[1, 2, 3, 4]), log(2, (4, 53), &[1, 3, 4]), log(4, (2, 51), &[1, 2, 3, 4])];
        assert!(!could_elect_leader(&Row::default(), &logs.each_ref().map(running)));

        let mut stalemate = Stalemate::default();
        let mut waits = |logs: &[Orphan; 3], seconds| {
            stalemate.is_unconfirmed(&logs.each_ref().map(running), LIFETIME, Duration::from_secs(seconds))
        };
        assert!(waits(&logs, 10));
        assert!(waits(&logs, 11));
        logs[2].last_index += 1;
        assert!(waits(&logs, 12));
        assert!(!waits(&logs, 14));
    }

    #[test]
    fn a_minority_needs_no_confirmation() {
        let survivor = log(1, (2, 51), &[1, 2, 3]);
        assert!(!Stalemate::default().is_unconfirmed(&[running(&survivor)], LIFETIME, Duration::ZERO));
    }
}
