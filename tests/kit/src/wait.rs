//! Waits for conditions.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for something that must happen. Only a test that fails waits that long.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// The pause between two looks is a twentieth of the wait so far, within these bounds. So a short wait ends soon, and a
/// long one leaves the CPU to the members.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Returns what `look` finds, as soon as it finds something.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn wait_for<T>(what: impl Display, look: impl FnMut() -> Option<T>) -> T {
    poll(PATIENCE, what, look)
}

/// Waits until the condition holds.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn wait_until(what: impl Display, holds: impl FnMut() -> bool) {
    wait_within(PATIENCE, what, holds);
}

/// Like [`wait_until`], for a condition that explains itself. A failure names the caller's line.
#[track_caller]
pub fn eventually(holds: impl FnMut() -> bool) {
    wait_until("the condition in this line", holds);
}

/// Like [`wait_until`], with another timeout.
#[track_caller]
pub fn wait_within(timeout: Duration, what: impl Display, mut holds: impl FnMut() -> bool) {
    poll(timeout, what, || holds().then_some(()));
}

#[track_caller]
fn poll<T>(timeout: Duration, what: impl Display, mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        let waited = began.elapsed();
        assert!(waited < timeout, "waited {timeout:?} in vain: {what}");
        thread::sleep((waited / 20).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "in vain: a miracle")]
    fn a_wait_fails_after_its_timeout() {
        wait_within(Duration::from_millis(10), "a miracle", || false);
    }
}
