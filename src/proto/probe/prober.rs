//! One prober of one peer: schedules probes and evaluates the responses, which are written and parsed here, too. See
//! [the protocol](crate::manual::protocol), "Probing".

use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde_json::{Map, Value};

use super::WallTime;
use crate::proto::http::head::{HeadWriter, name};

/// Time between two probes: etcd's read timeout of 5 s less one second, so that a reused connection stays
/// open.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// Time until the monitor's first check, and between checks while the member is unhealthy.
const LOOK_SOON: Duration = Duration::from_secs(5);

/// Time between checks while the member is healthy.
const LOOK_LATER: Duration = Duration::from_secs(30);

/// Clock difference above which a warning is given. etcd warns only if its own clock is ahead.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);

const ERROR_BYTES_MAX: usize = 256;

/// Schedule and results of one prober, with one probe at a time, which times out after one interval.
#[derive(Clone, Debug)]
pub(crate) struct Prober {
    interval: Duration,
    next_at: Instant,
    began: Option<Instant>,
    look_at: Instant,
    /// Number of failures; modulo the number of URLs it selects the next URL.
    url: usize,
    stats: ProbeStats,
    /// The clocks differ by at least this, wherever the last probe has spent its time.
    apart_min_ns: i128,
}

/// Results of one prober.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ProbeStats {
    /// Whether the last probe succeeded; `None` until the first probe has completed.
    pub healthy: Option<bool>,
    /// Completed probes.
    pub total: u64,
    /// Failed probes.
    pub lost: u64,
    /// Smoothed round trip of a probe; zero before the first success.
    pub round_trip: Duration,
    /// How far our clock is ahead of the member's, in nanoseconds; negative if it is behind.
    pub clock_difference_ns: i64,
    /// Why the last probe failed, if it did.
    pub last_error: Option<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Look {
    /// Smoothed round trip, for the histogram; also if the member is unhealthy.
    pub round_trip: Duration,
    /// The most important warning for the operator.
    pub warning: Option<Warning>,
}

/// A problem with a member.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Warning {
    /// The last probe failed.
    Unhealthy {
        /// The reason.
        error: String,
    },
    /// The clocks differ by more than a second.
    ClockDifference {
        /// As in [`ProbeStats::clock_difference_ns`].
        clock_difference_ns: i64,
    },
}

impl Prober {
    /// Starts at `now`: the first probe follows an `interval` later.
    pub(crate) fn new(interval: Duration, now: Instant) -> Self {
        Self {
            interval,
            next_at: now + interval,
            began: None,
            look_at: now + LOOK_SOON,
            url: 0,
            stats: ProbeStats::default(),
            apart_min_ns: 0,
        }
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.began.is_none() && now >= self.next_at
    }

    /// Begins a probe, and returns the index of the URL to use, of `urls` in total, which must not be 0.
    pub(crate) fn begin(&mut self, urls: usize, now: Instant) -> usize {
        self.began = Some(now);
        self.url % urls
    }

    /// When the probe that began at `now` times out.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        now + self.interval
    }

    /// A response arrived with the member's clock `theirs`; the local clock showed `wall` at `now`. Returns true if
    /// the member was not known to be healthy.
    pub(crate) fn handle_success(&mut self, theirs: WallTime, now: Instant, wall: WallTime) -> bool {
        let round_trip = now.saturating_duration_since(self.began.unwrap_or(now));
        self.end(now);
        let stats = &mut self.stats;
        stats.last_error = None;
        stats.round_trip =
            if stats.round_trip.is_zero() { round_trip } else { (stats.round_trip * 7 + round_trip) / 8 };
        let one_way_ns = stats.round_trip.as_nanos() as i128 / 2;
        let ahead_ns = wall.unix_ns - theirs.unix_ns;
        self.apart_min_ns = (ahead_ns - round_trip.as_nanos() as i128).max(-ahead_ns);
        let difference = ahead_ns - one_way_ns;
        stats.clock_difference_ns = difference.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        stats.healthy.replace(true) != Some(true)
    }

    /// The probe failed: the next probe goes to the next URL. Returns true if the member was not known to be
    /// unhealthy.
    pub(crate) fn handle_failure(&mut self, error: &str, now: Instant) -> bool {
        self.end(now);
        self.url = self.url.wrapping_add(1);
        let stats = &mut self.stats;
        stats.lost += 1;
        stats.last_error = Some(truncated(error));
        stats.healthy.replace(false) != Some(false)
    }

    /// Schedules the next probe. As with etcd's ticker, missed probes are skipped.
    fn end(&mut self, now: Instant) {
        self.began = None;
        self.stats.total += 1;
        let late = now.saturating_duration_since(self.next_at);
        let intervals = late.as_nanos() / self.interval.as_nanos().max(1) + 1;
        self.next_at += self.interval * u32::try_from(intervals).unwrap_or(u32::MAX);
    }

    /// Returns the monitor's findings if a check is due. There are none before the first probe has completed,
    /// which etcd treats as unhealthy.
    pub(crate) fn look(&mut self, now: Instant) -> Option<Look> {
        if now < self.look_at {
            return None;
        }
        let stats = &self.stats;
        let healthy = stats.healthy?;
        self.look_at = now + if healthy { LOOK_LATER } else { LOOK_SOON };
        let warning = if !healthy {
            Some(Warning::Unhealthy { error: stats.last_error.clone().unwrap_or_default() })
        } else if self.apart_min_ns > CLOCK_DIFFERENCE_MAX.as_nanos() as i128 {
            Some(Warning::ClockDifference { clock_difference_ns: stats.clock_difference_ns })
        } else {
            None
        };
        Some(Look { round_trip: stats.round_trip, warning })
    }

    pub(crate) const fn stats(&self) -> &ProbeStats {
        &self.stats
    }
}

fn truncated(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}

/// How much of a response's body is read. It has about fifty bytes, and this fits the smallest block.
pub(crate) const ANSWER_BYTES_MAX: usize = 2 << 10;

/// Writes the complete response to a probe at `now`; for a HEAD without the body.
pub fn write_probe_answer(
    out: &mut Vec<u8>,
    now: WallTime,
    version_minor: u8,
    keep_alive: bool,
    is_head: bool,
) {
    let body = format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n");
    let now_unix_s = u64::try_from(now.unix_ns / 1_000_000_000).unwrap_or(0);
    HeadWriter::response(out, version_minor, 200)
        .date(now_unix_s)
        .header(name::CONTENT_LENGTH, body.len())
        .header(name::CONTENT_TYPE, "text/plain; charset=utf-8")
        .keep_alive(version_minor, keep_alive)
        .end();
    if !is_head {
        out.extend_from_slice(body.as_bytes());
    }
}

/// Parses the member's clock from the body of a response with status 200. Names are case-insensitive, as in
/// Go; of duplicates the last one counts.
///
/// # Errors
/// Why the response does not prove that the member is healthy.
pub(crate) fn parse_probe_answer(body: &[u8]) -> Result<WallTime, &'static str> {
    let object: Map<String, Value> =
        serde_json::from_slice(body).map_err(|_| "the response is not a JSON object")?;
    let (mut ok, mut now) = (None, None);
    for (name, value) in &object {
        if name.eq_ignore_ascii_case("OK") {
            ok = value.as_bool();
        } else if name.eq_ignore_ascii_case("Now") {
            now = value.as_str();
        }
    }
    if ok != Some(true) {
        return Err("the member reports that it is unhealthy");
    }
    let now: Option<Timestamp> = now.and_then(|now| now.parse().ok());
    let now = now.ok_or("Now in the response is not a time")?;
    Ok(WallTime { unix_ns: now.as_nanosecond() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const MS_NS: i128 = 1_000_000;

    /// A prober whose wall clock starts with `Instant`.
    struct Bench {
        prober: Prober,
        start: Instant,
    }

    impl Bench {
        fn new() -> Self {
            let start = Instant::now();
            Self { prober: Prober::new(PROBE_INTERVAL, start), start }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        /// A probe that begins at `ms` and takes `took`. The member's clock is `behind` ours, and is read
        /// after half of the time.
        fn succeed(&mut self, ms: u64, took: u64, behind: i128) -> bool {
            assert!(self.prober.is_due(self.at(ms)));
            self.prober.begin(1, self.at(ms));
            let theirs = WallTime { unix_ns: i128::from(ms + took / 2) * MS_NS - behind * MS_NS };
            let ours = WallTime { unix_ns: i128::from(ms + took) * MS_NS };
            self.prober.handle_success(theirs, self.at(ms + took), ours)
        }

        fn fail(&mut self, ms: u64, took: u64) -> bool {
            assert!(self.prober.is_due(self.at(ms)));
            self.prober.begin(1, self.at(ms));
            self.prober.handle_failure("gone", self.at(ms + took))
        }

        fn look(&mut self, ms: u64) -> Option<Look> {
            let at = self.at(ms);
            self.prober.look(at)
        }
    }

    #[test]
    fn a_probe_that_waits_in_one_direction_proves_no_clock_difference() {
        for (behind, warns) in [(1_500, false), (-1_500, false), (2_600, true), (-2_600, true)] {
            let mut bench = Bench::new();
            bench.succeed(4_000, 3_000, behind);
            assert_eq!(bench.look(7_000).expect("it is due").warning.is_some(), warns, "{behind}");
        }
    }

    #[test]
    fn one_probe_at_a_time_begins_every_four_seconds() {
        let mut bench = Bench::new();
        assert!(!bench.prober.is_due(bench.at(3_999)));
        assert!(bench.prober.is_due(bench.at(4_000)));
        bench.prober.begin(1, bench.at(4_000));
        assert!(!bench.prober.is_due(bench.at(9_000)), "a probe is in progress");
        assert_eq!(bench.prober.deadline(bench.at(4_000)), bench.at(8_000));
        assert!(bench.prober.handle_failure("gone", bench.at(9_000)));
        assert!(!bench.prober.is_due(bench.at(11_999)), "missed probes are skipped");
        assert!(bench.prober.is_due(bench.at(12_000)));
    }

    #[test]
    fn later_round_trips_are_weighted_with_an_eighth() {
        let mut bench = Bench::new();
        assert!(bench.succeed(4_000, 8, 0));
        assert_eq!(bench.prober.stats().round_trip, 8 * MS);
        assert!(!bench.succeed(8_000, 16, 0));
        assert_eq!(bench.prober.stats().round_trip, 9 * MS);
        assert_eq!((bench.prober.stats().total, bench.prober.stats().lost), (2, 0));
    }

    #[test]
    fn health_changes_are_reported_once_and_failures_are_counted() {
        let mut bench = Bench::new();
        assert_eq!(bench.prober.stats().healthy, None);
        assert!(bench.fail(4_000, 1));
        assert!(!bench.fail(8_000, 1));
        assert_eq!(bench.prober.stats().last_error.as_deref(), Some("gone"));
        assert!(bench.succeed(12_000, 2, 0));
        assert_eq!(bench.prober.stats().last_error, None);
        assert_eq!((bench.prober.stats().total, bench.prober.stats().lost), (3, 2));
        assert!(bench.fail(16_000, 1));
        assert_eq!(bench.prober.stats().round_trip, 2 * MS, "the last round trip is kept");
    }

    #[test]
    fn a_failure_selects_the_next_url() {
        let mut bench = Bench::new();
        let mut asked = Vec::new();
        for n in 1..=4 {
            let at = bench.at(n * 4_000);
            asked.push(bench.prober.begin(3, at));
            bench.prober.handle_failure("gone", at);
        }
        let at = bench.at(20_000);
        asked.push(bench.prober.begin(3, at));
        bench.prober.handle_success(WallTime { unix_ns: 0 }, at, WallTime { unix_ns: 0 });
        asked.push(bench.prober.begin(3, bench.at(24_000)));
        assert_eq!(asked, [0, 1, 2, 0, 1, 1]);
    }

    #[test]
    fn the_clock_difference_has_a_sign_and_no_limit() {
        let mut bench = Bench::new();
        bench.succeed(4_000, 10, 1_500);
        assert_eq!(bench.prober.stats().clock_difference_ns, 1_500_000_000, "ours is ahead");
        bench.succeed(8_000, 10, -1_500);
        assert_eq!(bench.prober.stats().clock_difference_ns, -1_500_000_000, "ours is behind");
        let (now, never) = (bench.at(12_000), WallTime { unix_ns: i128::MAX / 4 });
        bench.prober.begin(1, now);
        bench.prober.handle_success(never, now, WallTime { unix_ns: 0 });
        assert_eq!(bench.prober.stats().clock_difference_ns, i64::MIN);
    }

    #[test]
    fn healthy_members_are_checked_every_30_s() {
        let mut bench = Bench::new();
        assert_eq!(bench.look(4_999), None);
        assert_eq!(bench.look(5_000), None, "no probe has completed");
        bench.succeed(5_000, 2, 0);
        assert_eq!(bench.look(5_100), Some(Look { round_trip: 2 * MS, warning: None }));
        assert_eq!(bench.look(35_099), None);
        assert_eq!(bench.look(35_100), Some(Look { round_trip: 2 * MS, warning: None }));
    }

    #[test]
    fn each_check_returns_one_warning() {
        let mut bench = Bench::new();
        bench.fail(4_000, 1);
        let warning = |look: Option<Look>| look.and_then(|look| look.warning);
        let unhealthy = Some(Warning::Unhealthy { error: "gone".to_owned() });
        assert_eq!(warning(bench.look(5_000)), unhealthy);
        assert_eq!(warning(bench.look(9_999)), None);
        bench.fail(8_000, 1);
        assert_eq!(warning(bench.look(10_000)), unhealthy);
        for (ms, behind) in [(12_000, 1_001), (16_000, -1_001)] {
            bench.succeed(ms, 0, behind);
            bench.prober.look_at = bench.at(ms);
            let clock_difference_ns = behind as i64 * 1_000_000;
            assert_eq!(
                warning(bench.look(ms)),
                Some(Warning::ClockDifference { clock_difference_ns }),
                "in either direction"
            );
        }
        bench.succeed(20_000, 0, 1_000);
        bench.prober.look_at = bench.at(20_000);
        assert_eq!(warning(bench.look(20_000)), None, "exactly a second is allowed");
    }

    #[test]
    fn a_long_error_is_truncated() {
        let (mut bench, long) = (Bench::new(), "\u{e9}".repeat(ERROR_BYTES_MAX));
        let at = bench.at(4_000);
        bench.prober.begin(1, at);
        bench.prober.handle_failure(&long, at);
        assert_eq!(bench.prober.stats().last_error.as_ref().map(String::len), Some(ERROR_BYTES_MAX));
    }

    const ETCD: &str = "{\"OK\":true,\"Now\":\"2026-11-22T17:02:11.5399886Z\"}\n";
    const AT: WallTime = WallTime { unix_ns: 1_795_366_931_539_988_600 };

    fn written(now: WallTime, version_minor: u8, keep_alive: bool, is_head: bool) -> String {
        let mut out = Vec::new();
        write_probe_answer(&mut out, now, version_minor, keep_alive, is_head);
        String::from_utf8(out).expect("ASCII")
    }

    #[test]
    fn the_response_is_the_same_as_from_go() {
        let head = "HTTP/1.1 200 OK\r\nDate: Sun, 22 Nov 2026 17:02:11 GMT\r\nContent-Length: 49\r\n\
                    Content-Type: text/plain; charset=utf-8\r\n\r\n";
        assert_eq!(written(AT, 1, true, false), format!("{head}{ETCD}"));
        assert_eq!(written(AT, 1, true, true), head, "the same without its body");
        let last = written(AT, 0, false, false);
        assert!(last.starts_with("HTTP/1.0 200 OK\r\n") && last.contains("\r\nConnection: close\r\n"));
    }

    #[test]
    fn a_fraction_has_as_many_digits_as_it_needs() {
        let at = |unix_ns| WallTime { unix_ns }.to_string();
        assert_eq!(at(0), "1970-01-01T00:00:00Z");
        assert_eq!(at(1_500_000_000), "1970-01-01T00:00:01.5Z");
        assert_eq!(at(1), "1970-01-01T00:00:00.000000001Z");
        assert_eq!(at(i128::MAX), at(0), "every clock gets a response");
    }

    #[test]
    fn responses_are_parsed_in_any_zone_and_case() {
        assert_eq!(parse_probe_answer(ETCD.as_bytes()), Ok(AT));
        let zoned = br#"{"now":"2026-11-22T18:02:11.5399886+01:00","ok":true,"More":[1,{"a":null}]}"#;
        assert_eq!(parse_probe_answer(zoned), Ok(AT));
    }

    #[test]
    fn invalid_responses_are_rejected() {
        let (no_object, unhealthy, no_time) = ("not a JSON object", "it is unhealthy", "not a time");
        let cases: [(&[u8], &str); 10] = [
            (b"", no_object),
            (b"404 page not found\n", no_object),
            (b"[true]", no_object),
            (b"{\"OK\":true", no_object),
            (b"{\"OK\":true,\"Now\":\"\xff\"}", no_object),
            (b"{}", unhealthy),
            (br#"{"OK":1,"Now":"2026-11-22T17:02:11Z"}"#, unhealthy),
            (br#"{"OK":false,"Now":"2026-11-22T17:02:11Z"}"#, unhealthy),
            (br#"{"OK":true}"#, no_time),
            (br#"{"OK":true,"Now":"noon"}"#, no_time),
        ];
        for (body, want) in cases {
            let error = parse_probe_answer(body).expect_err("it proves nothing");
            assert!(error.ends_with(want), "{}: {error}", body.escape_ascii());
        }
        // Nested as deeply as fits: rejected without exhausting the stack.
        assert!(parse_probe_answer(&vec![b'['; ANSWER_BYTES_MAX]).is_err());
        let deep = format!("{{\"a\":{}", "[".repeat(ANSWER_BYTES_MAX - 5));
        assert!(parse_probe_answer(deep.as_bytes()).is_err());
    }
}
