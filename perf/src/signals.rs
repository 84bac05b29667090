//! Lets signals end the program in a container, and lets a command clean up before it exits.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::{register_conditional_shutdown, register_usize};
use signal_hook::low_level::emulate_default_handler;

/// A long wait calls [`check`] at this interval.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The signal that [`deferring`] has caught, or zero.
static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Makes SIGTERM, SIGINT and SIGHUP end process 1, for which the kernel discards signals without a handler. The exit
/// status is 128 plus the signal, as a shell reports it for other processes.
///
/// # Errors
/// If a handler cannot be installed.
pub fn end_process_1() -> Result<()> {
    if std::process::id() == 1 {
        for signal in [SIGTERM, SIGINT, SIGHUP] {
            register_conditional_shutdown(signal, 128 + signal, Arc::new(AtomicBool::new(true)))
                .context("cannot handle signals")?;
        }
    }
    Ok(())
}

/// Runs the program's last `command`, and defers SIGINT and SIGTERM until it has returned, so that its destructors run.
/// The command must call [`check`] while it waits.
pub(crate) fn deferring(command: impl FnOnce() -> Result<()>) -> Result<()> {
    for signal in [SIGINT, SIGTERM] {
        register_usize(signal, Arc::clone(&CAUGHT), signal as usize).context("cannot handle signals")?;
    }
    let outcome = command();
    match CAUGHT.load(Ordering::Relaxed) {
        0 => outcome,
        signal => Ok(emulate_default_handler(signal as i32)?),
    }
}

/// Fails if a signal has been deferred.
pub(crate) fn check() -> Result<()> {
    ensure!(CAUGHT.load(Ordering::Relaxed) == 0, "interrupted by a signal");
    Ok(())
}

/// Sleeps for `time`, and fails early if a signal has been deferred.
pub(crate) fn sleep(time: Duration) -> Result<()> {
    let began = Instant::now();
    while let Some(left) = time.checked_sub(began.elapsed()) {
        check()?;
        thread::sleep(left.min(CHECK_INTERVAL));
    }
    Ok(())
}
