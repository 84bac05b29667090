//! Moves the replicas of spread shards: first to repair and to drain, then to obey the zones, and last to even out the members.

use std::collections::BTreeMap;

use super::hosts::{Host, Hosts, lot, staying};
use super::{Plan, Situation, are_many, first, leaders};
use crate::group::view::MoveObstacle;
use crate::rules::Rule;
use crate::shards::table::{Joining, Placed, Row, Table};

/// A member receives so many new replicas at a time, and its leaders send so many.
pub(super) const INCOMING_MAX: usize = 2;
pub(super) const OUTGOING_MAX: usize = 4;

/// A new replica needs room for its snapshot, for a state on disk, and for its next snapshot.
const ROOM_FACTOR: u64 = 3;

/// A move that a shard needs.
#[derive(Clone, Copy)]
struct Need {
    replaces: Option<Placed>,
    /// It goes on during a suspension or a partition, because no silent member could make it needless.
    is_certain: bool,
}

struct Planner<'a> {
    situation: &'a Situation<'a>,
    hosts: Hosts,
    /// For each member: the moves to it and the room that they need, and the moves that its leaders send.
    incoming: BTreeMap<u64, (usize, u64)>,
    outgoing: BTreeMap<u64, usize>,
    /// What has kept a move from beginning.
    obstacle: Option<MoveObstacle>,
}

pub(super) fn place(table: &mut Table, situation: &Situation<'_>) -> Plan {
    let Situation { reports, root, shards, replicas, .. } = *situation;
    table.zones.retain(|id, _| root.members.contains_key(id) && !reports.hears(*id));
    table.zones.extend(reports.heard.iter().filter_map(|(id, report)| Some((*id, report.zone.clone()?))));
    if table.shards.is_empty() {
        return Plan { unplaced: first::place(table, situation).err(), ..Plan::default() };
    }
    let pause = review_members(table, situation);
    (0..shards).for_each(|shard| advance_move(table, shard, situation));

    let hosts = Hosts::new(table, shards, replicas);
    let mut planner =
        Planner { situation, hosts, incoming: BTreeMap::new(), outgoing: BTreeMap::new(), obstacle: None };
    for (row, shard) in table.shards.iter().zip(0..).filter(|(row, _)| row.joining.is_some()) {
        planner.count_move(shard, row.replicas[row.replicas.len() - 1].home);
        if reports.led(shard).is_some_and(|(_, led)| led.has_failed_snapshot) {
            planner.obstacle = Some(MoveObstacle::NoSnapshot);
        }
    }
    let waiting = planner.repair(table, pause);
    // A shard that has lost its majority may wait for good, and must not hold up the others.
    let is_repairing = waiting.iter().any(|shard| reports.led(*shard).is_some());
    let uneven = if is_repairing { 0 } else { planner.balance(&mut table.shards, pause) };
    let moves_left = table.shards.iter().filter(|row| row.is_moving()).count() + waiting.len() + uneven;
    if moves_left == 0 && pause.is_none() {
        leaders::even_out(&mut table.shards, &Vec::from_iter(planner.hosts.all.iter().map(|host| host.id)));
    }
    // The replicas of a silent member wait for their repair, although no move is due yet.
    let is_missed = |id: &u64| !reports.hears(*id) && table.count_at(*id) > 0;
    let obstacle = planner.obstacle.or_else(|| pause.filter(|_| table.members.iter().any(is_missed)));
    let awaits_survivor = |(row, shard): (&Row, u16)| row.is_recovering && reports.led(shard).is_none();
    let obstacle = if table.shards.iter().zip(0..).any(awaits_survivor) {
        Some(MoveObstacle::Recovering)
    } else {
        obstacle
    };
    Plan { moves_left, obstacle, ..Plan::default() }
}

/// Updates the absent members. Returns why moves should wait.
fn review_members(
    table: &mut Table,
    Situation { reports, overdue, time, .. }: &Situation<'_>,
) -> Option<MoveObstacle> {
    table.absent.retain(|id| table.members.contains(id) && !reports.hears(*id));
    let counts = |id: &&u64| !reports.hears(**id) && (!table.absent.contains(id) || table.count_at(**id) > 0);
    let silent = Vec::from_iter(table.members.iter().filter(counts).copied());
    if *time < table.suspended_until {
        return Some(MoveObstacle::Suspended);
    }
    if are_many(silent.len(), table.members.len()) && Rule::PartitionMovesNothing.holds() {
        return Some(MoveObstacle::ManySilent);
    }
    table.absent.extend(silent.iter().filter(|id| overdue.contains(id)));
    table.absent.sort_unstable();
    table.absent.dedup();
    silent.iter().any(|id| !table.absent.contains(id)).then_some(MoveObstacle::Silent)
}

/// Retires the old replica when the new one votes, or the new one if it gets nowhere.
fn advance_move(table: &mut Table, shard: u16, Situation { reports, silent, stalled, .. }: &Situation<'_>) {
    let row = &mut table.shards[usize::from(shard)];
    let (Some(Joining { id, replaces }), Some((_, led))) = (row.joining, reports.led(shard)) else { return };
    let last = row.replicas.len() - 1;
    let home = row.replicas[last].home;
    let is_stuck = silent.contains(&home)
        || stalled.contains(&shard)
        || reports.heard.get(&home).is_some_and(|report| report.is_troubled);
    if led.is_settled && led.voters.contains(&id) && led.ready.contains(&id) {
        // The new replica takes the old one's rank for the leadership.
        row.replicas
            .iter()
            .position(|it| Some(it.id) == replaces)
            .into_iter()
            .for_each(|at| row.replicas.swap(at, last));
        row.joining = None;
        row.retire(|replica| Some(replica.id) == replaces);
    } else if (is_stuck || !table.members.contains(&home)) && Rule::StuckMoveIsCancelled.holds() {
        row.retire(|replica| replica.id == id);
    }
}

impl Planner<'_> {
    /// Begins the moves that single shards need, and returns the shards that wait. The shards with the fewest replicas come first.
    fn repair(&mut self, table: &mut Table, pause: Option<MoveObstacle>) -> Vec<u16> {
        let needs = |(row, shard)| Some((shard, self.need_of(row, &table.absent)?));
        let mut needs = Vec::from_iter(table.shards.iter().zip(0..).filter_map(needs));
        let live = |row: &Row| row.replicas.iter().filter(|it| self.situation.reports.hears(it.home)).count();
        needs.sort_by_cached_key(|(shard, _): &(u16, _)| live(&table.shards[usize::from(*shard)]));
        let mut waiting = Vec::new();
        for (shard, Need { replaces, is_certain }) in needs {
            let row = &mut table.shards[usize::from(shard)];
            let is_at_host = replaces.is_some_and(|replica| self.hosts.find(replica.home).is_some());
            let pause = pause.filter(|pause| !is_certain && (*pause != MoveObstacle::Silent || is_at_host));
            let others =
                row.replicas.iter().filter(|it| Some(**it) != replaces && table.members.contains(&it.home));
            let has_enough = others.count() >= table.members.len().min(self.situation.replicas.into());
            let has_begun = if let Some(obstacle) = pause {
                self.obstacle = Some(obstacle);
                false
            } else if self.situation.reports.led(shard).is_none() {
                self.obstacle = Some(MoveObstacle::NoLeader);
                false
            } else if row.is_moving() {
                false
            } else if has_enough
                || is_certain
                    && row.replicas.len() > 1
                    && replaces.is_some()
                    && !self.has_place(row, replaces)
            {
                row.retire(|replica| Some(*replica) == replaces);
                true
            } else {
                self.begin_best_move(row, shard, replaces)
            };
            waiting.extend((!has_begun).then_some(shard));
        }
        waiting
    }

    fn need_of(&self, row: &Row, absent: &[u64]) -> Option<Need> {
        let need =
            |replaces: Option<&Placed>, is_certain| Some(Need { replaces: replaces.copied(), is_certain });
        let mut homeless = staying(row).filter(|replica| self.hosts.find(replica.home).is_none());
        if let Some(replica) = homeless.clone().find(|replica| !absent.contains(&replica.home)) {
            return need(Some(replica), true);
        }
        // An absent member keeps a replica that no other can take.
        let hosted = staying(row).count() - homeless.clone().count();
        if hosted < self.hosts.replicas {
            let replaces = homeless.next().filter(|_| staying(row).count() >= self.situation.replicas.into());
            return need(replaces, replaces.is_none());
        }
        let host_of = |replica: &Placed| self.hosts.find(replica.home).map(|at| &self.hosts.all[at]);
        let is_crowded = |it: &&Placed| {
            host_of(it).is_some_and(|host| self.hosts.in_zone(host.zone, staying(row)) > self.hosts.zone_max)
        };
        let crowded =
            staying(row).filter(is_crowded).min_by_key(|it| host_of(it).map(|host| host.deficit()))?;
        need(Some(crowded), false)
    }

    /// The removal of one dead member does not wait for a place at another.
    fn has_place(&self, row: &Row, replaces: Option<Placed>) -> bool {
        let silent = self.situation.silent;
        let is_dead = replaces.is_some_and(|replica| silent.contains(&replica.home));
        let mut hosts =
            self.hosts.all.iter().enumerate().filter(|(_, host)| !(is_dead && silent.contains(&host.id)));
        hosts.any(|(at, _)| self.hosts.fits(at, row, replaces.map(|it| it.id)))
    }

    /// A host that is above its share gets the replica only if all that fit are. So no replica moves twice.
    fn begin_best_move(&mut self, row: &mut Row, shard: u16, replaces: Option<Placed>) -> bool {
        let fits = |at: &usize| self.hosts.fits(*at, row, replaces.map(|it| it.id));
        let able =
            Vec::from_iter((0..self.hosts.all.len()).filter(fits).filter(|at| self.can_take(*at, shard)));
        let deficit = |at: &usize| self.hosts.all[*at].deficit();
        let Some(least) = able.iter().map(deficit).max().map(|most| most.min(1)) else {
            let is_heard = |at: usize| self.situation.reports.hears(self.hosts.all[at].id);
            let are_heard = (0..self.hosts.all.len()).filter(fits).any(is_heard);
            self.obstacle = Some(if are_heard { MoveObstacle::NoRoom } else { MoveObstacle::Silent });
            return false;
        };
        let free = able.into_iter().filter(|at| deficit(at) >= least && self.has_slot(*at, shard));
        let best = free.max_by_key(|at| (deficit(at), lot(shard, self.hosts.all[*at].id)));
        best.inspect(|at| self.begin_move(row, shard, replaces, *at)).is_some()
    }

    /// Moves replicas from hosts above their shares to hosts below. Returns how many moves are left after those that it has begun.
    fn balance(&mut self, rows: &mut [Row], pause: Option<MoveObstacle>) -> usize {
        let mut left = 0;
        for to in 0..self.hosts.all.len() {
            while self.hosts.all[to].deficit() > 0 {
                let offers = Vec::from_iter(self.offers_for(to, rows, |from| from.deficit() < 0));
                let is_idle = |shard: u16| {
                    !rows[usize::from(shard)].is_moving() && self.situation.reports.led(shard).is_some()
                };
                let able = Vec::from_iter(offers.iter().filter(|(shard, ..)| self.can_take(to, *shard)));
                let rank = |(shard, _, from): &&&(u16, Placed, usize)| {
                    let (from, to) = (&self.hosts.all[*from], &self.hosts.all[to]);
                    (from.zone == to.zone, -from.deficit(), lot(*shard, to.id))
                };
                let free = able
                    .iter()
                    .filter(|(shard, ..)| pause.is_none() && is_idle(*shard) && self.has_slot(to, *shard));
                if let Some(&&(shard, replica, _)) = free.max_by_key(rank) {
                    self.begin_move(&mut rows[usize::from(shard)], shard, Some(replica), to);
                    continue;
                }
                if !offers.is_empty() {
                    left += self.hosts.all[to].deficit() as usize;
                    self.obstacle =
                        pause.or(self.obstacle).or_else(|| able.is_empty().then_some(MoveObstacle::NoRoom));
                }
                break;
            }
        }
        if left == 0 && pause.is_none() && !rows.iter().any(Row::is_moving) {
            self.begin_detour(rows);
        }
        left
    }

    /// The zones may let no host above its share give to one below. A move over a third host then brings them closer.
    fn begin_detour(&mut self, rows: &mut [Row]) {
        let hosts = &self.hosts.all;
        let detour = hosts.iter().enumerate().find_map(|(at, to)| {
            let gives = |from: &Host| from.load >= to.load + 2 && (from.deficit() < 0 || to.deficit() > 0);
            let mut offers = hosts.iter().any(gives).then(|| self.offers_for(at, rows, gives))?;
            let can_begin = |shard| self.situation.reports.led(shard).is_some() && self.can_take(at, shard);
            offers.find(|(shard, ..)| can_begin(*shard)).map(|(shard, replica, _)| (shard, replica, at))
        });
        if let Some((shard, replica, to)) = detour {
            self.begin_move(&mut rows[usize::from(shard)], shard, Some(replica), to);
        }
    }

    /// The replicas that could move to this host, each with its shard and its present host.
    fn offers_for<'a>(
        &'a self,
        to: usize,
        rows: &'a [Row],
        gives: impl Fn(&Host) -> bool + 'a,
    ) -> impl Iterator<Item = (u16, Placed, usize)> + 'a {
        let replicas =
            rows.iter().zip(0..).flat_map(|(row, shard)| staying(row).map(move |it| (row, shard, *it)));
        replicas.filter_map(move |(row, shard, replica)| {
            let from = self.hosts.find(replica.home).filter(|from| gives(&self.hosts.all[*from]))?;
            self.hosts.fits(to, row, Some(replica.id)).then_some((shard, replica, from))
        })
    }

    fn room_for(&self, shard: u16) -> u64 {
        self.situation.reports.led(shard).map_or(0, |(_, led)| led.bytes.saturating_mul(ROOM_FACTOR))
    }

    fn can_take(&self, at: usize, shard: u16) -> bool {
        let id = self.hosts.all[at].id;
        let promised = self.incoming.get(&id).map_or(0, |(_, room)| *room);
        self.situation.reports.heard.get(&id).is_some_and(|report| {
            !report.is_troubled
                && report.room > promised.saturating_add(self.room_for(shard))
                && !report.lingering.contains(&shard.into())
        })
    }

    fn has_slot(&self, at: usize, shard: u16) -> bool {
        let leader = self.situation.reports.led(shard).map(|(member, _)| member);
        self.incoming.get(&self.hosts.all[at].id).is_none_or(|(count, _)| *count < INCOMING_MAX)
            && leader.and_then(|member| self.outgoing.get(&member)).is_none_or(|count| *count < OUTGOING_MAX)
    }

    fn begin_move(&mut self, row: &mut Row, shard: u16, replaces: Option<Placed>, to: usize) {
        let home = self.hosts.all[to].id;
        row.joining = Some(Joining { id: row.add(home), replaces: replaces.map(|replica| replica.id) });
        self.hosts.all[to].load += 1;
        replaces
            .and_then(|it| self.hosts.find(it.home))
            .into_iter()
            .for_each(|from| self.hosts.all[from].load -= 1);
        self.count_move(shard, home);
    }

    fn count_move(&mut self, shard: u16, to: u64) {
        let needed = self.room_for(shard);
        let (count, room) = self.incoming.entry(to).or_default();
        (*count, *room) = (*count + 1, room.saturating_add(needed));
        if let Some((leader, _)) = self.situation.reports.led(shard) {
            *self.outgoing.entry(leader).or_default() += 1;
        }
    }
}
