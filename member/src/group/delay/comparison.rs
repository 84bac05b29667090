//! The one rule by which two delays are compared.

use std::time::Duration;

pub(super) const MARGIN: Duration = Duration::from_millis(20);

/// A delay is far longer than another one if it exceeds twice that one by more than the margin.
pub(in crate::group) fn is_far_longer(delay: Duration, other: Duration) -> bool {
    delay > 2 * other + MARGIN
}

/// A member or a link is named only well after a leader would have yielded.
pub(super) fn is_worth_naming(delay: Duration, other: Duration) -> bool {
    delay > 2 * MARGIN && is_far_longer(delay, other)
}

/// The lower one of two middle values.
pub(super) fn median<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    let middle = values.len().saturating_sub(1) / 2;
    values.into_iter().nth(middle)
}
