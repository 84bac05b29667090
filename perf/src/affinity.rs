//! Available CPUs, and pinning threads to them.

use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Leader and followers run on two cores.
const DEFAULT_CORES: usize = 2;

/// The default of `--cores`: the first CPUs that this process may use.
#[must_use]
pub fn default_cores() -> &'static str {
    static CORES: LazyLock<String> = LazyLock::new(|| {
        let allowed = allowed().unwrap_or_else(|_| vec![0, 1]);
        let first: Vec<String> = allowed.iter().take(DEFAULT_CORES).map(ToString::to_string).collect();
        first.join(",")
    });
    &CORES
}

/// The CPUs that this process may use, in their order.
pub(crate) fn allowed() -> Result<Vec<usize>> {
    let allowed = sched_getaffinity(None).context("cannot ask which cores this process may use")?;
    Ok((0..CpuSet::MAX_CPU).filter(|&core| allowed.is_set(core)).collect())
}

/// Returns an error for cores that this process may not use.
pub fn check(cores: &[usize]) -> Result<()> {
    ensure!(!cores.is_empty(), "--cores names no core: give a list such as 0,1");
    let known = allowed()?;
    for (at, core) in cores.iter().enumerate() {
        ensure!(
            known.contains(core),
            "core {core} of --cores does not exist or may not be used here: choose from {known:?}"
        );
        ensure!(!cores[..at].contains(core), "--cores names core {core} twice: name each once");
    }
    Ok(())
}

/// Pins the calling thread to `core`.
pub fn pin(core: usize) -> Result<()> {
    stay_on(&[core])
}

/// Keeps the calling thread, and all threads that it starts from now on, on `cores`.
pub fn stay_on(cores: &[usize]) -> Result<()> {
    let mut set = CpuSet::new();
    cores.iter().for_each(|&core| set.set(core));
    sched_setaffinity(None, &set).with_context(|| format!("cannot keep a thread on the cores {cores:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_what_the_process_may_use() {
        let cores: Vec<usize> =
            default_cores().split(',').map(|core| core.parse().expect("a number")).collect();
        check(&cores).expect("they may be used");
    }

    #[test]
    fn cores_that_do_not_exist_are_refused() {
        assert!(check(&[CpuSet::MAX_CPU + 1]).is_err());
        assert!(check(&[]).is_err());
        assert!(check(&[0, 0]).expect_err("named twice").to_string().contains("twice"));
    }
}
