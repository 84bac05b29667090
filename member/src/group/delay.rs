//! Measures how long a write typically waits at this member: for an fsync, or for a thread that is paused.

use std::mem;
use std::time::Duration;

use crate::rules::Rule;

/// The delay is the median of this many periods, so a single slow fsync does not raise it.
const PERIODS: usize = 5;

/// The median misses pauses that are long and far apart. So the delay is at least this after two such pauses within `PAUSE_MEMORY`,
/// until that time has passed without another one.
const LONG_PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MEMORY: Duration = Duration::from_secs(30);

/// Intervals in which writes had to wait.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stalls {
    seconds: f64,
    squared_seconds: f64,
}

impl Stalls {
    pub(crate) fn add(&mut self, stall: Duration) {
        let seconds = stall.as_secs_f64();
        self.merge(Self { seconds, squared_seconds: seconds * seconds });
    }

    fn merge(&mut self, other: Self) {
        self.seconds += other.seconds;
        self.squared_seconds += other.squared_seconds;
    }

    /// The mean length of the stalls. Each one is weighted by its length, because a long stall meets more writes.
    fn typical(self) -> Duration {
        Duration::from_secs_f64(self.squared_seconds / self.seconds)
    }
}

pub(crate) struct DelayMeter {
    period: Duration,
    period_end: Duration,
    /// The stalls of the current period.
    stalls: Stalls,
    /// The typical stall of each earlier period, the latest first.
    history: [Duration; PERIODS],
    /// True if a long pause has ended since the last tick.
    was_paused: bool,
    /// When the last long pause ended, unless it is forgotten.
    paused_at: Option<Duration>,
    do_pauses_recur: bool,
}

impl DelayMeter {
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            period_end: Duration::ZERO,
            stalls: Stalls::default(),
            history: Default::default(),
            was_paused: false,
            paused_at: None,
            do_pauses_recur: false,
        }
    }

    pub(crate) fn note_stall(&mut self, stall: Duration) {
        self.stalls.add(stall);
    }

    pub(crate) fn note_pause(&mut self, pause: Duration) {
        self.note_stall(pause);
        self.was_paused |= pause >= LONG_PAUSE && Rule::LongPausesAreRemembered.holds();
    }

    /// Adds the fsyncs since the last call. A period lasts until it has a stall, because an idle disk is probed only now and then.
    pub(crate) fn tick(&mut self, syncs: Stalls, now: Duration) {
        if self.paused_at.take_if(|time| now >= *time + PAUSE_MEMORY).is_some() {
            self.do_pauses_recur = false;
        }
        if mem::take(&mut self.was_paused) {
            self.do_pauses_recur = self.paused_at.replace(now).is_some();
        }
        self.stalls.merge(syncs);
        if now >= self.period_end && self.stalls.seconds > 0.0 {
            self.period_end = now + self.period;
            self.history.rotate_right(1);
            self.history[0] = mem::take(&mut self.stalls).typical();
        }
    }

    pub(crate) fn delay(&self) -> Duration {
        let mut sorted = self.history;
        sorted.sort_unstable();
        let median = sorted[PERIODS / 2];
        if self.do_pauses_recur { median.max(LONG_PAUSE) } else { median }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay in milliseconds after each period with these stalls.
    fn delays(periods: &[&[u64]]) -> Vec<u128> {
        let mut meter = DelayMeter::new(Duration::from_secs(1));
        let mut delays = Vec::new();
        for (stalls, second) in periods.iter().zip(0..) {
            for stall in *stalls {
                meter.note_stall(Duration::from_millis(*stall));
            }
            meter.tick(Stalls::default(), Duration::from_secs(second));
            delays.push(meter.delay().as_millis());
        }
        delays
    }

    #[test]
    fn the_delay_rises_and_falls_after_three_periods() {
        let slow: &[u64] = &[500];
        let fast: &[u64] = &[125];
        assert_eq!(delays(&[slow, slow, &[], slow, fast, fast, fast]), [0, 0, 0, 500, 500, 500, 125]);
    }

    #[test]
    fn the_second_long_pause_raises_the_delay_until_both_are_forgotten() {
        let mut meter = DelayMeter::new(Duration::from_secs(1));
        let is_raised = |second: &u64| {
            let is_paused = [10, 50, 60].contains(second);
            meter.note_pause(if is_paused { LONG_PAUSE } else { Duration::from_millis(1) });
            meter.tick(Stalls::default(), Duration::from_secs(*second));
            meter.delay() == LONG_PAUSE
        };
        assert_eq!(Vec::from_iter((0..100).filter(is_raised)), Vec::from_iter(60..90));
    }

    #[test]
    fn many_quick_fsyncs_do_not_hide_a_long_pause() {
        let mut stalls = vec![1; 100];
        stalls.push(700);
        assert!(delays(&[&stalls[..]; 3])[2] > 600);
    }
}
