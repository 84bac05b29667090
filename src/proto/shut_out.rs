//! The members that an engine has removed, and tells so at each of their dials.

use std::collections::BTreeMap;

use crate::id::MemberId;

/// So many members stay shut out. Beyond that, the oldest counts as unknown again.
const MEMBERS_MAX: usize = 1 << 14;

#[derive(Debug, Default)]
pub(crate) struct ShutOut {
    /// The members by the numbers of their removals.
    order: BTreeMap<u64, MemberId>,
    numbers: BTreeMap<MemberId, u64>,
}

impl ShutOut {
    pub(crate) fn contains(&self, id: MemberId) -> bool {
        self.numbers.contains_key(&id)
    }

    pub(crate) fn insert(&mut self, id: MemberId) {
        self.remove(id);
        if self.order.len() == MEMBERS_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.numbers.remove(&oldest);
        }
        let number = self.order.last_key_value().map_or(0, |(last, _)| last + 1);
        self.order.insert(number, id);
        self.numbers.insert(id, number);
        debug_assert_eq!(self.order.len(), self.numbers.len());
    }

    pub(crate) fn remove(&mut self, id: MemberId) {
        if let Some(number) = self.numbers.remove(&id) {
            self.order.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_was_removed_longest_ago_is_forgotten() {
        let mut members = ShutOut::default();
        for id in (0..MEMBERS_MAX as u64).chain([0, u64::MAX]) {
            members.insert(MemberId(id));
        }
        members.remove(MemberId(3));
        assert_eq!([0, 1, 2, 3].map(|id| members.contains(MemberId(id))), [true, false, true, false]);
    }
}
