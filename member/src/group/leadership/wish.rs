//! A part of a node that wants the leadership to move states a [`Wish`]. [`leadership`](crate::group::leadership) decides on it.

/// Why a leadership should move. A later variant outranks an earlier one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Cause {
    /// Another voter has a higher priority, or stands before the leader in the table.
    Preference,
    /// The planner has retired the leader's replica.
    Retirement,
    /// An operator has named a voter.
    Operator,
    /// Another voter is clearly less impaired.
    Impairment,
    /// The leader accepts no more writes, or fails to provide a snapshot.
    Stall,
    /// The leader's member is to be removed.
    Removal,
    /// The leader's member stops.
    Stop,
    /// The leader is impaired, and could not finish a normal transfer.
    Stuck,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Wish {
    pub(crate) cause: Cause,
    /// The voter that should lead, or `None` for the best successor.
    pub(crate) to: Option<u64>,
}

impl Cause {
    pub(crate) const fn to(self, voter: u64) -> Wish {
        Wish { cause: self, to: Some(voter) }
    }

    pub(crate) const fn to_successor(self) -> Wish {
        Wish { cause: self, to: None }
    }
}
