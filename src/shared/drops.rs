//! Counts the messages to one peer that were dropped, by reason and class.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use crate::event::DropReason;
use crate::id::{GroupId, MemberId};
use crate::metrics::Dropped;
use crate::raftpb::{ClassCounts, MessageClass};
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Drops {
    unreported: Mutex<Unreported>,
    /// Allocated at the first drop, since most peers lose nothing.
    reported: OnceLock<Box<Dropped>>,
}

/// The messages that senders have dropped on their threads. The core reports them.
#[derive(Debug, Default)]
pub(crate) struct Unreported {
    pub(crate) own: Vec<(ClassCounts, DropReason)>,
    pub(crate) of_groups: Vec<(ClassCounts, DropReason)>,
    /// The receivers of the dropped messages of groups.
    pub(crate) replicas: BTreeSet<(GroupId, MemberId)>,
}

impl Drops {
    /// Counts a message that a sender dropped, of a group if it was for a replica. True if the core has to be notified, which
    /// then reports all drops to the application at once.
    pub(crate) fn count(
        &self,
        reason: DropReason,
        class: MessageClass,
        replica: Option<(GroupId, MemberId)>,
    ) -> bool {
        let mut unreported = self.unreported.lock();
        let is_first = unreported.own.is_empty() && unreported.of_groups.is_empty();
        unreported.replicas.extend(replica.filter(|_| reason.is_loss()));
        let counts = if replica.is_some() { &mut unreported.of_groups } else { &mut unreported.own };
        match counts.iter_mut().find(|(_, other)| *other == reason) {
            Some((counts, _)) => counts.add(class, 1),
            None => counts.push((ClassCounts::of(class, 1), reason)),
        }
        is_first
    }

    pub(crate) fn take(&self) -> Unreported {
        std::mem::take(&mut *self.unreported.lock())
    }

    pub(crate) fn count_reported(&self, reason: DropReason, class: MessageClass, messages: usize) {
        self.reported.get_or_init(Box::default).count(reason, class, messages);
    }

    /// The number of reported drops, except drops whose reason is not reported to raft.
    pub(crate) fn lost(&self) -> u64 {
        let reported = self.snapshot();
        let losses = DropReason::ALL.into_iter().filter(|reason| reason.is_loss());
        losses.map(|reason| reported[reason.index()].iter().sum::<u64>()).sum()
    }

    pub(crate) fn snapshot(&self) -> [[u64; MessageClass::ALL.len()]; DropReason::ALL.len()] {
        let mut all = [[0; MessageClass::ALL.len()]; DropReason::ALL.len()];
        for (reason, class, count) in self.reported.get().into_iter().flat_map(|reported| reported.each()) {
            all[reason][class.index()] = count;
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_drop_is_taken_once_and_many_notify_the_core_once() {
        let drops = Drops::default();
        let replica = (GroupId(7), MemberId(3));
        assert!(drops.count(DropReason::PostFailed, MessageClass::Vote, None));
        assert!(!drops.count(DropReason::PostFailed, MessageClass::Append, None));
        assert!(!drops.count(DropReason::TooLarge, MessageClass::Append, None));
        assert!(!drops.count(
            DropReason::Superseded,
            MessageClass::Heartbeat,
            Some((GroupId(8), MemberId(3)))
        ));
        assert!(!drops.count(DropReason::TooLarge, MessageClass::Append, Some(replica)));
        let taken = drops.take();
        let mut post_failed = ClassCounts::of(MessageClass::Vote, 1);
        post_failed.add(MessageClass::Append, 1);
        let append = ClassCounts::of(MessageClass::Append, 1);
        assert_eq!(taken.own, [(post_failed, DropReason::PostFailed), (append, DropReason::TooLarge)]);
        assert_eq!(taken.of_groups.len(), 2);
        assert_eq!(Vec::from_iter(taken.replicas), [replica], "the other has lost nothing");
        assert!(drops.take().own.is_empty());
        assert!(drops.count(DropReason::PostFailed, MessageClass::Vote, None), "and again");
    }

    #[test]
    fn drops_that_raft_need_not_know_are_no_losses() {
        let drops = Drops::default();
        for reason in DropReason::ALL {
            drops.count_reported(reason, MessageClass::Heartbeat, 1);
        }
        let unreported = [DropReason::Paused, DropReason::Superseded, DropReason::Injected];
        assert_eq!(drops.lost() as usize, DropReason::ALL.len() - unreported.len());
        assert!(unreported.into_iter().all(|reason| !reason.is_loss()));
        assert_eq!(drops.snapshot()[DropReason::Paused.index()][MessageClass::Heartbeat.index()], 1);
    }
}
