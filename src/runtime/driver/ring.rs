//! Creates a core's io_uring, or explains why the kernel refuses it.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use io_uring::IoUring;
use monoio::{IoUringDriver, Runtime, RuntimeBuilder};

use super::sys;
use crate::error::StartError;

/// monoio's minimum. If memory is scarce, cores are started with smaller rings, down to this size.
pub(crate) const ENTRIES_MIN: u32 = 256;

pub(crate) const ENTRIES_MAX: u32 = 32_768;

/// Memory of a ring: one submission, its index and two completions per entry, and two pages.
const fn ring_bytes(entries: u32) -> u64 {
    entries.next_power_of_two() as u64 * (64 + 4 + 2 * 16) + (8 << 10)
}

fn locked_memory_max() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Memlock).current
}

/// Creates the ring of the current thread.
///
/// COOP_TASKRUN: the kernel completes operations at the thread's next system call instead of interrupting it.
/// DEFER_TASKRUN would do so only in calls that wait for events, which monoio does not make while a task is ready.
pub(super) fn build(entries: u32) -> Result<Runtime<IoUringDriver>, StartError> {
    let build = || {
        let mut ring = IoUring::builder();
        ring.setup_coop_taskrun().setup_single_issuer();
        RuntimeBuilder::<IoUringDriver>::new().with_entries(entries).uring_builder(ring).build()
    };
    let is_held = if entries > ENTRIES_MIN { |_: &io::Error| false } else { is_out_of_memory };
    until_released(build, is_held).map_err(unavailable)
}

/// Checks that this process may use io_uring.
pub(crate) fn check() -> Result<(), StartError> {
    // On a separate thread: tearing down a ring interrupts later system calls of the thread that used it.
    let checked = thread::Builder::new().spawn(|| until_released(sys::probe_ring, is_out_of_memory));
    let checked = checked.map_err(StartError::System)?.join();
    checked.unwrap_or_else(|_| Err(io::ErrorKind::Other.into())).map_err(unavailable)
}

/// Retries `attempt` while a resource `is_held`, for up to 250 ms: the kernel releases the memory and the
/// sockets of a closed ring, or of a killed process, asynchronously. A resource that is held for longer
/// belongs to another process.
pub(crate) fn until_released<T>(
    attempt: impl Fn() -> io::Result<T>,
    is_held: fn(&io::Error) -> bool,
) -> io::Result<T> {
    let until = Instant::now() + Duration::from_millis(250);
    loop {
        match attempt() {
            Err(error) if is_held(&error) && Instant::now() < until => {
                thread::sleep(Duration::from_millis(5))
            }
            result => return result,
        }
    }
}

pub(crate) fn is_out_of_memory(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOMEM)
}

fn unavailable(error: io::Error) -> StartError {
    let sysctl = |name| std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default();
    let group = sysctl("io_uring_group").trim().parse().ok();
    let mut groups = rustix::process::getgroups().unwrap_or_default();
    groups.push(rustix::process::getegid());
    let is_member = groups.iter().any(|id| Some(id.as_raw()) == group);
    let advice = advice(&error, sysctl("io_uring_disabled").trim(), group, is_member, locked_memory_max());
    StartError::RingUnavailable { error, advice }
}

/// Explains an error and how to fix it. The sysctl `kernel.io_uring_disabled` is 0 if all processes may use io_uring, 1
/// if only privileged ones and those of `group` may, and 2 if none may.
fn advice(
    error: &io::Error,
    disabled: &str,
    group: Option<u32>,
    is_member: bool,
    locked_memory_max: Option<u64>,
) -> String {
    const ENABLE: &str = "set the sysctl kernel.io_uring_disabled to 0";
    const LOCKED: &str = "raise it (ulimit -l, or LimitMEMLOCK= in a systemd unit)";
    const MEMORY: &str = "the machine or this process's memory cgroup is out of memory: raise the cgroup's \
                          memory.max, or start fewer cores";
    let advice = match (error.raw_os_error(), locked_memory_max) {
        (Some(libc::EPERM | libc::EACCES), _) if disabled == "2" => {
            &format!("io_uring is disabled for all processes: {ENABLE}")
        }
        (Some(libc::EPERM | libc::EACCES), _) if disabled == "1" && !is_member => {
            let fix = match group {
                None => "set the sysctl kernel.io_uring_group to the id of a group of this process",
                Some(group) => &format!(
                    "run this process in group {group}, which kernel.io_uring_group allows to use io_uring"
                ),
            };
            &format!("io_uring is disabled for processes without CAP_SYS_ADMIN: {fix}, or {ENABLE}")
        }
        (Some(libc::EPERM | libc::EACCES | libc::ENOSYS), _) => {
            "a seccomp filter or the kernel's build forbids it: allow the system calls io_uring_setup, \
             io_uring_enter and io_uring_register (in a container: its seccomp profile)"
        }
        (Some(libc::ENOMEM), None) => MEMORY,
        (Some(libc::ENOMEM), Some(limit)) if limit < ring_bytes(ENTRIES_MIN) => &format!(
            "the limit on locked memory is {} KiB, and a core needs {}: {LOCKED}",
            limit >> 10,
            ring_bytes(ENTRIES_MIN) >> 10
        ),
        (Some(libc::ENOMEM), Some(limit)) => &format!(
            "either the processes of this user have reached their common limit of {} KiB of locked memory: \
             {LOCKED}; or {MEMORY}",
            limit >> 10
        ),
        (Some(libc::EMFILE | libc::ENFILE), _) => "out of file descriptors: raise the limit (ulimit -n)",
        (Some(libc::EINVAL), _) => "the kernel does not support the required ring flags: run 6.1 or newer",
        _ => "see the kernel's message",
    };
    advice.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_known_error_has_advice_on_how_to_fix_it() {
        let advice = |errno, disabled, group, locked_memory_max| {
            let error = io::Error::from_raw_os_error(errno);
            advice(&error, disabled, group, group == Some(5), locked_memory_max)
        };
        assert!(advice(libc::EPERM, "2", Some(7), None).contains("kernel.io_uring_disabled to 0"));
        assert!(advice(libc::EPERM, "1", None, None).contains("kernel.io_uring_group to the id of a group"));
        assert!(advice(libc::EPERM, "1", Some(7), None).contains("run this process in group 7"));
        assert!(advice(libc::EPERM, "1", Some(5), None).contains("seccomp"), "its group may use io_uring");
        assert!(advice(libc::EPERM, "0", None, None).contains("seccomp"));
        assert!(advice(libc::ENOSYS, "", None, None).contains("seccomp"));
        assert!(advice(libc::EMFILE, "0", None, None).contains("ulimit -n"));

        let unlimited = advice(libc::ENOMEM, "0", None, None);
        assert!(unlimited.contains("memory.max") && !unlimited.contains("ulimit"), "{unlimited}");
        let too_low = advice(libc::ENOMEM, "0", None, Some(16 << 10));
        assert!(too_low.contains("is 16 KiB") && !too_low.contains("memory.max"), "{too_low}");
        let either = advice(libc::ENOMEM, "0", None, Some(8 << 20));
        assert!(either.contains("8192 KiB") && either.contains("memory.max"), "{either}");
    }
}
