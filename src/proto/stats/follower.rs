//! A leader's statistics of its followers.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::id::MemberId;

/// Latency of the `MsgApp`s to one follower, and the number of failures.
///
/// As in rafthttp, a success is each frame of the `msgapp` stream except link heartbeats, whether or not the
/// follower accepts the entries, and each `POST /raft` of a `MsgApp`.
#[derive(Clone, Debug, PartialEq)]
pub struct FollowerStats {
    success: u64,
    fail: u64,
    /// All in milliseconds.
    current: f64,
    minimum: f64,
    maximum: f64,
    sum: f64,
    sum_of_squares: f64,
}

/// Initial value of `minimum`, in milliseconds: etcd's 2^63.
pub const MINIMUM_START: f64 = (1_u64 << 63) as f64;

impl FollowerStats {
    /// Statistics before the first message.
    pub const fn new() -> Self {
        Self {
            success: 0,
            fail: 0,
            current: 0.0,
            minimum: MINIMUM_START,
            maximum: 0.0,
            sum: 0.0,
            sum_of_squares: 0.0,
        }
    }

    /// `count` messages were sent together, which took `took`. Does nothing if `count` is 0.
    pub const fn success(&mut self, count: u64, took: Duration) {
        if count == 0 {
            return;
        }
        let ms = took.as_secs_f64() * 1_000.0;
        self.success += count;
        self.current = ms;
        self.minimum = self.minimum.min(ms);
        self.maximum = self.maximum.max(ms);
        self.sum += ms * count as f64;
        self.sum_of_squares += ms * ms * count as f64;
    }

    /// Merges statistics that were recorded elsewhere, later than these.
    pub const fn add(&mut self, later: &Self) {
        if later.success > 0 {
            self.success += later.success;
            self.current = later.current;
            self.minimum = self.minimum.min(later.minimum);
            self.maximum = self.maximum.max(later.maximum);
            self.sum += later.sum;
            self.sum_of_squares += later.sum_of_squares;
        }
        self.fail += later.fail;
    }

    /// A message was not sent.
    pub const fn fail(&mut self) {
        self.fail += 1;
    }

    /// Number of messages sent.
    pub const fn success_count(&self) -> u64 {
        self.success
    }

    /// Number of messages that failed.
    pub const fn fail_count(&self) -> u64 {
        self.fail
    }

    /// Latency of the last message in milliseconds; 0 before the first.
    pub const fn current(&self) -> f64 {
        self.current
    }

    /// Minimum latency in milliseconds; 2^63 before the first message.
    pub const fn minimum(&self) -> f64 {
        self.minimum
    }

    /// Maximum latency in milliseconds.
    pub const fn maximum(&self) -> f64 {
        self.maximum
    }

    /// Average latency in milliseconds; 0 before the first message. Rounding errors never move it outside of
    /// minimum and maximum.
    pub fn average(&self) -> f64 {
        if self.success == 0 {
            return 0.0;
        }
        (self.sum / self.success as f64).max(self.minimum).min(self.maximum)
    }

    /// Standard deviation in milliseconds; rounding errors never make it negative.
    pub fn standard_deviation(&self) -> f64 {
        if self.success == 0 {
            return 0.0;
        }
        let average = self.average();
        (self.sum_of_squares / self.success as f64 - average * average).max(0.0).sqrt()
    }
}

impl Default for FollowerStats {
    fn default() -> Self {
        Self::new()
    }
}

/// A leader and its followers.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderStats {
    /// The local member, whether or not it is the leader.
    pub leader: MemberId,
    /// The leader's peers, sorted by id.
    pub followers: Vec<(MemberId, FollowerStats)>,
}

impl LeaderStats {
    /// JSON in the format of etcd's `/v2/stats/leader`; all times in milliseconds.
    pub fn to_json(&self) -> String {
        let followers = self.followers.iter().map(|(id, stats)| (id.to_string(), follower(stats)));
        let followers: Map<_, _> = followers.collect();
        json!({ "leader": self.leader.to_string(), "followers": followers }).to_string()
    }
}

fn follower(stats: &FollowerStats) -> Value {
    json!({
        "latency": {
            "current": stats.current(),
            "average": stats.average(),
            "standardDeviation": stats.standard_deviation(),
            "minimum": stats.minimum(),
            "maximum": stats.maximum(),
        },
        "counts": { "fail": stats.fail_count(), "success": stats.success_count() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn initial_values_are_the_same_as_in_etcd() {
        let stats = FollowerStats::new();
        assert_eq!(stats.minimum(), 9_223_372_036_854_775_808.0);
        assert_eq!((stats.current(), stats.maximum()), (0.0, 0.0));
        assert_eq!((stats.average(), stats.standard_deviation()), (0.0, 0.0));
    }

    #[test]
    fn the_average_of_equal_values_is_exact() {
        for ns in 1..1_000 {
            for count in [1, 3, 300] {
                let mut stats = FollowerStats::new();
                stats.success(count, Duration::from_nanos(ns));
                assert_eq!(stats.average(), stats.current(), "{count} of {ns} ns");
            }
        }
    }

    #[test]
    fn messages_sent_together_count_like_single_ones() {
        let (mut together, mut apart) = (FollowerStats::new(), FollowerStats::new());
        for (count, took) in [(3, ms(2)), (0, ms(900)), (1, ms(6)), (4, ms(4))] {
            together.success(count, took);
            (0..count).for_each(|_| apart.success(1, took));
        }
        together.fail();
        assert_eq!((together.success_count(), together.fail_count()), (8, 1));
        assert_eq!((together.current(), together.minimum(), together.maximum()), (4.0, 2.0, 6.0));
        assert_eq!(together.average(), 3.5);
        // (3 * 4 + 36 + 4 * 16) / 8 - 3.5^2
        assert!((together.standard_deviation() - 1.75_f64.sqrt()).abs() < 1e-12);
        assert!((together.standard_deviation() - apart.standard_deviation()).abs() < 1e-12);
    }

    #[test]
    fn the_json_has_etcds_format() {
        let mut stats = FollowerStats::new();
        stats.success(2, Duration::from_micros(1_500));
        stats.fail();
        let followers = vec![(MemberId(2), stats), (MemberId(0xfe), FollowerStats::new())];
        let json = LeaderStats { leader: MemberId(0x1a2b), followers }.to_json();
        let told: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(told["leader"], "1a2b");
        let latency = json!({
            "current": 1.5, "average": 1.5, "standardDeviation": 0.0, "minimum": 1.5, "maximum": 1.5,
        });
        assert_eq!(told["followers"]["2"]["latency"], latency);
        assert_eq!(told["followers"]["2"]["counts"], json!({ "fail": 1, "success": 2 }));
        assert_eq!(told["followers"]["fe"]["latency"]["minimum"].as_f64(), Some(2_f64.powi(63)));
    }
}
