//! Lets signals end the program in a container.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;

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
