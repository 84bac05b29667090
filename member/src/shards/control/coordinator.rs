//! Connects the root group with the shards of this member. Every member has one coordinator.
//!
//! At each [`Coordinator::tick`] it creates the replicas that the table places here, reports to the other members, advances the
//! [`edits`](super::edits) of callers, and computes the health. At the root group's leader it also proposes the
//! [`planner`]'s next table, and removes the members that have left. The executor carries out the returned [`Directive`]s.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::StateRole;

use super::comparison::Comparison;
use super::context::Context;
use super::edits::{Edit, Edits};
use super::planner::{self, Plan, Situation};
use super::removals::has_root_majority;
use crate::error::lock;
use crate::group::health::readiness::Readiness;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::limits::RECENT_TICKS;
use crate::rules::Rule;
use crate::shards::health::cluster_clock::ClusterClock;
use crate::shards::health::cluster_view::{ClusterView, Findings};
use crate::shards::health::differences::Differences;
use crate::shards::health::failed_dials::{FailedDials, Probes};
use crate::shards::health::impaired_members::{self, SlowMembers};
use crate::shards::health::lagging_members::{LaggingMembers, with_lagging_voters};
use crate::shards::health::links::{self, BrokenLinks};
use crate::shards::health::member_reports::MemberReports;
use crate::shards::health::monitor::{Connectivity, Monitor};
use crate::shards::health::move_progress::{MoveTracker, StalledMoves};
use crate::shards::health::readiness::ReplicaReadiness;
use crate::shards::health::reporter::{self, ReportTimer};
use crate::shards::health::silence::SilenceTracker;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::storage::files::Holdings;
use crate::shards::storage::part::Part;
use crate::shards::table::{Placed, Table};
use crate::snapshot::base::MemberBase;
use crate::wire::health::LeaderFitness;
use crate::wire::hello::Identity;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::report::{MemberReport, ReportedShardHealth};
use crate::{Config, Failure};

/// One write of the journal's manifest creates up to this many replicas. They start while the next ones are created.
const CREATED_AT_ONCE: usize = 64;

/// A follower of the root group plans only to report its health. It plans again after this many ticks, or after a change.
const FOLLOWER_PLAN_TICKS: u32 = 5;

/// What the executor must do for the coordinator.
pub(crate) enum Directive {
    /// Proposes this write of the next table to the root group. The coordinator repeats the directive if it has no effect.
    Propose(Vec<u8>),
    /// Removes the member with this id and URL from the root group. The coordinator repeats the directive if it has no effect.
    Remove(MemberId, String),
    /// Creates a replica of each of these shards, with this base of its log.
    Create(Vec<(u16, MemberBase)>),
    /// Removes the list of the restored part, whose replicas the preceding directives create.
    ForgetPart,
    /// Sends this request to all other members.
    Report(Bytes),
}

pub(crate) struct Coordinator {
    config: Config,
    /// The identity of this member in the root group.
    identity: Identity,
    /// For each shard, the highest id of a replica that this member has had.
    highest_ids: Vec<ReplicaId>,
    /// The restored part of a backup, until the first table arrives.
    part: Option<Part>,
    report_timer: ReportTimer,
    /// The reports at the last tick. The next report says whose they were.
    reports: Arc<MemberReports>,
    /// The health at the last tick, while a link is broken.
    summary: Option<ReportedShardHealth>,
    journal_hung_at: Option<Duration>,
    clock: ClusterClock,
    comparison: Comparison,
    readiness: ReplicaReadiness,
    failed_dials: FailedDials,
    links: BrokenLinks,
    lagging: LaggingMembers,
    differences: Differences,
    moves: MoveTracker,
    silence: SilenceTracker,
    monitor: Monitor,
    edits: Edits,
    /// The last plan. The health shows its figures.
    plan: Plan,
    last_planning: Option<Planning>,
    last_proposal: Option<Proposal>,
    /// The next member to remove from the root group.
    draining: Option<Drain>,
    /// The earliest time for the next removal from the root group.
    next_removal: Duration,
}

/// What the planner must steer around.
struct Troubles<'a> {
    impaired: &'a BTreeSet<MemberId>,
    failing: &'a BTreeSet<MemberId>,
    stalled: &'a StalledMoves,
}

/// When a plan was made, and from what.
#[derive(Clone, Copy)]
struct Planning {
    table_version: u64,
    root_voters: usize,
    time: Duration,
}

#[derive(Clone, Copy)]
struct Proposal {
    table_version: u64,
    /// The time from which a table of that version may be proposed again.
    retry_at: Duration,
}

/// A member that has no replicas left, and that may still be relaying calls.
#[derive(Clone, Copy)]
struct Drain {
    member: MemberId,
    /// The time at which the member is removed even if it still has calls.
    deadline: Duration,
}

impl Coordinator {
    pub(crate) fn new(
        config: &Config,
        identity: Identity,
        registry: &ReplicaRegistry,
        holdings: Holdings,
    ) -> Self {
        let mut highest_ids = vec![ReplicaId(0); config.shards.into()];
        if Rule::DeletedReplicaStaysDeleted.holds() {
            for (shard, id) in holdings.deleted {
                highest_ids[usize::from(shard)] = id;
            }
        }
        let readiness = ReplicaReadiness::new(holdings.replicas.is_empty());
        for (shard, id) in holdings.replicas {
            highest_ids[usize::from(shard)] = id;
            registry.assign(shard, id);
        }
        Self {
            config: config.clone(),
            identity,
            highest_ids,
            part: holdings.part,
            report_timer: ReportTimer::default(),
            reports: Arc::default(),
            summary: None,
            journal_hung_at: None,
            clock: ClusterClock::default(),
            comparison: Comparison::default(),
            readiness,
            failed_dials: FailedDials::default(),
            links: BrokenLinks::default(),
            lagging: LaggingMembers::default(),
            differences: Differences::default(),
            moves: MoveTracker::default(),
            silence: SilenceTracker::default(),
            monitor: Monitor::default(),
            edits: Edits::default(),
            plan: Plan::default(),
            last_planning: None,
            last_proposal: None,
            draining: None,
            next_removal: Duration::ZERO,
        }
    }

    const fn own_id(&self) -> MemberId {
        MemberId(self.identity.id)
    }

    pub(crate) fn edit(&mut self, edit: Edit, now: Duration) {
        self.edits.add(edit, &self.config, now);
    }

    /// The executor calls this when it learns that this member was removed from the root group.
    pub(crate) fn note_removed(&mut self) {
        self.edits.answer_own(self.own_id());
    }

    /// The executor calls this before each tick.
    pub(super) fn observe_dials(&mut self, probes_of: impl Fn(MemberId) -> Probes) {
        self.failed_dials.observe(self.own_id(), &self.reports, probes_of);
    }

    /// Returns the current health, and what the executor must do.
    ///
    /// `root` must be at least as recent as `table`, or a member that the table has would seem to be gone.
    pub(crate) fn tick(
        &mut self,
        table: &Table,
        root: &View,
        registry: &ReplicaRegistry,
        connectivity: impl Fn(MemberId) -> Connectivity,
        now: Now,
    ) -> Result<(ClusterView, Vec<Directive>), Failure> {
        let mut directives = self.create_replicas(table, registry)?;
        registry
            .disk()
            .publish_states((0..registry.count()).map(|shard| registry.replica(shard).state_bytes_max()));
        let journal_hangs = self.review_journal(registry, now.elapsed);
        let mut report = self.report(table, root, registry, connectivity, now);
        report.is_disk_hung = journal_hangs;
        report.is_troubled |= journal_hangs;
        let report = Arc::new(report);
        if self.report_timer.take_due(&report, self.config.tick(), now.elapsed) {
            directives.push(Directive::Report(report.to_request()));
        }
        registry.note_report(self.own_id(), report, now.elapsed);
        let reports = &Arc::new(registry.current_reports(&self.config, &root.membership, now.elapsed));
        self.reports = Arc::clone(reports);

        self.clock.review(reports, &root.membership, now);
        self.clock.note_root_leader(root.leader != raft::INVALID_ID, self.config.election_timeout, now);
        for shard in 0..registry.count() {
            if let Some(time) = self.clock.query_time(shard, reports, now) {
                registry.publish_query_time(shard, time, now.elapsed);
            }
        }
        self.comparison.review(table, registry, reports, now.elapsed);
        self.links.review(reports, &root.membership, self.config.election_timeout, now.elapsed);
        let slow = lock(registry.meter()).slow_members();
        let slow = &SlowMembers::from_iter(slow.into_iter().map(|(member, part)| (MemberId(member), part)));
        let impaired = &impaired_members::impaired(reports, slow, &self.links);
        let lagging = &with_lagging_voters(table, reports);
        let mut stalled = self.moves.review(&self.config, table, reports, impaired, now.elapsed);
        let leads = root.role == StateRole::Leader
            && root.leader != raft::INVALID_ID
            && root.membership.is_bootstrapped();
        // A member that has not applied the root group's entries, as on a full disk, may list moves that have ended.
        let is_outdated = root.readiness == Readiness::Behind || root.is_state_hung;
        if !leads && is_outdated && Rule::OutdatedTableNamesNoStall.holds() {
            stalled = StalledMoves::default();
        }
        let stalled = &stalled;
        let failing = &impaired_members::failing(reports, impaired, lagging, stalled);
        self.replan(table, root, Troubles { impaired, failing, stalled }, leads, now);
        self.lagging.review(lagging, reports, self.config.tick(), now.elapsed);
        let context = Context {
            config: &self.config,
            own_id: self.own_id(),
            table,
            root,
            registry,
            reports,
            now,
            clock: &self.clock,
        };
        let requests = self.edits.tick(&context);
        for member in requests.removals {
            directives.push(Directive::Remove(member, root.membership.member_url(member).to_owned()));
        }
        // Edits and findings come before the plan. Any member may propose those.
        let mut next = requests.table.or_else(|| self.comparison.next_table(table));
        if next.is_none() && leads {
            next = self.plan.next.take();
        }
        if let Some(next) = next
            && self.may_propose(next.version, now.elapsed)
        {
            let retry_at = now.elapsed + self.config.election_timeout;
            self.last_proposal = Some(Proposal { table_version: next.version, retry_at });
            warn_of_abandoned_moves(&context, &next, stalled);
            directives.push(Directive::Propose(next.into_write(table)));
        }

        let findings = Findings {
            plan: &self.plan,
            differences: self.differences.tick(&context),
            links: &self.links,
            slow,
            lagging: &self.lagging,
            wrong_clocks: self.clock.wrong_members(),
            stalled,
            unready: self.readiness.tick(&context),
        };
        let cluster_view = ClusterView::new(&context, &findings);
        self.summary = cluster_view.summary.clone();
        if leads && let Some(removal) = self.complete_removal(table, root, reports, now.elapsed) {
            directives.push(removal);
        }
        Ok((cluster_view, directives))
    }

    /// What the last tick has found out about this member. `table` and `root` are the ones that this tick had.
    pub(crate) fn fitness(&self, table: &Table, root: &View) -> LeaderFitness {
        let unreachable = links::count_unreachable(self.own_id(), &self.reports, &root.membership);
        LeaderFitness { unreachable, leader_priority: self.leader_priority(table) }
    }

    /// A leaving member falls to the lowest priority in the cluster, so that it attracts no leadership.
    fn leader_priority(&self, table: &Table) -> u8 {
        let own = self.config.leader_priority;
        if !table.leaving.contains(&self.own_id()) || !Rule::LeavingMemberLosesPriority.holds() {
            return own;
        }
        table.members.iter().map(|member| table.leader_priority(*member)).fold(own, u8::min)
    }

    /// Returns true if the journal hangs. A worker says so at each turn, which may be less often than the ticks here.
    fn review_journal(&mut self, registry: &ReplicaRegistry, now: Duration) -> bool {
        if registry.take_hung_journal() {
            self.journal_hung_at = Some(now);
        }
        self.journal_hung_at.is_some_and(|time| now <= time + self.config.tick() * RECENT_TICKS as u32)
    }

    /// False while an earlier proposal of this version is probably still on its way.
    fn may_propose(&self, version: u64, now: Duration) -> bool {
        self.last_proposal.is_none_or(|last| last.table_version != version || now >= last.retry_at)
    }

    fn report(
        &mut self,
        table: &Table,
        root: &View,
        registry: &ReplicaRegistry,
        connectivity: impl Fn(MemberId) -> Connectivity,
        now: Now,
    ) -> MemberReport {
        let own = self.own_id();
        let heard = self.reports.iter().map(|(member, _)| member);
        let broken = Vec::from_iter(lock(registry.meter()).broken_links());
        let reliable =
            heard.filter(|member| !broken.contains(&member.0) && !self.failed_dials.contains(*member));
        let mut report = MemberReport {
            heard: BTreeSet::from_iter(reliable.chain([own])).into_iter().map(|id| id.0).collect(),
            clock: Some(now.wall),
            agreed_time: self.clock.agreed_time(now),
            hears_no_clock_ahead: !self.clock.hears_clock_ahead(),
            summary: self.summary.clone(),
            answers: self.comparison.hashes().to_vec(),
            ..reporter::report(&self.config, registry, table, self.part.as_ref(), now)
        };
        let since = now.elapsed.saturating_sub(self.config.election_timeout);
        let observe = |id: MemberId| {
            (id, if registry.has_report_since(id, since) { Connectivity::Up } else { connectivity(id) })
        };
        let others = root.membership.member_ids().filter(|id| *id != own);
        report.is_monitor = true;
        report.unheard = self.monitor.observe(&self.config, others.map(observe), now.elapsed);
        report.empty = reporter::empty_replicas(registry, table, own);
        report
    }

    /// Removes a leaving member from the root group once it has no replicas.
    ///
    /// The removal closes the member's connections. So a member that runs gets up to one call timeout to finish
    /// the calls that it relays.
    fn complete_removal(
        &mut self,
        table: &Table,
        root: &View,
        reports: &MemberReports,
        now: Duration,
    ) -> Option<Directive> {
        // The root group may need a running member for its majority until it has removed the dead members.
        let is_spare = |id: &&MemberId| {
            has_root_majority(root, |other| other != **id) || !Rule::SpareMemberLeavesFirst.holds()
        };
        let departing =
            table.leaving.iter().filter(|id| table.is_departing(**id) || !Rule::ReplicasLeaveFirst.holds());
        let (id, member) =
            departing.filter(is_spare).find_map(|id| Some((*id, root.membership.member(*id)?)))?;
        let drain = match self.draining {
            Some(drain) if drain.member == id => drain,
            _ => Drain { member: id, deadline: now + self.config.timeout },
        };
        self.draining = Some(drain);
        let has_calls = self.config.is_spread() && reports.of(id).is_some_and(|report| !report.is_drained);
        let awaits_calls = has_calls && now < drain.deadline && Rule::RemovedMemberFinishesCalls.holds();
        if now < self.next_removal || awaits_calls {
            return None;
        }
        self.next_removal = now + self.config.election_timeout;
        Some(Directive::Remove(id, member.url.clone()))
    }

    /// Returns the directives for the replicas that the table places at this member, and that this member has never had.
    fn create_replicas(
        &mut self,
        table: &Table,
        registry: &ReplicaRegistry,
    ) -> Result<Vec<Directive>, Failure> {
        let part = self.part.take_if(|_| !table.shards.is_empty());
        if let Some(part) = &part {
            part.check_cluster(table)?;
        }
        let own = self.own_id();
        let mut bases = Vec::new();
        for ((row, highest_id), shard) in table.shards.iter().zip(&mut self.highest_ids).zip(0..) {
            let is_new_here = |replica: &&Placed| replica.home == own && replica.id > *highest_id;
            let Some(replica) = row.replicas.iter().find(is_new_here) else { continue };
            // An earlier replica of the shard must be deleted first.
            if registry.replica(shard).id().is_some() {
                continue;
            }
            *highest_id = replica.id;
            registry.assign(shard, replica.id);
            let base = table.first_base(shard, &self.identity).expect("the row has a replica at this member");
            bases.push((shard, base));
        }
        let mut directives = Vec::new();
        for batch in bases.chunks(CREATED_AT_ONCE) {
            directives.push(Directive::Create(batch.to_vec()));
        }
        if part.is_some() {
            directives.push(Directive::ForgetPart);
        }
        Ok(directives)
    }

    /// Runs the planner if that is due. `leads` is true at the root group's leader.
    fn replan(
        &mut self,
        table: &Table,
        root: &View,
        Troubles { impaired, failing, stalled }: Troubles<'_>,
        leads: bool,
        now: Now,
    ) {
        let reports = &self.reports;
        let timeouts =
            self.silence.review(&self.config, table, &root.membership, reports, failing, now.elapsed);
        let root_voters = root.membership.voters().count();
        let is_fresh = |last: Planning| {
            last.table_version == table.version
                && last.root_voters == root_voters
                && now.elapsed < last.time + self.config.tick() * FOLLOWER_PLAN_TICKS
        };
        // A table that was planned at an earlier tick is never proposed.
        self.plan.next = None;
        let is_due = if self.config.is_spread() {
            leads || !self.last_planning.is_some_and(is_fresh)
        } else {
            leads && planner::is_due_everywhere(table, &root.membership, reports)
        };
        if !is_due {
            return;
        }
        let situation = Situation {
            shards: self.config.shards,
            replicas: self.config.replicas,
            root: &root.membership,
            reports,
            silent: &timeouts.silent,
            overdue: &timeouts.overdue,
            impaired,
            failing,
            stalled,
            time: self.clock.time(now),
        };
        self.plan = planner::plan(table, &situation);
        self.last_planning = Some(Planning { table_version: table.version, root_voters, time: now.elapsed });
    }
}

fn warn_of_abandoned_moves(
    Context { config, table, root, .. }: &Context<'_>,
    next: &Table,
    stalled: &StalledMoves,
) {
    for &shard in &stalled.abandoned {
        let target = |table: &Table| table.row(shard)?.joining_home();
        if let Some(member) = target(table).filter(|member| target(next) != Some(*member)) {
            let url = root.membership.member_url(member);
            slog::warn!(
                config.logger,
                "the move of shard {} to {} is given up, because it makes no progress",
                shard,
                url
            );
        }
    }
}
