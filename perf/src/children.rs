//! Starts child processes that never outlive this one. A load that went on would disturb the next measurement.
#![allow(unsafe_code, reason = "only a hook between fork and exec can tie any program to its parent")]

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

/// Like [`Command::new`]. The kernel kills the child when the thread that has started it exits, also after `kill -9`.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let parent = getpid();
    let tie = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have exited before that call.
        if getppid() == Some(parent) { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    let mut command = Command::new(program);
    // SAFETY: The hook makes two system calls. It neither allocates nor takes a lock, so it may run after a fork.
    unsafe { command.pre_exec(tie) };
    command
}
