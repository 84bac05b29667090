//! Ends the sleeps of a paced load on time.
//!
//! A sleep ends tens of microseconds late, above all on a virtual machine. Latencies count from the time at which a proposal was
//! due, so that delay would count against the transport. An alarm rings early by its usual delay, and busy-waits for the rest.

use std::num::NonZeroU64;

use rustix::thread::set_current_timer_slack;

use crate::measure::meter::Meter;

/// The estimate of the delay moves by this many nanoseconds after each sleep, so it settles at the median.
const STEP: u64 = 500;

/// An alarm rings early by at most this part of its sleep, which bounds the time that it busy-waits.
const SLEEP_PER_LEAD: u64 = 4;

/// The alarm of the calling thread.
pub(super) struct Alarm {
    /// How late a sleep usually ends, in nanoseconds.
    delay: u64,
}

impl Alarm {
    pub(super) fn new() -> Self {
        // By default the kernel may add 50 us. If this fails, the load is late, and the report says so.
        let _ = set_current_timer_slack(NonZeroU64::new(1));
        Self { delay: 0 }
    }

    pub(super) fn wait_until(&mut self, meter: &Meter, due: u64) {
        let lead = self.lead(due.saturating_sub(meter.clock.now()));
        meter.sleep_until(due - lead);
        self.learn(meter.clock.now() - (due - lead));
        while meter.clock.now() < due {
            std::hint::spin_loop();
        }
    }

    fn lead(&self, sleep: u64) -> u64 {
        self.delay.min(sleep / SLEEP_PER_LEAD)
    }

    const fn learn(&mut self, delay: u64) {
        self.delay = if delay > self.delay { self.delay + STEP } else { self.delay.saturating_sub(STEP) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lead_is_the_usual_delay_and_a_small_part_of_the_sleep() {
        let mut alarm = Alarm { delay: 0 };
        for delay in [29_000, 30_000, 5_000_000].into_iter().cycle().take(900) {
            alarm.learn(delay);
        }
        assert!((29_000..=31_000).contains(&alarm.lead(1_000_000)), "{}", alarm.delay);
        assert_eq!(alarm.lead(40_000), 10_000);
    }
}
