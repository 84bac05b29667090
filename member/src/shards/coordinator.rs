//! Connects the root group with the shards of this member: it reports, proposes tables, creates replicas, and completes removals.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::StateRole;

use super::context::Context;
use super::edits::{Edit, Edits};
use super::files::Holdings;
use super::health::ClusterHealth;
use super::member_reports::MemberReports;
use super::part::Part;
use super::planner::{self, Plan, Situation};
use super::registry::ReplicaRegistry;
use super::removals::has_root_majority;
use super::reporter::{self, ReportTimer};
use super::silence::Silence;
use super::table::Table;
use super::witness::{Connectivity, Witness};
use crate::group::time::Now;
use crate::group::view::View;
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::wire::hello::Identity;
use crate::wire::report::MemberReport;
use crate::{Config, Failure};

/// So many replicas are created with one write of the journal's manifest. They start while the next ones are created.
const CREATED_AT_ONCE: usize = 64;

/// A follower of the root group plans only for its health, after so many ticks or a change.
const FOLLOWER_PLAN_TICKS: u32 = 5;

pub(crate) enum Directive {
    /// A write of the next table to the root group. It is repeated if it has no effect.
    Propose(Vec<u8>),
    /// Removes the member with this id and URL from the root group. That is repeated too.
    Remove(u64, String),
    Create(Vec<(u16, MemberBase)>),
    /// The replicas of the restored part have been created.
    ForgetPart,
    /// Sends this request to all other members.
    Report(Bytes),
}

pub(crate) struct Coordinator {
    config: Config,
    /// That of this member in the root group.
    identity: Identity,
    /// For each shard, the highest id of a replica that this member has had.
    created: Vec<u64>,
    part: Option<Part>,
    report_timer: ReportTimer,
    silence: Silence,
    witness: Witness,
    edits: Edits,
    /// The last plan, the version of its table with the number of voters, and its time.
    plan: Plan,
    planned: Option<((u64, usize), Duration)>,
    /// The version of the last proposed table, and when it may be proposed again.
    proposed: (u64, Duration),
    /// The next member to remove, and until when its calls are waited for.
    draining: Option<(u64, Duration)>,
    next_removal: Duration,
}

impl Coordinator {
    pub(crate) fn new(
        config: &Config,
        identity: Identity,
        registry: &ReplicaRegistry,
        holdings: Holdings,
    ) -> Self {
        let mut created = vec![0; config.shards.into()];
        for (shard, id) in holdings.deleted.iter().filter(|_| Rule::DeletedReplicaStaysDeleted.holds()) {
            created[usize::from(*shard)] = *id;
        }
        for (shard, id) in holdings.replicas {
            created[usize::from(shard)] = id;
            registry.assign(shard, id);
        }
        Self {
            config: config.clone(),
            identity,
            created,
            part: holdings.part,
            report_timer: ReportTimer::default(),
            silence: Silence::default(),
            witness: Witness::default(),
            edits: Edits::default(),
            plan: Plan::default(),
            planned: None,
            proposed: (0, Duration::ZERO),
            draining: None,
            next_removal: Duration::ZERO,
        }
    }

    pub(crate) fn edit(&mut self, edit: Edit, now: Duration) {
        self.edits.add(edit, &self.config, now);
    }

    pub(crate) fn note_removed(&mut self) {
        self.edits.answer_own(self.identity.id);
    }

    /// `root` must be at least as recent as `table`, or a member that the table has would seem to be gone.
    pub(crate) fn tick(
        &mut self,
        table: &Table,
        root: &View,
        registry: &ReplicaRegistry,
        connectivity: impl Fn(u64) -> Connectivity,
        now: Now,
    ) -> Result<(ClusterHealth, Vec<Directive>), Failure> {
        let mut directives = self.create(table, registry)?;
        // Without spread shards, reports only say that replicas are removed.
        if self.config.is_spread() || table.shards.iter().any(|row| !row.retired.is_empty()) {
            let report = Arc::new(self.report(table, root, registry, connectivity, now.elapsed));
            let is_due = self.report_timer.is_due(&report, self.config.tick(), now.elapsed);
            directives.extend(is_due.then(|| Directive::Report(report.to_request())));
            registry.note_report(self.identity.id, report, now.elapsed);
        }
        let reports = &Arc::new(registry.current_reports(&self.config, &root.membership, now.elapsed));

        let leads = root.role == StateRole::Leader
            && root.leader != raft::INVALID_ID
            && root.membership.is_bootstrapped();
        self.replan(table, root, reports, leads, now);
        let context =
            Context { config: &self.config, own: self.identity.id, table, root, registry, reports, now };
        let requests = self.edits.tick(&context);
        for member in requests.removals {
            directives.push(Directive::Remove(member, root.membership.url_of(member).to_owned()));
        }
        let next = requests.table.or_else(|| self.plan.next.take().filter(|_| leads));
        let retry = now.elapsed + self.config.election_timeout;
        if let Some(next) =
            next.filter(|next| next.version != self.proposed.0 || now.elapsed >= self.proposed.1)
        {
            self.proposed = (next.version, retry);
            directives.push(Directive::Propose(next.into_write(table)));
        }

        let cluster_health = ClusterHealth::new(&context, &self.plan);
        if leads {
            directives.extend(self.complete_removal(table, root, reports, now.elapsed));
        }
        Ok((cluster_health, directives))
    }

    fn report(
        &mut self,
        table: &Table,
        root: &View,
        registry: &ReplicaRegistry,
        connectivity: impl Fn(u64) -> Connectivity,
        now: Duration,
    ) -> MemberReport {
        let mut report = reporter::report(&self.config, registry, table, self.part.as_ref(), now);
        if self.config.is_spread() {
            let own = self.identity.id;
            let since = now.saturating_sub(self.config.election_timeout);
            let observe = |id: u64| {
                (id, if registry.has_report_since(id, since) { Connectivity::Up } else { connectivity(id) })
            };
            let others = root.membership.members.keys().copied().filter(|id| *id != own);
            report.is_witness = true;
            report.unheard = self.witness.observe(&self.config, others.map(observe), now);
            report.empty = reporter::empty_replicas(registry, table, own);
        }
        report
    }

    /// The root group's removal closes the member's connections, so one that runs gets the time of a call to finish those that it relays.
    fn complete_removal(
        &mut self,
        table: &Table,
        root: &View,
        reports: &MemberReports,
        now: Duration,
    ) -> Option<Directive> {
        // The root group may need a member that runs until it has removed dead ones.
        let is_spare = |id: &&u64| {
            has_root_majority(root, |other| other != **id) || !Rule::SpareMemberLeavesFirst.holds()
        };
        let departing =
            table.leaving.iter().filter(|id| table.is_departing(**id) || !Rule::ReplicasLeaveFirst.holds());
        let (&id, member) =
            departing.filter(is_spare).find_map(|id| root.membership.members.get_key_value(id))?;
        self.draining.take_if(|(member, _)| *member != id);
        let (_, deadline) = *self.draining.get_or_insert((id, now + self.config.timeout));
        let has_calls =
            self.config.is_spread() && reports.heard.get(&id).is_some_and(|report| !report.is_drained);
        if now < self.next_removal || has_calls && now < deadline && Rule::RemovedMemberFinishesCalls.holds()
        {
            return None;
        }
        self.next_removal = now + self.config.election_timeout;
        Some(Directive::Remove(id, member.url.clone()))
    }

    fn create(&mut self, table: &Table, registry: &ReplicaRegistry) -> Result<Vec<Directive>, Failure> {
        let part = self.part.take_if(|_| !table.shards.is_empty());
        part.as_ref().map_or(Ok(()), |part| part.check_cluster(table))?;
        let mut bases = Vec::new();
        for ((row, created), shard) in table.shards.iter().zip(&mut self.created).zip(0..) {
            let own = row.replicas.iter().find(|it| it.home == self.identity.id && it.id > *created);
            // An earlier replica must be deleted first.
            if let Some(own) = own.filter(|_| registry.replica(shard).id().is_none()) {
                *created = own.id;
                registry.assign(shard, own.id);
                bases.extend(table.first_base(shard, &self.identity).map(|base| (shard, base)));
            }
        }
        let batches = bases.chunks(CREATED_AT_ONCE).map(|some| Directive::Create(some.to_vec()));
        Ok(batches.chain(part.map(|_| Directive::ForgetPart)).collect())
    }

    fn replan(&mut self, table: &Table, root: &View, reports: &MemberReports, leads: bool, now: Now) {
        let Config { shards, replicas, .. } = self.config;
        let overdue = self.silence.review(&self.config, table, &root.membership, reports, now.elapsed);
        let inputs = (table.version, root.membership.voters().count());
        let is_fresh = |(former, time)| {
            former == inputs && now.elapsed < time + self.config.tick() * FOLLOWER_PLAN_TICKS
        };
        self.plan.next = None;
        let is_due = match self.config.is_spread() {
            true => leads || !self.planned.is_some_and(is_fresh),
            false => leads && planner::is_due_everywhere(table, &root.membership),
        };
        if is_due {
            let (root, silent, stalled, time) =
                (&*root.membership, &*overdue.silent, &*overdue.moves, now.wall);
            let situation = Situation {
                shards,
                replicas,
                root,
                reports,
                silent,
                overdue: &overdue.members,
                stalled,
                time,
            };
            (self.plan, self.planned) = (planner::plan(table, &situation), Some((inputs, now.elapsed)));
        }
    }
}
