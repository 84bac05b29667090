//! Lets signals end the program in a container, and lets a command clean up before it exits.

use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use std::{process, thread};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::{register_conditional_shutdown, register_usize};
use signal_hook::low_level::emulate_default_handler;

use crate::output::complain;

/// A long wait calls [`check`] at this interval.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The signal that [`deferring`] has caught, or zero.
static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// False once [`deferring`] handles the signals.
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Makes SIGTERM, SIGINT and SIGHUP end process 1, for which the kernel discards signals without a handler. The exit
/// status is 128 plus the signal, as a shell reports it for other processes.
///
/// # Errors
/// If a handler cannot be installed.
pub fn end_process_1() -> Result<()> {
    if process::id() == 1 {
        for signal in [SIGTERM, SIGINT, SIGHUP] {
            register_conditional_shutdown(signal, 128 + signal, Arc::clone(&ENDS_AT_ONCE))
                .context("cannot handle signals")?;
        }
    }
    Ok(())
}

/// Runs the program's last `command`, and defers the signals until it has returned, so that it reports its results and its
/// destructors run. The command must call [`check`] while it waits.
///
/// # Errors
/// Those of the command, unless a signal ends the program.
pub fn deferring(command: impl FnOnce() -> Result<()>) -> Result<()> {
    // Other processes may have been told to ignore SIGHUP.
    let hangup = (process::id() == 1).then_some(SIGHUP);
    for signal in [SIGINT, SIGTERM].into_iter().chain(hangup) {
        register_usize(signal, Arc::clone(&CAUGHT), signal as usize).context("cannot handle signals")?;
    }
    ENDS_AT_ONCE.store(false, Ordering::SeqCst);
    let outcome = command();
    let signal = CAUGHT.load(Ordering::Relaxed) as i32;
    if signal == 0 {
        return outcome;
    }
    if let Err(error) = outcome {
        complain("raftring-perf", format_args!("{error:#}"));
    }
    if process::id() == 1 {
        process::exit(128 + signal);
    }
    Ok(emulate_default_handler(signal)?)
}

/// Fails if a signal has been deferred.
pub fn check() -> Result<()> {
    ensure!(CAUGHT.load(Ordering::Relaxed) == 0, "interrupted by a signal");
    Ok(())
}

/// Sleeps for `time`, and fails early if a signal has been deferred.
pub fn sleep(time: Duration) -> Result<()> {
    let began = Instant::now();
    while let Some(left) = time.checked_sub(began.elapsed()) {
        check()?;
        thread::sleep(left.min(CHECK_INTERVAL));
    }
    Ok(())
}

/// Runs a child process to its end. After a deferred signal it asks the child to stop, waits for that, and fails.
pub fn run_child(command: &mut Command) -> Result<ExitStatus> {
    let mut child =
        command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    loop {
        if let Some(status) = child.try_wait()? {
            return check().map(|()| status);
        }
        if let Err(interrupted) = sleep(CHECK_INTERVAL) {
            kill_process(Pid::from_child(&child), Signal::TERM)?;
            child.wait()?;
            return Err(interrupted);
        }
    }
}
