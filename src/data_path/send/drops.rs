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
    /// The drops of which the transport's own raft is not told.
    pub(crate) of_others: Vec<(ClassCounts, DropReason)>,
    /// The receivers of the dropped messages of groups.
    pub(crate) replicas: BTreeSet<(GroupId, MemberId)>,
    is_core_notified: bool,
}

/// To whom a drop is reported, besides the observer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReportTo {
    Raft,
    /// The group learns that a message to this replica is lost.
    Group(GroupId, MemberId),
    /// The call returns an error. The core is not woken for that, and tells the observer at its next tick.
    Caller,
}

impl Drops {
    /// Counts a message that a sender dropped. True if the core has to be notified, which
    /// then reports all drops to the application at once.
    pub(crate) fn count(&self, reason: DropReason, class: MessageClass, report_to: ReportTo) -> bool {
        let mut unreported = self.unreported.lock();
        if let ReportTo::Group(group, replica) = report_to
            && reason.is_loss()
        {
            unreported.replicas.insert((group, replica));
        }
        let counts =
            if report_to == ReportTo::Raft { &mut unreported.own } else { &mut unreported.of_others };
        match counts.iter_mut().find(|(_, other)| *other == reason) {
            Some((counts, _)) => counts.add(class, 1),
            None => counts.push((ClassCounts::of(class, 1), reason)),
        }
        report_to != ReportTo::Caller && !std::mem::replace(&mut unreported.is_core_notified, true)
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
        let losses = DropReason::ALL.iter().filter(|reason| reason.is_loss());
        losses.map(|reason| reported[reason.index()].iter().sum::<u64>()).sum()
    }

    pub(crate) fn snapshot(&self) -> [[u64; MessageClass::ALL.len()]; DropReason::ALL.len()] {
        let mut all = [[0; MessageClass::ALL.len()]; DropReason::ALL.len()];
        for (reason, class, count) in self.reported.get().into_iter().flat_map(|reported| reported.counts()) {
            all[reason.index()][class.index()] = count;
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
        assert!(drops.count(DropReason::PostFailed, MessageClass::Vote, ReportTo::Raft));
        assert!(!drops.count(DropReason::PostFailed, MessageClass::Append, ReportTo::Raft));
        assert!(!drops.count(DropReason::TooLarge, MessageClass::Append, ReportTo::Raft));
        assert!(!drops.count(
            DropReason::Superseded,
            MessageClass::Heartbeat,
            ReportTo::Group(GroupId(8), MemberId(3))
        ));
        assert!(!drops.count(
            DropReason::TooLarge,
            MessageClass::Append,
            ReportTo::Group(replica.0, replica.1)
        ));
        let taken = drops.take();
        let mut post_failed = ClassCounts::of(MessageClass::Vote, 1);
        post_failed.add(MessageClass::Append, 1);
        let append = ClassCounts::of(MessageClass::Append, 1);
        assert_eq!(taken.own, [(post_failed, DropReason::PostFailed), (append, DropReason::TooLarge)]);
        assert_eq!(taken.of_others.len(), 2);
        assert_eq!(Vec::from_iter(taken.replicas), [replica], "the other has lost nothing");
        assert!(drops.take().own.is_empty());
        assert!(!drops.count(DropReason::NoStream, MessageClass::Other, ReportTo::Caller));
        assert!(drops.count(DropReason::PostFailed, MessageClass::Vote, ReportTo::Raft), "and again");
    }

    #[test]
    fn drops_that_raft_need_not_know_are_no_losses() {
        let drops = Drops::default();
        for &reason in DropReason::ALL {
            drops.count_reported(reason, MessageClass::Heartbeat, 1);
        }
        let unreported = [
            DropReason::Paused,
            DropReason::Superseded,
            DropReason::Injected,
            DropReason::ReservedType,
            DropReason::WrongFrom,
            DropReason::GapInEntries,
            DropReason::LacksEntry,
        ];
        assert_eq!(drops.lost() as usize, DropReason::ALL.len() - unreported.len());
        assert!(unreported.into_iter().all(|reason| !reason.is_loss()));
        assert_eq!(drops.snapshot()[DropReason::Paused.index()][MessageClass::Heartbeat.index()], 1);
    }
}
