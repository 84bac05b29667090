//! Moves the replicas of spread shards. The [table](crate::shards::table) explains the steps of one replica move.
//!
//! Each plan first advances the moves that are under way (`advance_move`), and then begins new ones, in this order:
//!
//! 1. `repair` replaces the replicas of leaving, removed and absent members, adds missing replicas, and thins out crowded zones.
//! 2. [`evacuate`](super::evacuation) moves replicas away from disks that are filling.
//! 3. `balance` moves replicas from hosts above their quota to hosts below it, unless a shard with a leader waits for its repair.
//! 4. When no move is left, the preferred [leaders] are chosen.

use std::collections::BTreeMap;

use super::hosts::{Host, Hosts, tie_breaker};
use super::{Plan, Situation, first, leaders, suggests_partition};
use crate::group::status::obstacle::MoveObstacle;
use crate::rules::Rule;
use crate::shards::control::sources::Sources;
use crate::shards::storage::disk_space::ROOM_FACTOR;
use crate::shards::table::{Joining, Placed, Row, Table};
use crate::wire::ids::MemberId;
use crate::wire::report::{LeaderReport, MemberReport};

/// The most new replicas that one member receives at a time.
pub(super) const INCOMING_MAX: usize = 2;

/// The most new replicas that the leaders at one member send at a time. A full disk has room for only one snapshot.
pub(super) const OUTGOING_MAX: usize = 4;

/// A repair that a shard needs.
#[derive(Clone, Copy)]
struct Repair {
    shard: u16,
    /// `None` if the shard only gets one more replica.
    replaces: Option<Placed>,
    /// True if the return of a silent member could not make the repair needless. It then goes on during a
    /// suspension or a partition.
    is_certain: bool,
}

/// Which of a host's free space a move may take. An impaired host has no spare room.
#[derive(Clone, Copy)]
pub(super) enum Room {
    /// A repair may leave a disk filling.
    All,
    Spare,
}

/// A replica that could move to even out the hosts.
#[derive(Clone, Copy)]
struct Candidate {
    shard: u16,
    replica: Placed,
    /// The index of the host that has the replica now.
    from: usize,
}

/// The replica moves to one member.
#[derive(Clone, Copy, Default)]
struct IncomingMoves {
    count: usize,
    /// The disk space that the new replicas will need.
    bytes: u64,
}

pub(super) struct Planner<'a> {
    pub(super) situation: &'a Situation<'a>,
    pub(super) hosts: Hosts,
    incoming: BTreeMap<MemberId, IncomingMoves>,
    /// For each member, the number of replica moves in the shards that it leads.
    outgoing: BTreeMap<MemberId, usize>,
    /// What has kept a move from beginning.
    obstacle: Option<MoveObstacle>,
}

pub(super) fn place(table: &mut Table, situation: &Situation<'_>) -> Plan {
    let reports = situation.reports;
    update_zones(table, situation);
    if table.shards.is_empty() {
        return Plan { unplaced: first::place(table, situation).err(), ..Plan::default() };
    }
    let pause = review_members(table, situation);
    for shard in 0..situation.shards {
        advance_move(table, shard, situation);
        retire_lost(table, shard, situation);
    }

    let mut planner = Planner::new(table, situation);
    let waiting = planner.repair(table, pause);
    planner.evacuate(&mut table.shards);
    // A shard that has lost its majority may wait for good, and must not hold up the others.
    let is_repairing = waiting.iter().any(|shard| reports.has_leader(*shard));
    let uneven = if is_repairing { 0 } else { planner.balance(&mut table.shards, pause) };
    let moves_left = planner.count_moves(&table.shards, &waiting) + uneven;
    if moves_left == 0 && pause.is_none() {
        leaders::choose(table, &Vec::from_iter(planner.hosts.all.iter().map(|host| host.id)));
    }

    let awaits_survivor = |(row, shard): (&Row, u16)| row.is_recovering && !reports.has_leader(shard);
    // The replicas of a silent member wait for their repair, although no move is due yet.
    let is_missed = |id: &MemberId| !reports.hears(*id) && table.count_at(*id) > 0;
    let obstacle = if table.shards.iter().zip(0..).any(awaits_survivor) {
        Some(MoveObstacle::Recovering)
    } else {
        let pause = pause.filter(|_| table.members.iter().any(is_missed));
        planner.obstacle.or(pause).or_else(|| stall_obstacle(table, situation))
    };
    Plan { moves_left, obstacle, ..Plan::default() }
}

/// A move may be stalled because its shard needs a silent member for its majority.
fn stall_obstacle(table: &Table, Situation { reports, stalled, .. }: &Situation<'_>) -> Option<MoveObstacle> {
    let row = table.row(*stalled.shards.first()?)?;
    let needs_silent =
        row.joining.is_none() && row.replicas.iter().any(|replica| !reports.hears(replica.home));
    Some(if needs_silent { MoveObstacle::Silent } else { MoveObstacle::Stalled })
}

/// Takes the zones of the heard members from their reports. A silent member keeps its last zone.
fn update_zones(table: &mut Table, Situation { reports, root, .. }: &Situation<'_>) {
    table.zones.retain(|id, _| root.has_member(*id) && !reports.hears(*id));
    for (id, report) in reports.iter() {
        if let Some(zone) = &report.zone {
            table.zones.insert(id, zone.clone());
        }
    }
}

/// Updates the absent members. Returns why replica moves should pause, if they should.
fn review_members(
    table: &mut Table,
    Situation { reports, overdue, failing, time, .. }: &Situation<'_>,
) -> Option<MoveObstacle> {
    let works = |id: &MemberId| reports.hears(*id) && !failing.contains(id);
    table.absent.retain(|id| table.members.contains(id) && !works(id));
    // An absent member no longer counts once all its replicas are replaced.
    let counts = |id: &&MemberId| !works(id) && (!table.absent.contains(id) || table.count_at(**id) > 0);
    let useless = Vec::from_iter(table.members.iter().filter(counts).copied());
    let unheard = Vec::from_iter(useless.iter().copied().filter(|id| !reports.hears(*id)));
    if *time < table.suspended_until {
        return Some(MoveObstacle::Suspended);
    }
    if suggests_partition(unheard.len(), table.members.len()) && Rule::PartitionMovesNothing.holds() {
        return Some(MoveObstacle::ManySilent);
    }
    // Many members that fail at once probably have a common cause too, such as their storage network.
    let replaceable =
        if suggests_partition(useless.len(), table.members.len()) { &unheard } else { &useless };
    table.absent.extend(replaceable.iter().filter(|id| overdue.contains(id)));
    table.absent.sort_unstable();
    table.absent.dedup();
    unheard.iter().any(|id| !table.absent.contains(id)).then_some(MoveObstacle::Silent)
}

/// The second step of a replica move: retires the old replica when the new one votes. If the move is stuck, or would leave only
/// replicas that differ, retires the new one instead.
fn advance_move(table: &mut Table, shard: u16, Situation { reports, silent, stalled, .. }: &Situation<'_>) {
    let row = &mut table.shards[usize::from(shard)];
    let Some(Joining { id, replaces, .. }) = row.joining else { return };
    let Some(leader) = reports.leader_report(shard) else { return };
    let last = row.replicas.len() - 1;
    let home = row.replicas[last].home;
    // A disk that hangs may return at once. If it does not, the move makes no progress, and is abandoned for that.
    let has_lasting_trouble = |report: &MemberReport| {
        report.is_troubled && (!report.is_disk_hung || !Rule::BriefStallKeepsMove.holds())
    };
    let is_stuck = silent.contains(&home)
        || stalled.abandoned.contains(&shard)
        || reports.failure_of(shard, row.replicas[last]).is_some()
        || reports.of(home).is_some_and(has_lasting_trouble);
    let has_arrived = leader.is_settled && leader.has_voter(id) && leader.is_ready(id);
    let sources = Sources { shard, row, reports };
    let takes_last_source = |old: &Placed| Some(old.id) == replaces && sources.must_keep(old.home);
    if has_arrived && row.replicas.iter().any(takes_last_source) && Rule::MoveKeepsLastSource.holds() {
        row.retire(|replica| replica.id == id);
    } else if has_arrived {
        // The new replica takes the old one's rank for the leadership.
        if let Some(rank) = row.replicas.iter().position(|replica| Some(replica.id) == replaces) {
            row.replicas.swap(rank, last);
        }
        row.joining = None;
        row.retire(|replica| Some(replica.id) == replaces);
    } else if (is_stuck || !table.members.contains(&home)) && Rule::StuckMoveIsCancelled.holds() {
        row.retire(|replica| replica.id == id);
    }
}

/// Retires the replicas of the members that are gone, without waiting for their successors.
fn retire_lost(table: &mut Table, shard: u16, Situation { root, reports, .. }: &Situation<'_>) {
    let row = &mut table.shards[usize::from(shard)];
    let is_lost = |replica: &Placed| !root.has_member(replica.home);
    let has_majority = reports.leader_report(shard).is_some_and(LeaderReport::has_majority);
    if has_majority && !row.replicas.iter().all(is_lost) && Rule::LostVoterLeavesFirst.holds() {
        row.retire(is_lost);
    }
}

/// The disk space that a new replica of this shard needs.
fn needed_bytes(shard: u16, situation: &Situation<'_>) -> u64 {
    situation.reports.leader_report(shard).map_or(0, |leader| leader.bytes.saturating_mul(ROOM_FACTOR))
}

/// True if no shard that a member lacks fits into its spare room.
fn has_no_spare_room(table: &Table, member: MemberId, situation: &Situation<'_>) -> bool {
    let Some(spare_room) = situation.reports.of(member).and_then(|report| report.spare_room) else {
        return false;
    };
    let mut lacked = table.shards.iter().zip(0..).filter(|(row, _)| !row.is_at(member));
    lacked.all(|(_, shard)| spare_room <= needed_bytes(shard, situation))
}

impl<'a> Planner<'a> {
    /// Counts the replica moves that are under way.
    fn new(table: &Table, situation: &'a Situation<'a>) -> Self {
        let is_tight = |member| has_no_spare_room(table, member, situation);
        let hosts = Hosts::new(table, situation.shards, situation.replicas, is_tight);
        let mut planner =
            Self { situation, hosts, incoming: BTreeMap::new(), outgoing: BTreeMap::new(), obstacle: None };
        for (row, shard) in table.shards.iter().zip(0..).filter(|(row, _)| row.joining.is_some()) {
            planner.count_move(shard, row.replicas[row.replicas.len() - 1].home);
            if situation.reports.leader_report(shard).is_some_and(|leader| leader.has_failed_snapshot) {
                planner.obstacle = Some(MoveObstacle::NoSnapshot);
            }
        }
        planner
    }

    /// Begins the repairs, and returns the shards whose repair must wait. The shards with the fewest live replicas come first.
    fn repair(&mut self, table: &mut Table, pause: Option<MoveObstacle>) -> Vec<u16> {
        let rows = table.shards.iter().zip(0..);
        let mut repairs =
            Vec::from_iter(rows.filter_map(|(row, shard)| self.needed_repair(shard, row, &table.absent)));
        let live = |row: &Row| row.replicas.iter().filter(|it| self.situation.reports.hears(it.home)).count();
        repairs.sort_by_cached_key(|repair| live(&table.shards[usize::from(repair.shard)]));
        let mut waiting = Vec::new();
        for repair in repairs {
            if !self.begin_repair(table, repair, pause) {
                waiting.push(repair.shard);
            }
        }
        waiting
    }

    /// The moves that are under way, and the repairs that are left. A shard may lack several replicas, as after a restore.
    fn count_moves(&self, rows: &[Row], waiting: &[u16]) -> usize {
        let lacked = |row: &Row| self.hosts.replicas.saturating_sub(row.staying().count());
        let known: usize = rows.iter().map(|row| usize::from(row.is_moving()) + lacked(row)).sum();
        known + waiting.iter().filter(|shard| lacked(&rows[usize::from(**shard)]) == 0).count()
    }

    /// The most urgent repair of a shard, if it needs any.
    fn needed_repair(&self, shard: u16, row: &Row, absent: &[MemberId]) -> Option<Repair> {
        // A replica at a member that is leaving or removed must go.
        let mut homeless = row.staying().filter(|replica| self.hosts.find(replica.home).is_none());
        if let Some(&replica) = homeless.clone().find(|replica| !absent.contains(&replica.home)) {
            return Some(Repair { shard, replaces: Some(replica), is_certain: true });
        }
        // The shard has too few replicas at hosts. An absent member keeps its replica if no other member can take one.
        let hosted = row.staying().count() - homeless.clone().count();
        if hosted < self.hosts.replicas {
            let is_complete = row.staying().count() >= self.situation.replicas.into();
            let replaces = if is_complete { homeless.next().copied() } else { None };
            return Some(Repair { shard, replaces, is_certain: replaces.is_none() });
        }
        // A zone has too many replicas. The host that is furthest above its quota gives its replica up.
        let host_of = |replica: &Placed| self.hosts.find(replica.home).map(|at| &self.hosts.all[at]);
        let is_crowded = |it: &&Placed| {
            host_of(it).is_some_and(|host| self.hosts.in_zone(host.zone, row.staying()) > self.hosts.zone_max)
        };
        let crowded = row.staying().filter(is_crowded).min_by_key(|it| host_of(it).map(Host::deficit))?;
        Some(Repair { shard, replaces: Some(*crowded), is_certain: false })
    }

    /// Returns false if the repair must wait.
    fn begin_repair(&mut self, table: &mut Table, repair: Repair, pause: Option<MoveObstacle>) -> bool {
        let Repair { shard, replaces, is_certain } = repair;
        let row = &mut table.shards[usize::from(shard)];
        // A member that has only just fallen silent does not hold up the replacement of an absent member's replica.
        let is_at_host = replaces.is_some_and(|replica| self.hosts.find(replica.home).is_some());
        let applies = |pause: &MoveObstacle| !is_certain && (*pause != MoveObstacle::Silent || is_at_host);
        if let Some(obstacle) = pause.filter(applies) {
            self.obstacle = Some(obstacle);
            return false;
        }
        if !self.situation.reports.has_leader(shard) {
            self.obstacle = Some(MoveObstacle::NoLeader);
            return false;
        }
        if !self.may_begin_move(row, shard) {
            return false;
        }
        // The replica is retired without a successor if the shard has enough others, or if it must go and no host fits.
        let others =
            row.replicas.iter().filter(|it| Some(**it) != replaces && table.members.contains(&it.home));
        let has_enough = others.count() >= table.members.len().min(self.situation.replicas.into());
        let must_go = is_certain && replaces.is_some() && row.replicas.len() > 1;
        if has_enough || must_go && !self.has_fitting_host(row, replaces) {
            row.retire(|replica| Some(*replica) == replaces);
            return true;
        }
        self.begin_best_move(row, shard, replaces)
    }

    /// A shard has one move at a time. But it cannot remove a retired replica that it needs for its majority, so the move that
    /// gives it another majority must not wait for that removal.
    pub(super) fn may_begin_move(&self, row: &Row, shard: u16) -> bool {
        let Some(leader) = self.situation.reports.leader_report(shard) else { return false };
        let ready = row.replicas.iter().filter(|replica| leader.is_ready(replica.id)).count();
        let is_removal_blocked = row.retired.iter().any(|replica| leader.is_ready(replica.id))
            && 2 * ready <= row.replicas.len()
            && Rule::BlockedRemovalAllowsRepair.holds();
        row.joining.is_none() && !row.is_recovering && (row.retired.is_empty() || is_removal_blocked)
    }

    /// True if a host fits the replica. For the replica of a silent member, silent hosts do not count: the removal of one dead
    /// member must not wait for another dead member.
    fn has_fitting_host(&self, row: &Row, replaces: Option<Placed>) -> bool {
        let silent = self.situation.silent;
        let is_dead = replaces.is_some_and(|replica| silent.contains(&replica.home));
        let mut hosts =
            self.hosts.all.iter().enumerate().filter(|(_, host)| !(is_dead && silent.contains(&host.id)));
        hosts.any(|(at, _)| self.hosts.fits(at, row, replaces.map(|it| it.id)))
    }

    /// Begins a move to the host that is furthest below its quota. Returns false if the move must wait.
    ///
    /// While any host that could take the replica is below its quota, the move waits for such a host. So no replica moves twice.
    fn begin_best_move(&mut self, row: &mut Row, shard: u16, replaces: Option<Placed>) -> bool {
        let fits = |at: &usize| self.hosts.fits(*at, row, replaces.map(|it| it.id));
        let fitting = Vec::from_iter((0..self.hosts.all.len()).filter(fits));
        let mut able =
            Vec::from_iter(fitting.iter().copied().filter(|at| self.can_take(*at, shard, Room::All)));
        // A disk that fills up is better than another move that stalls.
        let suitability = |at: &usize| (!self.is_avoided(*at), self.can_take(*at, shard, Room::Spare));
        let best_suitability = able.iter().map(suitability).max();
        able.retain(|at| Some(suitability(at)) == best_suitability);
        let deficit = |at: &usize| self.hosts.all[*at].deficit();
        let Some(largest_deficit) = able.iter().map(deficit).max() else {
            let is_any_heard = fitting.iter().any(|at| self.situation.reports.hears(self.hosts.all[*at].id));
            self.obstacle = Some(if is_any_heard { MoveObstacle::NoRoom } else { MoveObstacle::Silent });
            return false;
        };
        let deficit_min = largest_deficit.min(1);
        let free =
            able.into_iter().filter(|at| deficit(at) >= deficit_min && self.is_below_move_limits(*at, shard));
        let Some(best) = free.max_by_key(|at| (deficit(at), tie_breaker(shard, self.hosts.all[*at].id)))
        else {
            return false;
        };
        self.begin_move(row, shard, replaces, best);
        true
    }

    /// Moves replicas from hosts above their quota to hosts below it. Returns how many more moves are needed
    /// after those that have begun.
    fn balance(&mut self, rows: &mut [Row], pause: Option<MoveObstacle>) -> usize {
        let mut moves_left = 0;
        for to in 0..self.hosts.all.len() {
            moves_left += self.fill_host(to, rows, pause);
        }
        if moves_left == 0 && pause.is_none() && !rows.iter().any(Row::is_moving) {
            self.begin_detour(rows);
        }
        moves_left
    }

    /// Begins moves to one host until it reaches its quota. Returns how many more moves must wait.
    fn fill_host(&mut self, to: usize, rows: &mut [Row], pause: Option<MoveObstacle>) -> usize {
        while self.hosts.all[to].deficit() > 0 {
            let mut candidates = Vec::from_iter(self.candidates_for(to, rows, |from| from.deficit() < 0));
            if candidates.is_empty() {
                return 0;
            }
            candidates.retain(|candidate| self.can_take(to, candidate.shard, Room::Spare));
            let can_begin = |candidate: &&Candidate| {
                pause.is_none()
                    && self.may_rebalance(rows, candidate.shard)
                    && self.is_below_move_limits(to, candidate.shard)
            };
            let target = &self.hosts.all[to];
            let rank = |candidate: &&Candidate| {
                let source = &self.hosts.all[candidate.from];
                (source.zone == target.zone, -source.deficit(), tie_breaker(candidate.shard, target.id))
            };
            let Some(&Candidate { shard, replica, .. }) =
                candidates.iter().filter(can_begin).max_by_key(rank)
            else {
                let refusal =
                    if self.is_impaired(to) { MoveObstacle::Impaired } else { MoveObstacle::NoRoom };
                let refusal = candidates.is_empty().then_some(refusal);
                self.obstacle = pause.or(self.obstacle).or(refusal);
                return target.deficit() as usize;
            };
            self.begin_move(&mut rows[usize::from(shard)], shard, Some(replica), to);
        }
        0
    }

    /// True if a move that nothing forces may begin in this shard.
    fn may_rebalance(&self, rows: &[Row], shard: u16) -> bool {
        let reports = self.situation.reports;
        let row = &rows[usize::from(shard)];
        !row.is_moving() && reports.has_leader(shard) && !Sources { shard, row, reports }.awaits_comparison()
    }

    /// The zones may forbid every move from a host above its quota to a host below it. One move via a third
    /// host then brings them closer.
    fn begin_detour(&mut self, rows: &mut [Row]) {
        for to in 0..self.hosts.all.len() {
            if let Some(Candidate { shard, replica, .. }) = self.detour_to(to, rows) {
                self.begin_move(&mut rows[usize::from(shard)], shard, Some(replica), to);
                return;
            }
        }
    }

    /// Finds a replica for this host at a host that has at least two more. One of the two hosts must get closer to its quota.
    fn detour_to(&self, to: usize, rows: &[Row]) -> Option<Candidate> {
        let target = &self.hosts.all[to];
        let gives =
            |from: &Host| from.load >= target.load + 2 && (from.deficit() < 0 || target.deficit() > 0);
        // This saves a pass over all rows.
        if !self.hosts.all.iter().any(gives) {
            return None;
        }
        let can_begin = |shard| self.may_rebalance(rows, shard) && self.can_take(to, shard, Room::Spare);
        self.candidates_for(to, rows, gives).find(|candidate| can_begin(candidate.shard))
    }

    /// The replicas that fit the host `to`, of those at hosts for which `gives` returns true.
    fn candidates_for<'b>(
        &'b self,
        to: usize,
        rows: &'b [Row],
        gives: impl Fn(&Host) -> bool + 'b,
    ) -> impl Iterator<Item = Candidate> + 'b {
        let hosts = &self.hosts;
        let replicas =
            rows.iter().zip(0..).flat_map(|(row, shard)| row.staying().map(move |it| (row, shard, *it)));
        replicas.filter_map(move |(row, shard, replica)| {
            let from = hosts.find(replica.home).filter(|from| gives(&hosts.all[*from]))?;
            hosts.fits(to, row, Some(replica.id)).then_some(Candidate { shard, replica, from })
        })
    }

    pub(super) fn is_avoided(&self, at: usize) -> bool {
        self.situation.stalled.avoided.contains(&self.hosts.all[at].id)
    }

    fn is_impaired(&self, at: usize) -> bool {
        self.situation.impaired.contains(&self.hosts.all[at].id)
    }

    fn incoming_at(&self, at: usize) -> IncomingMoves {
        self.incoming.get(&self.hosts.all[at].id).copied().unwrap_or_default()
    }

    /// True if the host is heard and healthy, has the disk space, and has deleted its last replica of the shard, which had not failed.
    pub(super) fn can_take(&self, at: usize, shard: u16, room: Room) -> bool {
        self.situation.reports.of(self.hosts.all[at].id).is_some_and(|report| {
            let bytes = match room {
                Room::All => report.room,
                Room::Spare if self.is_impaired(at) => 0,
                Room::Spare => report.spare_room.unwrap_or(report.room),
            };
            !report.is_troubled
                && bytes > self.incoming_at(at).bytes.saturating_add(needed_bytes(shard, self.situation))
                && !report.lingering.contains(&shard.into())
                && (report.failure(shard).is_none() || !Rule::FailedShardIsBarred.holds())
        })
    }

    /// True if the host may receive one more replica now, and the shard's leader may send one more. A leader that differs
    /// sends none, so its move would only keep other shards waiting.
    pub(super) fn is_below_move_limits(&self, at: usize, shard: u16) -> bool {
        let reports = self.situation.reports;
        let may_send = reports.leader(shard).is_none_or(|(member, leader)| {
            let is_full = reports.of(member).is_some_and(|report| report.is_disk_full);
            let is_free = self.outgoing.get(&member).is_none_or(|count| *count < OUTGOING_MAX && !is_full);
            is_free && !leader.is_different
        });
        self.incoming_at(at).count < INCOMING_MAX && may_send
    }

    /// The first step of a replica move: adds a joining replica at the host `to`.
    pub(super) fn begin_move(&mut self, row: &mut Row, shard: u16, replaces: Option<Placed>, to: usize) {
        let home = self.hosts.all[to].id;
        assert!(row.joining.is_none(), "shard {shard} begins a replica move during another one");
        assert!(!row.is_at(home), "shard {shard} gets a second replica at member {:x}", home.0);
        let id = row.add(home);
        row.joining =
            Some(Joining { id, replaces: replaces.map(|replica| replica.id), is_evacuation: false });
        self.hosts.all[to].load += 1;
        if let Some(from) = replaces.and_then(|replica| self.hosts.find(replica.home)) {
            self.hosts.all[from].load -= 1;
        }
        self.count_move(shard, home);
    }

    /// Counts a replica move towards the limits of its target member and of the shard's leader.
    fn count_move(&mut self, shard: u16, to: MemberId) {
        let needed_bytes = needed_bytes(shard, self.situation);
        let incoming = self.incoming.entry(to).or_default();
        incoming.count += 1;
        incoming.bytes = incoming.bytes.saturating_add(needed_bytes);
        if let Some((leader, _)) = self.situation.reports.leader(shard) {
            *self.outgoing.entry(leader).or_default() += 1;
        }
    }
}
