//! Recovers a spread shard that has lost its majority.
//!
//! The table names the best surviving replica, and retires all others. That replica then gets an append as if from a leader of a far
//! later term. It commits all that the replica has, removes the others, and lets the indexes [jump](crate::cluster::gap).

use prost::Message as _;
use raftring::raftpb::ConfChangeType::{ConfChangeAddNode, ConfChangeRemoveNode};
use raftring::raftpb::{Entry, EntryType, Message, MessageType};

use super::context::{Context, Step};
use super::table::Row;
use crate::cluster::gap;
use crate::group::node::Node;
use crate::pending::Reply;
use crate::wire::membership::change_of;
use crate::{Error, Refusal, StateMachine};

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
    reply: Reply<RecoveredShard>,
    /// The replica that it has proposed last.
    chosen: Option<(u64, RecoveredShard)>,
    has_begun: bool,
}

impl Recovery {
    pub(crate) const fn new(shard: u16, reply: Reply<RecoveredShard>) -> Self {
        Self { shard, reply, chosen: None, has_begun: false }
    }

    pub(super) fn answer(self, result: Result<(), Error>) {
        self.reply
            .send(result.and_then(|()| self.chosen.map(|(_, recovered)| recovered).ok_or(Error::Unknown)));
    }

    pub(super) fn step(&mut self, Context { table, root, census, .. }: &Context<'_>) -> Step {
        let (Some(row), led) = (table.row(self.shard), census.led(self.shard)) else {
            return Step::NotYet(Refusal::NoSurvivor);
        };
        if let Some((chosen, _)) = &self.chosen {
            self.has_begun |= row.is_recovering && row.has(*chosen);
            if led.is_some_and(|(_, led)| led.voters == [*chosen] || self.has_begun && !row.is_recovering) {
                return Step::Done;
            }
        }
        if self.has_begun {
            return Step::Underway(None);
        }
        // A leader without a majority steps down soon.
        if let Some((_, led)) = led {
            let has_majority = 2 * led.ready.len() > led.voters.len();
            return if has_majority {
                Step::Refused(Refusal::NotLost)
            } else {
                Step::NotYet(Refusal::Changing)
            };
        }
        let orphans = census
            .heard
            .values()
            .flat_map(|report| &report.orphans)
            .filter(|it| it.shard == u32::from(self.shard));
        let candidates = orphans
            .clone()
            .filter_map(|orphan| Some((orphan, row.replicas.iter().find(|it| it.id == orphan.replica)?)));
        let Some((best, placed)) = candidates.max_by_key(|(orphan, _)| (orphan.last_term, orphan.last_index))
        else {
            return Step::NotYet(Refusal::NoSurvivor);
        };
        // A replica at a member that runs may only be starting, or may still count on its leader.
        let running =
            Vec::from_iter(row.listed().filter(|it| census.hears(it.home) && best.voters.contains(&it.id)));
        if 2 * running.len() > best.voters.len() {
            return Step::NotYet(Refusal::NotLost);
        }
        if running.iter().any(|it| {
            orphans.clone().all(|orphan| orphan.replica != it.id) && !census.heard[&it.home].is_troubled
        }) {
            return Step::NotYet(Refusal::Changing);
        }
        let url = root.membership.url_of(placed.home).to_owned();
        self.chosen =
            Some((placed.id, RecoveredShard { url, last_term: best.last_term, last_index: best.last_index }));
        Step::propose(table, |table| {
            let row = &mut table.shards[usize::from(self.shard)];
            row.retire(|replica| replica != placed);
            (row.joining, row.is_recovering) = (None, true);
        })
    }
}

/// The append that this node must get now, if the table has chosen it. Returns `None` also while the clock is not set.
pub(super) fn forced_append<S: StateMachine>(
    node: &Node<S>,
    own: u64,
    row: &Row,
    time: u64,
) -> Option<Message> {
    if !row.is_recovering || !row.has(own) {
        return None;
    }
    let lost = Vec::from_iter(
        row.retired.iter().map(|it| it.id).filter(|id| !node.membership().removed.contains(id)),
    );
    let (from, (committed, last_time), (log_term, index)) =
        (*lost.first()?, node.committed()?, node.last_entry());
    let gap = gap::entry(committed, node.leader().1, last_time, time).ok()?;
    let changes =
        [(ConfChangeAddNode, own)].into_iter().chain(lost.into_iter().map(|id| (ConfChangeRemoveNode, id)));
    let changes = changes
        .map(|(kind, id)| (EntryType::EntryConfChange, change_of(kind, id, "").encode_to_vec().into()));
    // The gap comes first, so that no replica votes alone without it.
    let entries = [(EntryType::EntryNormal, gap.data)].into_iter().chain(changes).zip(index + 1..);
    let entries = Vec::from_iter(entries.map(|((kind, data), index)| Entry {
        term: Some(gap.term),
        index: Some(index),
        r#type: Some(kind as i32),
        data: Some(data),
    }));
    Some(Message {
        r#type: Some(MessageType::MsgApp as i32),
        from: Some(from),
        to: Some(own),
        term: Some(gap.term),
        log_term: Some(log_term),
        index: Some(index),
        commit: Some(index + entries.len() as u64),
        entries,
        ..Message::default()
    })
}
