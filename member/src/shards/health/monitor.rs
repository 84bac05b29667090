//! What this member can testify about the members that it does not hear. Each of its reports carries this testimony.
//!
//! A recovery acts on the testimony of all members together: see [`evidence`](crate::shards::control::evidence).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Config;
use crate::rules::Rule;
use crate::wire::ids::MemberId;
use crate::wire::report::Unheard;

/// A member counts as stopped after its host has refused all connections for this time, and for `STOP_ELECTIONS_MIN` election
/// timeouts. A restart takes less.
const STOP_TIME_MIN: Duration = Duration::from_secs(5);
const STOP_ELECTIONS_MIN: u32 = 5;

/// A member counts as silent this many election timeouts later, so that a member that was killed counts as stopped first.
const SILENCE_ELECTIONS_EXTRA: u32 = 2;

/// A monitor restarts its timers after a pause of its own that is longer than the stop time divided by this.
const PAUSE_DIVISOR: u32 = 5;

/// The state of this member's connections to another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Connectivity {
    /// A connection is up, or a report has arrived within an election timeout.
    Up,
    /// The last dial was refused, so the host runs and nothing listens at the port.
    Refused,
    /// The dials time out or fail in another way, as in a partition or after a power cut.
    Down,
}

/// A period in which a member has not been heard.
#[derive(Clone, Copy)]
struct Outage {
    began: Duration,
    /// The time since which every dial has been refused.
    refused_since: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Monitor {
    outages: BTreeMap<MemberId, Outage>,
    observed_at: Duration,
}

fn stop_time(config: &Config) -> Duration {
    STOP_TIME_MIN.max(config.election_timeout * STOP_ELECTIONS_MIN)
}

/// After this time a monitor has decided whether a member that it does not hear is stopped or only silent.
pub(crate) fn silence_time(config: &Config) -> Duration {
    stop_time(config) + config.election_timeout * SILENCE_ELECTIONS_EXTRA
}

impl Monitor {
    /// Takes the connectivity to each other member, and returns the testimony for the next report.
    pub(crate) fn observe(
        &mut self,
        config: &Config,
        others: impl Iterator<Item = (MemberId, Connectivity)>,
        now: Duration,
    ) -> Vec<Unheard> {
        // A member that was paused has not listened, so that time is no evidence.
        if now > self.observed_at + stop_time(config) / PAUSE_DIVISOR {
            self.outages.clear();
        }
        self.observed_at = now;

        let mut outages = BTreeMap::new();
        for (member, connectivity) in others.filter(|(_, it)| *it != Connectivity::Up) {
            let mut outage =
                self.outages.get(&member).copied().unwrap_or(Outage { began: now, refused_since: None });
            outage.refused_since = match connectivity {
                Connectivity::Refused => outage.refused_since.or(Some(now)),
                _ => None,
            };
            outages.insert(member, outage);
        }
        self.outages = outages;

        let has_lasted = |since: Duration, time| now >= since + time || !Rule::OutageMustLast.holds();
        let testify = |(member, outage): (&MemberId, &Outage)| {
            let is_stopped = outage.refused_since.is_some_and(|since| has_lasted(since, stop_time(config)));
            let is_silent = is_stopped || has_lasted(outage.began, silence_time(config));
            Unheard { member: member.0, is_silent, is_stopped }
        };
        self.outages.iter().map(testify).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Connectivity::{Down, Refused, Up};
    use super::*;

    /// Observes member 2 once in each of these seconds. Returns whether it then counts as silent, and whether as stopped.
    fn watch(
        monitor: &mut Monitor,
        connectivity: Connectivity,
        seconds: impl Iterator<Item = u64>,
    ) -> Option<(bool, bool)> {
        let config = Config::new("shop", "http://a:1", ["http://b:1"]);
        let mut testimony = Vec::new();
        for second in seconds {
            testimony = monitor.observe(
                &config,
                [(MemberId(2), connectivity)].into_iter(),
                Duration::from_secs(second),
            );
        }
        testimony.first().map(|it| (it.is_silent, it.is_stopped))
    }

    #[test]
    fn a_member_is_stopped_only_while_all_dials_have_been_refused_for_long() {
        let monitor = &mut Monitor::default();
        assert_eq!(watch(monitor, Refused, 0..5), Some((false, false)));
        assert_eq!(watch(monitor, Refused, 5..6), Some((true, true)));
        assert_eq!(watch(monitor, Down, 6..8), Some((true, false)));
        assert_eq!(watch(monitor, Refused, 8..13), Some((true, false)));
        assert_eq!(watch(monitor, Up, 13..14), None);
        assert_eq!(watch(monitor, Refused, 14..19), Some((false, false)));
    }

    #[test]
    fn the_time_before_a_start_or_in_a_pause_is_no_silence() {
        let monitor = &mut Monitor::default();
        assert_eq!(watch(monitor, Down, 100..107), Some((false, false)));
        assert_eq!(watch(monitor, Down, 200..207), Some((false, false)));
        assert_eq!(watch(monitor, Down, 207..208), Some((true, false)));
    }
}
