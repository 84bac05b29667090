//! The faults of a random run, with those that only members with shards meet, and how the operator ends them.

use super::World;
use super::run::REPLACE_AFTER;
use super::threads::Thread;
use crate::shards::table::{Joining, Row};
use crate::sim::Broken;
use crate::sim::faults::{End, Fault, Strike};
use crate::sim::history::Step;
use crate::sim::world::SECOND;
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

#[derive(Clone, Copy, Debug)]
pub(super) enum ShardFault {
    Stop,
    LostDisk,
    Removal,
    /// No packet of one shard reaches or leaves the machine.
    CutShard,
    HungJournal,
    HungLogs,
    HungState,
    FailingState,
    /// The process is killed, and a replica loses its files.
    DamagedReplica,
    /// A replica is rebuilt without a reason.
    Rebuild,
    // These are for spread shards.
    CancelRemovals,
    SuspendMoves,
    /// The machine is cut off until its replicas are replaced.
    LongOutage,
    AddMember,
    /// A replica moves without a reason, so that many more faults meet a move.
    ReplicaMove,
}

/// The first `EVERYWHERE_COUNT` of these strike every layout.
pub(super) const SPREAD_FAULTS: &[(u64, Fault<ShardFault>)] = &[
    (4, Fault::Kill),
    (2, Fault::KillSoon),
    (2, Fault::PowerCut),
    (6, Fault::PowerCutSoon),
    (2, Fault::PowerCutTwice),
    (2, Fault::PowerCutOfAll),
    (2, Fault::FailedWrite),
    (2, Fault::FailedSync),
    (1, Fault::Crowded),
    (2, Fault::CutOff),
    (2, Fault::Deaf),
    (2, Fault::Mute),
    (2, Fault::CutLinks),
    (2, Fault::DegradedLink),
    (2, Fault::SlowDisk),
    (1, Fault::NoLink),
    (1, Fault::RefusedDial),
    (2, Fault::Pause),
    (1, Fault::HungApplier),
    (1, Fault::HungDisk),
    (3, Fault::ClockJump),
    (1, Fault::Transfer),
    (2, Fault::Own(ShardFault::Stop)),
    (2, Fault::Own(ShardFault::LostDisk)),
    (2, Fault::Own(ShardFault::Removal)),
    (4, Fault::Own(ShardFault::CutShard)),
    (2, Fault::Own(ShardFault::HungJournal)),
    (2, Fault::Own(ShardFault::HungLogs)),
    (2, Fault::Own(ShardFault::HungState)),
    (2, Fault::Own(ShardFault::FailingState)),
    (2, Fault::Own(ShardFault::DamagedReplica)),
    (2, Fault::Own(ShardFault::Rebuild)),
    // The others strike only spread shards.
    (10, Fault::CutLinks),
    (6, Fault::Own(ShardFault::Removal)),
    (2, Fault::Own(ShardFault::CancelRemovals)),
    (2, Fault::Own(ShardFault::SuspendMoves)),
    (4, Fault::Own(ShardFault::LongOutage)),
    (2, Fault::Own(ShardFault::AddMember)),
    (20, Fault::Own(ShardFault::ReplicaMove)),
];

const EVERYWHERE_COUNT: usize = 32;
pub(super) const EVERYWHERE_FAULTS: &[(u64, Fault<ShardFault>)] = SPREAD_FAULTS.split_at(EVERYWHERE_COUNT).0;

impl World<'_> {
    /// The operator also tries a recovery at each fault, and often switches a spare machine on instead of the fault.
    pub(super) fn admit_fault(&mut self, Strike { at, .. }: Strike) -> bool {
        if self.is_spread() {
            let asked = self.random_machine();
            self.recover_without_reason(asked);
        }
        let is_off = self.machines[at].is_off;
        if is_off && self.random(2) == 0 {
            self.switch_on(at);
        }
        !is_off
    }

    pub(super) fn inject_own(&mut self, fault: ShardFault, Strike { at, until, count }: Strike) {
        let shard = self.random(self.cluster.shard_count.into()) as u16;
        let may_shrink = self.may_shrink();
        let machine = &mut self.machines[at];
        match fault {
            ShardFault::Stop => self.stop(at),
            ShardFault::LostDisk if may_shrink => self.end(at, End::LostDisk),
            ShardFault::Removal if may_shrink => {
                if let Some(member) = machine.id {
                    let caller = self.random_machine();
                    self.remove(caller, member);
                }
            }
            ShardFault::DamagedReplica if may_shrink => {
                self.cluster.has_rebuild = true;
                self.damage_replica(at, shard);
            }
            ShardFault::Rebuild if may_shrink => {
                self.cluster.has_rebuild = true;
                let caller = self.random_machine();
                drop(self.rebuild(caller, shard, at));
            }
            ShardFault::LostDisk | ShardFault::Removal | ShardFault::DamagedReplica | ShardFault::Rebuild => {
            }
            ShardFault::CutShard => _ = self.network.shard_cuts.insert((at, shard), until + 2 * SECOND),
            ShardFault::HungJournal => _ = machine.app.hangs_until.insert(Thread::Journal, until),
            ShardFault::HungLogs => _ = machine.app.hangs_until.insert(Thread::Logs, until),
            ShardFault::HungState => _ = machine.app.hangs_until.insert(Thread::State(shard), until),
            ShardFault::FailingState => {
                let step = [Step::Apply, Step::Save, Step::Sync, Step::Restore][count as usize % 4];
                machine.app.fails = Some((shard, step));
            }
            ShardFault::CancelRemovals => {
                for member in self.cluster.root.table().leaving.clone() {
                    self.cancel_removal(at, member.0);
                }
            }
            ShardFault::SuspendMoves => self.suspend_moves(at, until - self.now),
            ShardFault::LongOutage => machine.cut_off(until + REPLACE_AFTER),
            ShardFault::AddMember => {
                if let Some(spare) = self.machines.iter().position(|machine| machine.is_off) {
                    self.switch_on(spare);
                }
            }
            ShardFault::ReplicaMove => {
                if let Some(home) = self.target_of_move(shard, at) {
                    self.propose_table(|table| {
                        begin_move(&mut table.shards[usize::from(shard)], count as usize, home)
                    });
                }
            }
        }
    }

    /// The id of this machine's member, if a replica of the shard can move there now.
    fn target_of_move(&self, shard: u16, to: usize) -> Option<u64> {
        let table = self.cluster.root.table();
        let is_free =
            |home: &u64| table.row(shard).is_some_and(|row| !row.is_moving() && !row.is_at(MemberId(*home)));
        self.machines[to].id.filter(|id| table.members.contains(&MemberId(*id)) && is_free(id))
    }

    /// Returns when the table has begun to move the replica with this rank.
    pub(super) fn move_replica(&mut self, shard: u16, rank: usize, to: usize) -> Result<(), Broken> {
        let home = self
            .target_of_move(shard, to)
            .ok_or_else(|| format!("no move can begin: {}", self.describe()))?;
        self.change_row(shard, |row| begin_move(row, rank, home))
    }

    /// True if the root group and every shard have at least three voters with their disks, and no other change is under way.
    fn may_shrink(&self) -> bool {
        let table = self.cluster.root.table();
        let root = self.cluster.root.membership();
        let has_disk = |member: &MemberId| self.machines.iter().any(|machine| machine.id == Some(member.0));
        let is_placed = |(shard, row): (u16, &Row)| {
            let has_row = |membership: &Membership| {
                membership.members.len() == row.replicas.len()
                    && row.replicas.iter().all(|it| membership.is_voter(it.id.0) && has_disk(&it.home))
            };
            let mut replicas = self.members().map(|(_, member)| member.registry.replica(shard));
            row.replicas.len() >= 3
                && row.retired.is_empty()
                && replicas.any(|replica| replica.view().is_some_and(|view| has_row(&view.membership)))
        };
        let is_removing =
            self.cluster.removals.iter().any(|removal| root.members.contains_key(&removal.member));
        // A learner counts too, because its promotion may already be in the log.
        let all_have_disks = root.member_ids().all(|member| has_disk(&member));
        table.members.len() >= 3
            && root.voting_members().eq(table.members.iter().copied())
            && all_have_disks
            && !is_removing
            && !self.cluster.has_rebuild
            && (0..).zip(&table.shards).all(is_placed)
    }

    /// Ends all faults. All members must then be healthy again.
    pub(super) fn repair(&mut self) -> Result<(), Broken> {
        self.end_faults(&[]);
        self.rebuild_damaged()?;
        self.run_until_healthy()?;
        self.await_idle_recoveries()?;
        self.check_removals()
    }

    /// Also restarts the members at which a shard has failed, and the members that are switched off and not `dead`.
    pub(super) fn end_faults(&mut self, dead: &[usize]) {
        self.network.lost_one_in = u64::MAX;
        self.network.slow_link = None;
        self.network.cuts.clear();
        self.network.degraded.clear();
        self.network.shard_cuts.clear();
        self.network.report_delays.clear();
        for at in 0..self.machines.len() {
            let machine = &mut self.machines[at];
            machine.disarm();
            machine.heal();
            machine.dir.capacity.set(None);
            machine.app.hangs_until.clear();
            let is_member = self.cluster.root.membership().id_at(&machine.config.url).is_some();
            if machine.app.fails.take().is_some() && !machine.is_off {
                self.end(at, End::Kill);
            } else if machine.is_off && is_member && !dead.contains(&at) {
                self.switch_on(at);
            }
        }
    }
}

fn begin_move(row: &mut Row, rank: usize, home: u64) {
    let replaces = Some(row.replicas[rank % row.replicas.len()].id);
    row.joining = Some(Joining { id: row.add(MemberId(home)), replaces, is_evacuation: false });
}
