//! The CPUs on which cores run: requested ones, ones near the process, or any CPU with idle time.

use std::fs;

use raftring::internals::{pin_current_thread, unpin_current_thread};
use raftring::{Cores, CoresConfig, Spin, available_cpus};
use raftring_testkit::own_process::is_alone;

/// The allowed CPUs of each core thread with this name, as Linux lists them.
fn allowed(name: &str) -> Vec<String> {
    let threads =
        fs::read_dir("/proc/self/task").expect("a list").map(|entry| entry.expect("a thread").path());
    let is_core = |comm: &str| comm.trim_end().rsplit_once('-').is_some_and(|(of, _)| of == name);
    let cores = threads.filter(|path| fs::read_to_string(path.join("comm")).is_ok_and(|comm| is_core(&comm)));
    let list = |status: String| {
        let line = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        line.expect("it is listed").trim().to_owned()
    };
    cores.map(|path| list(fs::read_to_string(path.join("status")).expect("a status"))).collect()
}

fn start(name: &str, mut config: CoresConfig) -> Cores {
    config.name = name.to_owned();
    config.spin = Spin::Never;
    Cores::start(&config).expect("cores start")
}

#[test]
fn a_core_is_pinned_unless_the_process_shares_its_cpus() {
    if !is_alone() {
        return;
    }
    let (cpus, all) = (available_cpus(), fs::read_to_string("/proc/thread-self/status").expect("a status"));
    let all = all.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).expect("a list").trim();
    let last = *cpus.last().expect("this runs on one");
    let (pinned, moving) =
        (start("pinned", CoresConfig::on([last])), start("moving", CoresConfig::unpinned(1)));
    assert_eq!(allowed("pinned"), [last.to_string()]);
    assert_eq!(allowed("moving"), [all]);
    assert_eq!((pinned.count(), moving.count()), (1, 1));
}

/// Several members on one machine must not all place their cores on CPU 0.
#[test]
fn cores_start_on_the_cpu_that_the_scheduler_chose() {
    if !is_alone() {
        return;
    }
    let cpus = available_cpus();
    for &cpu in &cpus {
        let begins_here = || {
            pin_current_thread(cpu).expect("it is available");
            unpin_current_thread(&cpus);
            // The thread stays on this CPU unless the scheduler moves it at this moment.
            CoresConfig::here(1).cpus == [cpu] && CoresConfig::default().cpus[0] == cpu
        };
        let thread = || (0..100).any(|_| begins_here());
        assert!(std::thread::scope(|scope| scope.spawn(thread).join().expect("no panic")), "CPU {cpu}");
    }
    assert_eq!(CoresConfig::first(1).cpus, cpus[..1]);
    assert_eq!(CoresConfig::here(usize::MAX).cpus.len(), cpus.len());
}

#[test]
fn cores_stay_on_the_cpus_that_the_process_is_bound_to() {
    if !is_alone() {
        return;
    }
    let last = *available_cpus().last().expect("this runs on one");
    let bound = move || {
        pin_current_thread(last).expect("it is available");
        let chosen =
            [CoresConfig::default(), CoresConfig::here(9), CoresConfig::unpinned(9), CoresConfig::first(9)];
        let cores = start("bound", CoresConfig::unpinned(1));
        (chosen.map(|config| config.cpus), allowed("bound"), cores.count())
    };
    let (chosen, allowed, count) = std::thread::spawn(bound).join().expect("no panic");
    assert!(chosen.iter().all(|cpus| *cpus == [last]), "{chosen:?}");
    assert_eq!((allowed, count), (vec![last.to_string()], 1));
}
