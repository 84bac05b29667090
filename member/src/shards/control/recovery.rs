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

use super::context::{Context, Step};
use super::evidence::{Evidence, Liveness, OperatorProbe};
use super::sources::Sources;
use crate::pending::Reply;
use crate::rules::{Rule, mutant};
use crate::shards::health::member_reports::common_cause;
use crate::shards::table::{Placed, RecoveryRecord, Row};
use crate::wire::ids::{MemberId, ReplicaId};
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
    pub(crate) const fn new(
        shard: u16,
        declared: Vec<MemberId>,
        probe: Option<OperatorProbe>,
        reply: Reply<RecoveredShard>,
    ) -> Self {
        Self { shard, declared, probe, reply, first_version: None, outcome: None }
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
    fn decide(&self, row: &Row, context: &Context<'_>, is_settled: bool) -> Step {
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

/// True if these replicas may be a majority of the shard's latest voters, and so need no recovery.
///
/// Votes carry the commit index, so all candidates learn of those voters, and the voter with the best log can then win. The logs are
/// not compared here, because reports have different ages: a replica that has reported after an election would seem to block those
/// that have reported before it.
fn could_elect_leader(row: &Row, reachable: &[Reachable<'_>]) -> bool {
    let active = Vec::from_iter(reachable.iter().filter(|it| it.takes_messages));
    let latest = logs_with_latest_voters(&active);
    let has_majority =
        |log: &&Orphan| 2 * active.iter().filter(|it| log.has_voter(it.placed.id)).count() > log.voters.len();
    if latest.iter().any(has_majority) && Rule::RunningMajorityIsKept.holds() {
        return true;
    }
    // There may be later voters if a replica has not reported, and there are if the table has dropped one of the reported voters.
    let has_unknown_log = active.iter().any(|it| it.log.is_none()) && Rule::StartingReplicaCounts.holds();
    let mut reported_voters = latest.iter().flat_map(|log| &log.voters);
    let is_outdated =
        reported_voters.any(|id| row.has_dropped(ReplicaId(*id))) && Rule::TableOutdatesVoters.holds();
    // Then only the table can tell: any replica that runs may vote, and of those that are gone, all but the joining and the retired
    // ones do.
    let is_gone_voter = |replica: &&Placed| {
        active.iter().all(|it| it.placed != **replica) && row.joining.is_none_or(|it| it.id != replica.id)
    };
    (has_unknown_log || is_outdated) && active.len() > row.replicas.iter().filter(is_gone_voter).count()
}

/// The reported logs with the highest commit index that votes can carry to the other replicas.
fn logs_with_latest_voters<'a>(active: &[&Reachable<'a>]) -> Vec<&'a Orphan> {
    let logs = || active.iter().filter_map(|it| it.log);
    // A learner exchanges no votes. A removed replica does while another replica takes it for a voter.
    let exchanges_votes = |log: &&Orphan| logs().any(|other| other.voters.contains(&log.replica));
    let mut latest = Vec::from_iter(logs().filter(exchanges_votes));
    let highest_commit = latest.iter().map(|log| log.committed).max();
    latest.retain(|log| Some(log.committed) == highest_commit);
    mutant!(RemovedReplicaKnowsVoters, {
        latest.retain(|log| log.voters.contains(&log.replica));
    });
    latest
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

    fn log(replica: u64, committed: u64, voters: &[u64]) -> Orphan {
        Orphan { replica, last_index: committed, committed, voters: voters.to_vec(), ..Orphan::default() }
    }

    fn placed(replica: u64) -> Placed {
        Placed { id: ReplicaId(replica), home: MemberId(replica) }
    }

    fn running(log: &Orphan) -> Reachable<'_> {
        Reachable { placed: placed(log.replica), is_troubled: false, log: Some(log), takes_messages: true }
    }

    fn could_elect(logs: &[Orphan]) -> bool {
        could_elect_leader(&Row::default(), &Vec::from_iter(logs.iter().map(running)))
    }

    /// Replica 1 has won an election and removed replica 2, and only replica 2 has reported since.
    #[test]
    fn a_removed_replica_does_not_block_the_voters_whose_reports_are_older() {
        assert!(could_elect(&[log(1, 51, &[1, 2, 3, 4]), log(2, 53, &[1, 3, 4]), log(4, 51, &[1, 2, 3, 4])]));
    }

    #[test]
    fn the_table_decides_once_it_has_dropped_a_reported_voter() {
        let row = Row { replicas: [1, 3, 4].map(placed).into(), next_id: ReplicaId(5), ..Row::default() };
        let logs = [1, 4].map(|replica| log(replica, 51, &[1, 2, 3, 4]));
        let reachable = logs.each_ref().map(running);
        assert!(could_elect_leader(&row, &reachable));
        assert!(!could_elect_leader(&row, &reachable[..1]));
        assert!(!could_elect_leader(&Row { retired: vec![placed(2)], ..row }, &reachable));
    }

    #[test]
    fn a_longer_log_learns_of_a_removal_from_a_shorter_one() {
        let longer = Orphan { last_index: 60, ..log(1, 51, &[1, 2, 3, 4]) };
        assert!(could_elect(&[longer, log(2, 52, &[1, 2, 3])]));
    }

    #[test]
    fn a_majority_of_former_voters_does_not_count() {
        assert!(!could_elect(&[log(1, 52, &[1, 2, 3, 4]), log(2, 51, &[1, 2, 3])]));
    }

    #[test]
    fn a_removal_that_only_a_learner_knows_does_not_count() {
        assert!(!could_elect(&[
            log(1, 51, &[1, 2, 3, 4]),
            log(2, 51, &[1, 2, 3, 4]),
            log(5, 52, &[1, 2, 3])
        ]));
    }
}
