//! Direct system calls of cores and sending threads.
#![allow(unsafe_code, reason = "direct system calls")]

use std::io;

use io_uring::{IoUring, opcode};

/// Checks that a ring can complete an operation: it may be refused at its first use (by seccomp), and monoio would
/// wait forever. DEFER_TASKRUN, which cores do not use, is there since Linux 6.1, the oldest supported kernel.
pub(crate) fn probe_ring() -> io::Result<()> {
    let mut ring: IoUring = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(2)?;
    // SAFETY: a NOP has no buffers that would have to outlive it.
    unsafe {
        let _ = ring.submission().push(&opcode::Nop::new().build());
    }
    ring.submit_and_wait(1).map(drop)
}

/// Blocks SIGPIPE on the calling thread. A `writev` to a reset connection sends that signal to the thread that writes, and by default
/// it ends the process. The signal stays pending here, whatever the application does with its disposition.
pub(crate) fn block_sigpipe() {
    // SAFETY: `signals` is valid for all three calls, and `sigemptyset` initialises it. Only this thread's mask changes.
    unsafe {
        let mut signals: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut signals);
        libc::sigaddset(&raw mut signals, libc::SIGPIPE);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const signals, std::ptr::null_mut());
    }
}

/// How often the kernel has preempted this thread. Returns 0 if a sandbox refuses the call.
pub(crate) fn count_preemptions() -> u64 {
    // SAFETY: `rusage` consists of integers, so zeros are a valid value. The call only writes to that local value.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage
    };
    usage.ru_nivcsw as u64
}
