//! Describes the replica moves between two tables, for the [history](crate::group::history).

use super::{Joining, Row, Table};
use crate::wire::history::{Event, EventKind};
use crate::wire::ids::MemberId;

/// Returns the moves that have begun or ended with the table `next`. `time` is in microseconds since 1970.
pub(crate) fn events(former: &Table, next: &Table, time: u64) -> Vec<Event> {
    let mut events = Vec::new();
    for (shard, (before, after)) in former.shards.iter().zip(&next.shards).enumerate() {
        if before.joining.map(|it| it.id) == after.joining.map(|it| it.id) {
            continue;
        }
        let mut add =
            |kind, text: String| events.push(Event::new(kind, 0, &format!("shard {shard} {text}"), time));
        if let Some((joining, home)) = before.joining.zip(before.joining_home()) {
            let url = former.url(home);
            if after.has(joining.id) {
                add(EventKind::MoveEnded, format!("has its new replica at {url}"));
            } else {
                add(EventKind::MoveGivenUp, format!("has given up its new replica at {url}"));
            }
        }
        if let Some((joining, home)) = after.joining.zip(after.joining_home()) {
            add(EventKind::MoveBegan, describe(next, after, joining, home));
        }
    }
    events
}

fn describe(table: &Table, row: &Row, joining: Joining, to: MemberId) -> String {
    let target = table.url(to);
    let Some(from) = row.replaced_home() else {
        return format!("gets a replica at {target}, because it has too few");
    };
    let in_zone_of = |member| {
        let zone = table.zones.get(&member);
        row.staying().filter(|replica| zone.is_some() && table.zones.get(&replica.home) == zone).count()
    };
    let reason = if table.leaving.contains(&from) || table.is_gone(from) {
        "because that member is removed"
    } else if table.absent.contains(&from) {
        "because that member is absent"
    } else if joining.is_evacuation {
        "because that disk is filling"
    } else if table.zones.get(&from) != table.zones.get(&to) && in_zone_of(from) >= in_zone_of(to).max(1) {
        "because that zone has too many of its replicas"
    } else {
        "to even out the members"
    };
    format!("moves a replica to {target}, away from {}, {reason}", table.url(from))
}
