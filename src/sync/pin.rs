//! CPU affinity of threads.

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

/// A thread cannot be pinned to this CPU, because it does not exist or this process may not use it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("CPU {cpu} does not exist or is not allowed for this process; choose from {available:?}")]
pub struct PinError {
    /// The requested CPU.
    pub cpu: usize,
    /// The CPUs that this process may use.
    pub available: Vec<usize>,
}

/// The CPUs that the current thread may run on, in ascending order.
pub fn available_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return vec![0] };
    (0..CpuSet::MAX_CPU).filter(|&cpu| set.is_set(cpu)).collect()
}

/// [`available_cpus`], starting with the current CPU. The scheduler places new processes on idle CPUs, so
/// programs that take the first CPUs of this list take different CPUs.
pub(crate) fn available_cpus_from_here() -> Vec<usize> {
    let (here, mut cpus) = (sched_getcpu(), available_cpus());
    // The current CPU may be missing if the thread has moved since.
    let at = cpus.iter().position(|&cpu| cpu == here).unwrap_or_default();
    cpus.rotate_left(at);
    cpus
}

/// Pins the current thread to one CPU.
///
/// # Errors
/// If the CPU does not exist or is not allowed here.
pub fn pin_current_thread(cpu: usize) -> Result<(), PinError> {
    let error = || PinError { cpu, available: available_cpus() };
    if cpu >= CpuSet::MAX_CPU {
        return Err(error());
    }
    let mut set = CpuSet::new();
    set.set(cpu);
    sched_setaffinity(None, &set).map_err(|_| error())
}

/// Lets the current thread run on `cpus`, if possible. A thread inherits the affinity of the thread that
/// starts it.
pub fn unpin_current_thread(cpus: &[usize]) {
    let mut set = CpuSet::new();
    cpus.iter().filter(|&&cpu| cpu < CpuSet::MAX_CPU).for_each(|&cpu| set.set(cpu));
    let _ = sched_setaffinity(None, &set);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_cpus_start_with_the_current_one() {
        let all = available_cpus();
        for &cpu in &all {
            // Pin a separate thread, because pinning lasts.
            let first = std::thread::spawn(move || {
                pin_current_thread(cpu).expect("it is available");
                sched_getcpu()
            });
            assert_eq!(first.join().expect("no panic"), cpu);
        }
        let mut found = available_cpus_from_here();
        found.sort_unstable();
        assert_eq!(found, all);
        assert!((0..100).any(|_| available_cpus_from_here()[0] == sched_getcpu()));
    }
}
