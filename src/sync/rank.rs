//! Which items are rejected first when space runs out.

/// The priority of an item when space runs out. Each rank may fill only a [share](Rank::share) of a limit, so
/// the least important items are rejected first, and a queued item is never removed.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Rank {
    /// Sent again without being asked for, and possibly in large amounts.
    Bulk,
    /// A caller waits for it, but can retry.
    Request,
    /// The receiver needs it to make progress.
    Answer,
    /// Few and small, and leader election depends on them.
    Vital,
}

impl Rank {
    /// All ranks, lowest priority first.
    pub const ALL: [Self; 4] = [Self::Bulk, Self::Request, Self::Answer, Self::Vital];

    /// The part of a limit that items of this rank may fill. A limit below four reserves nothing.
    pub const fn share(self, limit: usize) -> usize {
        limit
            - match self {
                Self::Bulk => limit / 4,
                Self::Request => limit / 8,
                Self::Answer => limit / 16,
                Self::Vital => 0,
            }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    fn shares(limit: usize) -> [usize; 4] {
        Rank::ALL.map(|rank| rank.share(limit))
    }

    #[test]
    fn each_rank_leaves_room_for_higher_ones() {
        assert_eq!(shares(4096), [3072, 3584, 3840, 4096]);
        assert_eq!(shares(64 << 20), [48 << 20, 56 << 20, 60 << 20, 64 << 20]);
        assert_eq!(shares(usize::MAX)[3], usize::MAX);
    }

    #[test]
    fn limits_below_four_reserve_nothing() {
        for limit in 0..4 {
            assert_eq!(shares(limit), [limit; 4]);
        }
        assert_eq!(shares(4), [3, 4, 4, 4]);
    }

    #[test]
    fn a_higher_rank_never_has_a_smaller_share() {
        for limit in (0..5_000).chain([usize::MAX - 1, usize::MAX]) {
            assert!(shares(limit).is_sorted(), "{limit}");
        }
    }
}
