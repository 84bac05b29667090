//! Statistics of the local server.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::id::MemberId;
use crate::proto::probe::WallTime;

/// A member's role in raft, with etcd's names.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum RaftState {
    /// A follower, with or without a leader.
    #[default]
    Follower,
    /// A candidate in an election.
    Candidate,
    /// The leader.
    Leader,
    /// A candidate in a pre-vote.
    PreCandidate,
}

impl RaftState {
    /// etcd's name for the role.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Follower => "StateFollower",
            Self::Candidate => "StateCandidate",
            Self::Leader => "StateLeader",
            Self::PreCandidate => "StatePreCandidate",
        }
    }
}

/// The raft state that the application has reported.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Leadership {
    pub state: RaftState,
    pub leader: Option<MemberId>,
    /// When the current leader was first reported, by both clocks.
    pub since: Instant,
    pub since_wall: WallTime,
}

impl Leadership {
    pub(crate) fn new(now: Instant, wall: WallTime) -> Self {
        Self { state: RaftState::default(), leader: None, since: now, since_wall: wall }
    }

    /// Updates role and leader. The leader's start time changes only with the leader.
    pub(crate) fn update(
        &mut self,
        state: RaftState,
        leader: Option<MemberId>,
        now: Instant,
        wall: WallTime,
    ) {
        self.state = state;
        if self.leader != leader {
            (self.leader, self.since, self.since_wall) = (leader, now, wall);
        }
    }
}

/// Appends in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Appends {
    /// Number of appends.
    pub count: u64,
    /// Recent appends per second.
    pub per_second: f64,
    /// Recent protobuf bytes per second.
    pub bytes_per_second: f64,
}

/// Statistics of a server.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerStats {
    /// The member's name.
    pub name: String,
    /// The member's id.
    pub id: MemberId,
    /// The start time of the member's transport.
    pub start: WallTime,
    /// The member's role, as reported by the application.
    pub state: RaftState,
    /// The leader, as reported by the application.
    pub leader: Option<MemberId>,
    /// When the current leader was first reported.
    pub leader_start: WallTime,
    /// The time since `leader_start`.
    pub leader_uptime: Duration,
    /// Received `MsgApp`s.
    pub received: Appends,
    /// Sent `MsgApp`s.
    pub sent: Appends,
}

impl ServerStats {
    /// JSON in the format of etcd's `/v2/stats/self`. Times are UTC; a rate of 0 is omitted.
    pub fn to_json(&self) -> String {
        let mut json = json!({
            "name": self.name,
            "id": self.id.to_string(),
            "state": self.state.name(),
            "startTime": self.start.to_string(),
            "leaderInfo": {
                "leader": self.leader.map(|leader| leader.to_string()).unwrap_or_default(),
                "uptime": go_duration(self.leader_uptime),
                "startTime": self.leader_start.to_string(),
            },
            "recvAppendRequestCnt": self.received.count,
            "sendAppendRequestCnt": self.sent.count,
        });
        let rates = [
            ("recvPkgRate", self.received.per_second),
            ("recvBandwidthRate", self.received.bytes_per_second),
            ("sendPkgRate", self.sent.per_second),
            ("sendBandwidthRate", self.sent.bytes_per_second),
        ];
        for (name, rate) in rates.into_iter().filter(|(_, rate)| *rate > 0.0) {
            json[name] = Value::from(rate);
        }
        json.to_string()
    }
}

/// Formats a duration as Go does: `1h2m3.5s`, `1.5ms`, `0s`.
fn go_duration(duration: Duration) -> String {
    let (seconds, nanos) = (duration.as_secs(), duration.subsec_nanos());
    if seconds == 0 && nanos > 0 {
        return format!("{duration:?}");
    }
    let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
    let text = format!("{}.{nanos:09}", seconds % 60);
    let text = text.trim_end_matches('0').trim_end_matches('.');
    match (hours, minutes) {
        (0, 0) => format!("{text}s"),
        (0, _) => format!("{minutes}m{text}s"),
        _ => format!("{hours}h{minutes}m{text}s"),
    }
}

/// Appends per second, over the last batches.
///
/// etcd uses the last 200 appends. Here appends sent or received together are one batch, because otherwise
/// more than 200 in one flush would have no measurable rate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rate {
    batches: VecDeque<RateSample>,
    appends: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct RateSample {
    at: Instant,
    appends: u64,
    bytes: u64,
}

/// The same size as etcd's queue of requests.
const RATE_BATCHES_MAX: usize = 200;

/// The rate is 0 if nothing was added for longer than this.
const RATE_AGE_MAX: Duration = Duration::from_secs(1);

impl Rate {
    /// Adds a batch at `now`, which must not go back.
    pub(crate) fn add(&mut self, now: Instant, appends: u64, bytes: u64) {
        if self.batches.len() == RATE_BATCHES_MAX
            && let Some(oldest) = self.batches.pop_front()
        {
            self.appends -= oldest.appends;
            self.bytes -= oldest.bytes;
        }
        self.batches.push_back(RateSample { at: now, appends, bytes });
        self.appends += appends;
        self.bytes += bytes;
    }

    /// Appends and bytes per second. After a second without any, they are 0 and the measurement starts again.
    /// They are also 0 if all were added at the same time, where etcd divides by zero.
    pub(crate) fn rates(&mut self, now: Instant) -> (f64, f64) {
        let (Some(first), Some(last)) = (self.batches.front(), self.batches.back()) else {
            return (0.0, 0.0);
        };
        if now.saturating_duration_since(last.at) > RATE_AGE_MAX {
            *self = Self::default();
            return (0.0, 0.0);
        }
        let seconds = last.at.saturating_duration_since(first.at).as_secs_f64();
        if seconds == 0.0 {
            return (0.0, 0.0);
        }
        (self.appends as f64 / seconds, self.bytes as f64 / seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NANOS: u128 = 1_000_000_000;

    #[test]
    fn durations_are_written_as_go_does() {
        let of = |nanos: u128| go_duration(Duration::new((nanos / NANOS) as u64, (nanos % NANOS) as u32));
        let examples = [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_200_000, "2.2ms"),
            (3_300_000_000, "3.3s"),
            (NANOS, "1s"),
            (245_000 * 1_000_000, "4m5s"),
            (245_001 * 1_000_000, "4m5.001s"),
            (18_367_001 * 1_000_000, "5h6m7.001s"),
            (480 * NANOS + 1, "8m0.000000001s"),
            (3_600 * NANOS, "1h0m0s"),
            (u64::MAX as u128 * NANOS, "5124095576030431h0m15s"),
        ];
        for (nanos, text) in examples {
            assert_eq!(of(nanos), text);
        }
    }

    #[test]
    fn the_json_has_etcds_format() {
        let stats = ServerStats {
            name: "infra1".to_owned(),
            id: MemberId(0x1a2b),
            start: WallTime { unix_ns: 1_764_036_061_000_000_005 },
            state: RaftState::Leader,
            leader: Some(MemberId(0x1a2b)),
            leader_start: WallTime { unix_ns: 1_764_036_062_500_000_000 },
            leader_uptime: Duration::from_millis(65_500),
            received: Appends::default(),
            sent: Appends { count: 7, per_second: 11.5, bytes_per_second: 824.25 },
        };
        let told: Value = serde_json::from_str(&stats.to_json()).expect("JSON");
        let expected = json!({
            "name": "infra1",
            "id": "1a2b",
            "state": "StateLeader",
            "startTime": "2025-11-25T02:01:01.000000005Z",
            "leaderInfo": { "leader": "1a2b", "uptime": "1m5.5s", "startTime": "2025-11-25T02:01:02.5Z" },
            "recvAppendRequestCnt": 0,
            "sendAppendRequestCnt": 7,
            "sendPkgRate": 11.5,
            "sendBandwidthRate": 824.25,
        });
        assert_eq!(told, expected);
    }

    #[test]
    fn the_start_time_changes_with_the_leader() {
        let start = Instant::now();
        let mut leadership = Leadership::new(start, WallTime { unix_ns: 0 });
        let mut since = |told: u64, state, leader| {
            let wall = WallTime { unix_ns: i128::from(told) };
            leadership.update(state, leader, start + Duration::from_secs(told), wall);
            assert_eq!((leadership.state, leadership.leader), (state, leader));
            assert_eq!(leadership.since_wall.unix_ns, i128::from((leadership.since - start).as_secs()));
            (leadership.since - start).as_secs()
        };
        assert_eq!(since(10, RaftState::Follower, Some(MemberId(2))), 10);
        assert_eq!(since(20, RaftState::Follower, Some(MemberId(2))), 10, "the same leader");
        assert_eq!(since(30, RaftState::Candidate, None), 30);
        assert_eq!(since(40, RaftState::Follower, Some(MemberId(2))), 40, "and again");
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_rate_covers_the_last_batches() {
        let (start, mut rate) = (Instant::now(), Rate::default());
        assert_eq!(rate.rates(start), (0.0, 0.0));
        rate.add(start, 7, 70);
        assert_eq!(rate.rates(start), (0.0, 0.0), "a single point in time has no rate");
        for at in 1..=1_000 {
            rate.add(start + ms(at), 2, 100);
        }
        assert_eq!(rate.batches.len(), RATE_BATCHES_MAX);
        let (appends, bytes) = rate.rates(start + ms(1_500));
        // As in etcd, 200 batches span 199 intervals.
        assert!((appends - 400.0 / 0.199).abs() < 1e-6 && (bytes - 20_000.0 / 0.199).abs() < 1e-6);
        assert_eq!(rate.rates(start + ms(2_001)), (0.0, 0.0), "nothing for a second");
        assert_eq!(rate.batches.len(), 0);
    }
}
