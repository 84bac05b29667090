//! The one rule by which two delays are compared.

use std::time::Duration;

pub(super) const MARGIN: Duration = Duration::from_millis(20);

/// A delay is far longer than another one if it exceeds twice that one by more than the margin.
pub(in crate::group) fn is_far_longer(delay: Duration, other: Duration) -> bool {
    delay > 2 * other + MARGIN
}
