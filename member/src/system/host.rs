//! Threads, the clock and random numbers.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::thread::{self, JoinHandle};
use std::time::UNIX_EPOCH;

use raftring::StartError;

use crate::Failure;
use crate::pending::ANSWERS_FOR;

thread_local! {
    /// True on the threads of a member. These threads must not wait for the member to stop.
    pub(super) static IS_OF_MEMBER: Cell<bool> = const { Cell::new(false) };
}

/// Starts a thread of the member, which inherits [`ANSWERS_FOR`] from the calling thread.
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
    thread.map_err(no_thread)
}

/// The system has refused a thread.
pub(crate) fn no_thread(error: io::Error) -> Failure {
    Failure::Start(StartError::System(error).to_string())
}

/// Returns the wall clock, in microseconds since 1970.
pub(crate) fn wall_clock() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}

/// Returns a random id other than 0, which Raft reserves. The randomness comes from the keys of a `RandomState`, which the
/// operating system provides.
pub(crate) fn random_id() -> u64 {
    RandomState::new().hash_one(()).max(1)
}
