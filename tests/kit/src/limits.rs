//! Tries a start under each limit of threads and of descriptors. A test that calls these must be [alone](crate::own_process::is_alone).

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc;
use std::{iter, panic, process, thread};

use rustix::process::{Resource, Rlimit, Uid, geteuid, setrlimit};

use crate::skip::{Need, skip};
use crate::wait::PATIENCE;

/// No start needs so many threads or descriptors.
const LIMIT_MAX: u32 = 250;

/// The limit grows until so many starts have succeeded, because their threads race for the last resources.
const SUCCESSES: usize = 4;

/// Starts something and stops it again. The error is the message that a user gets.
pub type Start = fn() -> Result<(), String>;

/// Asserts that `start` succeeds or names the threads, and neither hangs nor panics. It runs as a user without other threads.
pub fn start_under_each_limit_of_threads(start: Start) {
    if !geteuid().is_root() {
        return skip(Need::Root, "only root can become a user without other threads");
    }
    under_each_limit("the limit of threads", move |limit| {
        set_limit(Resource::Nproc, limit, LIMIT_MAX);
        // The limit applies to no thread of root. The new threads inherit the user of this one.
        let user = Uid::from_raw((1 << 30) + process::id() * LIMIT_MAX + limit);
        rustix::thread::set_thread_uid(user).expect("root may become any user");
        start()
    });
}

/// Asserts the same about the number of free descriptors, from none up.
pub fn start_under_each_limit_of_descriptors(start: Start) {
    set_limit(Resource::Nofile, LIMIT_MAX, LIMIT_MAX);
    under_each_limit("the limit of open files", move |limit| {
        let mut others = Vec::from_iter(iter::from_fn(|| File::open("/dev/null").ok()));
        others.truncate(others.len() + 1 - limit as usize);
        start()
    });
}

fn set_limit(resource: Resource, current: u32, maximum: u32) {
    let limit = Rlimit { current: Some(current.into()), maximum: Some(maximum.into()) };
    setrlimit(resource, limit).expect("the hard limit does not grow");
}

fn under_each_limit(advice: &str, start: impl Fn(u32) -> Result<(), String> + Copy + Send + 'static) {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        HAS_PANICKED.store(true, SeqCst);
        report(panic);
    }));
    let succeeds = |limit: &u32| {
        let limit = *limit;
        let (sender, result) = mpsc::channel();
        thread::spawn(move || sender.send(start(limit)));
        let result = result.recv_timeout(PATIENCE).unwrap_or_else(|error| panic!("at {limit}: {error}"));
        assert!(!HAS_PANICKED.load(SeqCst), "a thread has panicked at {limit}");
        if let Err(text) = &result {
            let is_harmful = ["empty", "away", "disk"].iter().any(|word| text.contains(word));
            assert!(text.contains(advice) && !is_harmful, "at {limit}: {text}");
        }
        result.is_ok()
    };
    let enough = Vec::from_iter((1..LIMIT_MAX).filter(succeeds).take(SUCCESSES));
    assert!(enough.len() == SUCCESSES && enough[0] > 1, "it starts at {enough:?}");
}
