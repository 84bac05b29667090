//! Computes the next table from the current one and the members' reports. [`plan`] is a pure function, and only the root group's
//! leader proposes its result. The [table](crate::shards::table) explains the steps of a replica move.
//!
//! | module | job |
//! |---|---|
//! | [`everywhere`] | places a replica of every shard on every member |
//! | [`first`] | makes the first table for spread shards |
//! | [`spread`] | begins, advances and cancels the replica moves of spread shards |
//! | [`evacuation`] | moves replicas away from disks that are filling |
//! | [`hosts`] | computes each member's zone, load and quota |
//! | [`leaders`] | chooses the preferred leaders by priority, and evens them out |

mod evacuation;
mod everywhere;
mod first;
mod hosts;
mod leaders;
mod spread;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::group::status::obstacle::MoveObstacle;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::health::move_progress::StalledMoves;
use crate::shards::table::{Row, Table};
use crate::wire::ids::MemberId;
use crate::wire::membership::Membership;

/// All that a plan depends on, beside the current table.
pub(super) struct Situation<'a> {
    pub(super) shards: u16,
    /// The replication factor, or 0 for a replica on every member.
    pub(super) replicas: u8,
    pub(super) root: &'a Membership,
    pub(super) reports: &'a MemberReports,
    /// The members that have been silent for too long to be the target of a replica move.
    pub(super) silent: &'a [MemberId],
    /// The members that have been silent or failing for too long to keep their replicas.
    pub(super) overdue: &'a [MemberId],
    /// [`impaired`](crate::shards::health::impaired_members::impaired).
    pub(super) impaired: &'a BTreeSet<MemberId>,
    /// [`failing`](crate::shards::health::impaired_members::failing).
    pub(super) failing: &'a BTreeSet<MemberId>,
    pub(super) stalled: &'a StalledMoves,
    /// The time by the cluster's clock, in microseconds since 1970.
    pub(super) time: u64,
}

#[derive(Default)]
pub(crate) struct Plan {
    /// `None` if the table needs no change now.
    pub(super) next: Option<Table>,
    /// An estimate of the replica moves that are under way or still needed.
    pub(crate) moves_left: usize,
    pub(crate) obstacle: Option<MoveObstacle>,
    /// Why the first table cannot be made.
    pub(crate) unplaced: Option<String>,
}

/// The members that should have replicas: the voters of the root group that are not leaving.
fn wanted_members(table: &Table, root: &Membership) -> Vec<MemberId> {
    root.voting_members().filter(|id| !table.leaving.contains(id)).collect()
}

/// The leaving members that the root group has not removed yet.
fn leaving_members(table: &Table, root: &Membership) -> Vec<MemberId> {
    root.member_ids().filter(|id| table.leaving.contains(id)).collect()
}

/// True if the table lists the root group's voters, and no other member.
pub(crate) fn is_current(table: &Table, root: &Membership) -> bool {
    table.members == wanted_members(table, root) && table.leaving == leaving_members(table, root)
}

/// False if a plan for shards on every member would change nothing.
pub(super) fn is_due_everywhere(table: &Table, root: &Membership, reports: &MemberReports) -> bool {
    let has_work = |row: &Row| !row.retired.is_empty() || row.replicas.len() != table.members.len();
    !is_current(table, root)
        || table.shards.iter().any(has_work)
        || table.leader_priorities != leaders::priorities(table, reports)
}

/// True if more than a fifth of the members, and at least two, are silent. The cause may then be a partition.
pub(crate) fn suggests_partition(silent: usize, members: usize) -> bool {
    silent > (members / 5).max(1)
}

pub(super) fn plan(table: &Table, situation: &Situation<'_>) -> Plan {
    let members = wanted_members(table, situation.root);
    if members.is_empty() {
        return Plan::default();
    }
    let mut next = Table { members, leaving: leaving_members(table, situation.root), ..table.clone() };
    next.leader_priorities = leaders::priorities(&next, situation.reports);
    drop_removed(&mut next, situation.reports);
    let plan = if situation.replicas == 0 {
        everywhere::place(&mut next, situation.shards);
        Plan::default()
    } else {
        spread::place(&mut next, situation)
    };
    if next.shards.is_empty() || next == *table {
        return plan;
    }
    update_urls(&mut next, situation.root);
    next.version += 1;
    next.assert_follows(table);
    Plan { next: Some(next), ..plan }
}

/// Adds the URLs of new members, and drops those of former members that no row names.
fn update_urls(Table { urls, members, shards, .. }: &mut Table, root: &Membership) {
    let is_named =
        |home| shards.iter().flat_map(|row| row.listed().chain(&row.initial)).any(|it| it.home == home);
    urls.retain(|home, _| members.contains(home) || is_named(*home));
    for &member in &*members {
        urls.entry(member).or_insert_with(|| root.member_url(member).to_owned());
    }
}

/// The table of a restored cluster, whose only member has all shards.
pub(crate) fn plan_alone(shards: u16, root: &Membership) -> Table {
    let reports = &MemberReports::default();
    let stalled = &StalledMoves::default();
    let none = &BTreeSet::new();
    let situation = Situation {
        shards,
        replicas: 0,
        root,
        reports,
        silent: &[],
        overdue: &[],
        impaired: none,
        failing: none,
        stalled,
        time: 0,
    };
    plan(&Table::default(), &situation).next.expect("the root group has a voter")
}

/// The last step of a replica move: drops the retired replicas whose removal a majority of their shard has
/// applied. Their members then delete them.
fn drop_removed(table: &mut Table, reports: &MemberReports) {
    for (row, shard) in table.shards.iter_mut().zip(0..) {
        let Some(leader) = reports.leader_report(shard).filter(|leader| leader.is_settled) else { continue };
        // Retired replicas that have not heard of a recovery may have elected a leader, whose report does not count.
        if row.is_recovering && !leader.voter_ids().all(|id| row.has(id)) {
            continue;
        }
        row.drop_retired(|id| leader.has_removed(id));
        if row.retired.is_empty() {
            row.is_recovering = false;
        }
    }
}
