//! Signals that interrupt the system calls of cores, as those of a profiler do, and signals that cores cause.

use std::time::Duration;

use raftring::{CoresConfig, Driver, Event};
use raftring_testkit::PATIENCE;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::common::{Pair, app};
use raftring_testkit::own_process::is_alone;

/// Signals each thread of this process: the kernel prefers the one whose id is given.
fn interrupt_all_threads() {
    for thread in std::fs::read_dir("/proc/self/task").expect("a list") {
        let id = thread.expect("a thread").file_name().to_string_lossy().parse().expect("a number");
        // It may have ended.
        let _ = kill_process(Pid::from_raw(id).expect("an id"), Signal::PROF);
    }
}

/// tokio-rs/mio#577. The kernel sends SIGPIPE to the thread that writes, so no setting of the process matters to one that blocks it.
#[test]
fn cores_block_sigpipe_and_other_threads_do_not() {
    let blocks_sigpipe = || {
        let status = std::fs::read_to_string("/proc/thread-self/status").expect("a status");
        let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:")).expect("a mask");
        u64::from_str_radix(mask.trim(), 16).expect("a number") >> (Signal::PIPE.as_raw() - 1) & 1 == 1
    };
    let (sender, on_core) = std::sync::mpsc::channel();
    let before = blocks_sigpipe();
    let pair = Pair::start();
    pair.cores.spawn(0, move || async move { _ = sender.send(blocks_sigpipe()) }).expect("a core");
    assert_eq!(on_core.recv_timeout(PATIENCE), Ok(true));
    assert_eq!(blocks_sigpipe(), before);
}

#[test]
fn the_signals_of_a_profiler_end_no_stream() {
    if !is_alone() {
        return;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let _guard = runtime.enter();
    let _handler = signal(SignalKind::from_raw(Signal::PROF.as_raw())).expect("a handler");
    for driver in [Driver::Auto, Driver::Epoll] {
        let mut cores = CoresConfig::default();
        cores.driver = driver;
        let pair = Pair::start_on(&cores, |_| ());
        for index in 1..=20 {
            // Lets the cores fall asleep. If they do not, the test proves less.
            std::thread::sleep(Duration::from_millis(2));
            interrupt_all_threads();
            pair.one.transport().send([app(index, 1)]);
            assert_eq!(pair.two.application.next(PATIENCE).expect("it arrives").message.index(), index - 1);
        }
        let has_ended = |event: &Event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. });
        assert!(!pair.one.application.saw(has_ended) && !pair.two.application.saw(has_ended));
    }
}
