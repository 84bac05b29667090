//! Cleans up when a signal ends the process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGXFSZ};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// Makes a write beyond `ulimit -f` fail like one to a full disk. Otherwise its signal would kill the process.
pub(crate) fn survive_file_size_limit() {
    let _ = signal_hook::flag::register(SIGXFSZ, Arc::default());
}

/// A value that is dropped before the process dies of a signal. The signal waits while the value is locked.
pub(crate) struct DroppedAtSignal<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> DroppedAtSignal<T> {
    /// The value is made only once signals are caught.
    pub(crate) fn new(make: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        let ignored = ignored_signals();
        let caught =
            [SIGHUP, SIGINT, SIGQUIT, SIGTERM].into_iter().filter(|signal| ignored >> (signal - 1) & 1 == 0);
        let mut signals = Signals::new(caught)?;
        let own = Self(Arc::new(Mutex::new(Some(make()?))));
        let shared = Self(Arc::clone(&own.0));
        thread::Builder::new().spawn(move || {
            if let Some(signal) = signals.forever().next() {
                let mut value = shared.lock();
                *value = None;
                let _ = emulate_default_handler(signal);
            }
        })?;
        Ok(own)
    }
}

impl<T> DroppedAtSignal<T> {
    /// The value is `Some` unless the caller has taken it.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Drop for DroppedAtSignal<T> {
    fn drop(&mut self) {
        *self.lock() = None;
    }
}

/// A bit for each signal that stays ignored, as under `nohup`.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
