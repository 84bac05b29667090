//! Computes the next table from the last one and the members' reports. It is a pure function, which the root group's leader calls.

mod everywhere;
mod first;
mod hosts;
mod leaders;
mod spread;
#[cfg(test)]
mod tests;

use super::member_reports::MemberReports;
use super::table::{Row, Table};
use crate::group::view::MoveObstacle;
use crate::wire::membership::Membership;

/// All that a plan depends on, beside the last table.
pub(super) struct Situation<'a> {
    pub(super) shards: u16,
    /// 0 for a replica on every member.
    pub(super) replicas: u8,
    pub(super) root: &'a Membership,
    pub(super) reports: &'a MemberReports,
    /// The members that have been silent for too long to be the target of a move, and for too long to keep their replicas.
    pub(super) silent: &'a [u64],
    pub(super) overdue: &'a [u64],
    /// The shards whose new replica has taken too long.
    pub(super) stalled: &'a [u16],
    /// Microseconds since 1970.
    pub(super) time: u64,
}

#[derive(Default)]
pub(super) struct Plan {
    /// `None` if the table needs no change now.
    pub(super) next: Option<Table>,
    pub(super) moves_left: usize,
    pub(super) obstacle: Option<MoveObstacle>,
    /// Why the first table cannot be made.
    pub(super) unplaced: Option<String>,
}

/// The members that should have replicas, and those that are leaving.
fn wanted(table: &Table, root: &Membership) -> (Vec<u64>, Vec<u64>) {
    let is_leaving = |id: &u64| table.leaving.contains(id);
    (
        root.voters().filter(|id| !is_leaving(id)).collect(),
        root.members.keys().copied().filter(is_leaving).collect(),
    )
}

/// True if the table has the root group's voters, and no other member.
pub(super) fn is_current(table: &Table, root: &Membership) -> bool {
    let (members, leaving) = wanted(table, root);
    table.members == members && table.leaving == leaving
}

/// False if a plan for shards on every member would change nothing.
pub(super) fn is_due_everywhere(table: &Table, root: &Membership) -> bool {
    let has_work = |row: &Row| !row.retired.is_empty() || row.replicas.len() != table.members.len();
    !is_current(table, root) || table.shards.iter().any(has_work)
}

/// True if so many members are silent that the cause may be a partition.
pub(super) fn are_many(silent: usize, members: usize) -> bool {
    silent > (members / 5).max(1)
}

pub(super) fn plan(table: &Table, situation: &Situation<'_>) -> Plan {
    let (members, leaving) = wanted(table, situation.root);
    if members.is_empty() {
        return Plan::default();
    }
    let mut next = Table { members, leaving, ..table.clone() };
    drop_removed(&mut next, situation.reports);
    let mut plan = Plan::default();
    match situation.replicas {
        0 => everywhere::place(&mut next, situation.shards),
        _ => plan = spread::place(&mut next, situation),
    }
    if next.shards.is_empty() || next == *table {
        return plan;
    }
    let Table { urls, members, shards, .. } = &mut next;
    let is_named =
        |home| shards.iter().flat_map(|row| row.listed().chain(&row.initial)).any(|it| it.home == home);
    urls.retain(|home, _| members.contains(home) || is_named(*home));
    members
        .iter()
        .for_each(|home| _ = urls.entry(*home).or_insert_with(|| situation.root.url_of(*home).to_owned()));
    Plan { next: Some(Table { version: table.version + 1, ..next }), ..plan }
}

/// The table of a restored cluster, whose only member has all shards.
pub(super) fn plan_alone(shards: u16, root: &Membership) -> Table {
    let reports = &MemberReports::default();
    let situation =
        Situation { shards, replicas: 0, root, reports, silent: &[], overdue: &[], stalled: &[], time: 0 };
    plan(&Table::default(), &situation).next.expect("it has a member")
}

/// The last step of a move. The members then delete these replicas.
fn drop_removed(table: &mut Table, reports: &MemberReports) {
    for (row, shard) in table.shards.iter_mut().zip(0..) {
        let Some((_, led)) = reports.led(shard).filter(|(_, led)| led.is_settled) else { continue };
        // Retired replicas that have not heard of a recovery may have elected a leader.
        if row.is_recovering && !led.voters.iter().all(|id| row.has(*id)) {
            continue;
        }
        row.retired.retain(|replica| !led.removed.contains(&replica.id));
        row.is_recovering &= !row.retired.is_empty();
    }
}
