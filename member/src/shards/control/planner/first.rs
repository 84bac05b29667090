//! The first table of a cluster with spread shards.

use super::everywhere::initial_row;
use super::hosts::{Hosts, tie_breaker};
use super::{Situation, leaders};
use crate::shards::table::{Row, Table};

const RESTORE_CURE: &str =
    "restore the part of one backup at every initial member, each with the same list of members";

/// Fills the rows of an empty table. The error says what the first table still waits for.
pub(super) fn place(table: &mut Table, situation: &Situation<'_>) -> Result<(), String> {
    let Situation { reports, root, silent, shards, replicas, .. } = *situation;
    // The zones of the members, and their parts of a backup, must be known first.
    if let Some(id) = table.members.iter().find(|id| !reports.hears(**id) && !silent.contains(id)) {
        return Err(format!("{} has not reported yet", root.member_url(*id)));
    }
    let restored = reports.iter().map(|(_, report)| report.restored_from);
    match restored.chain([table.restored_from]).find(|cluster| *cluster != 0) {
        Some(cluster) => {
            table.shards =
                (0..shards).map(|shard| restored_row(shard, cluster, situation)).collect::<Result<_, _>>()?;
            table.restored_from = cluster;
        }
        None => {
            let mut hosts = Hosts::new(table, shards, replicas, |_| false);
            for shard in 0..shards {
                table.shards.push(new_row(shard, shards, &mut hosts));
            }
            leaders::choose(table, &table.members.clone());
        }
    }
    Ok(())
}

/// A restored shard begins with one replica, at the member that has restored it.
fn restored_row(
    shard: u16,
    cluster: u64,
    Situation { reports, root, .. }: &Situation<'_>,
) -> Result<Row, String> {
    let mut homes = reports.iter().filter(|(_, report)| report.restored.contains(&shard.into()));
    match homes.next() {
        Some((home, report)) if report.restored_from == cluster => Ok(initial_row(vec![home])),
        Some((home, _)) => {
            Err(format!("{} has restored a backup of another cluster: {RESTORE_CURE}", root.member_url(home)))
        }
        None => Err(format!("no member that runs has restored shard {shard}: {RESTORE_CURE}")),
    }
}

/// Places the replicas of one shard, each at the host that is furthest below its quota.
fn new_row(shard: u16, shards: u16, hosts: &mut Hosts) -> Row {
    let later_shards = usize::from(shards - shard - 1);
    let mut row = Row::default();
    for _ in 0..hosts.replicas {
        let mut zone_deficits = vec![0; hosts.all.len()];
        for host in &hosts.all {
            zone_deficits[host.zone] += host.deficit();
        }
        let rank = |at: &usize| {
            let host = &hosts.all[*at];
            // A zone that the later shards cannot fill comes first.
            let is_zone_urgent = zone_deficits[host.zone] > (later_shards * hosts.zone_max) as isize;
            (is_zone_urgent, host.deficit(), tie_breaker(shard, host.id))
        };
        let best = (0..hosts.all.len()).filter(|at| hosts.fits(*at, &row, None)).max_by_key(rank);
        let host = &mut hosts.all[best.expect("the zones have room for all replicas")];
        host.load += 1;
        row.add(host.id);
    }
    initial_row(row.replicas.iter().map(|replica| replica.home).collect())
}
