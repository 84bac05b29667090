//! Why members do not connect.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use raftring::{Event, Level, Observer};

use crate::measure::player;

/// The first event of the highest level that the members of a run have reported, if it is a warning or an error.
#[derive(Clone, Default)]
pub struct Causes(Arc<Mutex<Option<(Level, String)>>>);

impl Causes {
    /// An observer for the members.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn Observer> {
        let causes = self.clone();
        Arc::new(move |event: &Event| {
            let level = event.level();
            // Busy processors delay probes, which then find wrong clocks.
            if level <= Level::Warn && !matches!(event, Event::ProbeWarning { .. }) {
                let mut first = causes.lock();
                if first.as_ref().is_none_or(|(known, _)| level < *known) {
                    *first = Some((level, event.to_string()));
                }
            }
        })
    }

    /// Waits until members have connected. An error of one of them ends the wait.
    ///
    /// # Errors
    /// If they do not connect, with the cause.
    pub fn wait_until(&self, what: &str, timeout: Duration, mut is_done: impl FnMut() -> bool) -> Result<()> {
        let has_failed = || self.lock().as_ref().is_some_and(|(level, _)| *level == Level::Error);
        let waited = player::wait_until(what, timeout, || has_failed() || is_done());
        let error = match waited {
            Ok(()) if has_failed() => anyhow!("a member failed before {what}"),
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        match &*self.lock() {
            Some((_, cause)) => bail!("{error}: {cause}"),
            None => {
                bail!("{error}: no member reports an error, so other programs may keep the processors busy")
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Level, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_worst_events_is_the_cause() {
        let causes = Causes::default();
        let observer = causes.observer();
        let wait =
            |timeout| causes.wait_until("all connect", timeout, || false).expect_err("never").to_string();
        observer.event(&Event::EpollInUse { advice: "a setting".to_owned() });
        assert!(wait(Duration::ZERO).contains("all connect: no member reports an error"));
        for error in ["out of file descriptors", "another one"] {
            observer.event(&Event::ListenerFailed { error: error.to_owned() });
        }
        let error = wait(Duration::from_secs(3600));
        assert!(error.contains("out of file descriptors"), "{error}");
    }
}
