//! Threads, the clock and random numbers.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::thread::{self, JoinHandle};
use std::time::UNIX_EPOCH;

use crate::Failure;
use crate::pending::ANSWERS_FOR;

thread_local! {
    /// True on the threads of a member, which must not wait for its end.
    pub(super) static IS_OF_MEMBER: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, Failure> {
    let member = ANSWERS_FOR.get();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        IS_OF_MEMBER.set(true);
        ANSWERS_FOR.set(member);
        run()
    });
    thread.map_err(|error| Failure::Start(format!("a thread cannot be started: {error}")))
}

/// Microseconds since 1970.
pub(crate) fn wall_clock() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}

/// The keys of a `RandomState` come from the operating system. raft has no id 0.
pub(crate) fn random_id() -> u64 {
    RandomState::new().hash_one(()).max(1)
}
