//! Estimates how long the replica moves will take, from how fast they have gone since the command began.

use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanDuration};
use raftring_member::ctl::Spread;

/// No time is estimated before the moves have been watched for this long.
const WATCH_TIME_MIN: Duration = Duration::from_secs(3);

/// With fewer bytes than this for each move, the steps of a move take longer than its bytes.
const MOVE_BYTES_MIN: u64 = 1 << 20;

#[derive(Default)]
pub(crate) struct Pace {
    /// The sample with the most that was left.
    first: Option<Sample>,
}

#[derive(Clone, Copy)]
struct Sample {
    time: Instant,
    moves: u64,
    bytes: u64,
}

impl Pace {
    /// Returns a text such as "; about 3.00 GiB to send, in about 2 minutes". It is empty while nothing is known.
    pub(crate) fn estimate(&mut self, spread: Option<&Spread>, now: Instant) -> String {
        let Some(spread) = spread.filter(|spread| spread.moves_left > 0) else {
            self.first = None;
            return String::new();
        };
        let sample =
            Sample { time: now, moves: spread.moves_left as u64, bytes: spread.bytes_left.unwrap_or(0) };
        self.first.take_if(|first| sample.moves > first.moves || sample.bytes > first.bytes);
        let first = *self.first.get_or_insert(sample);
        let bytes = (sample.bytes > 0).then(|| format!("about {} to send", HumanBytes(sample.bytes)));
        let time = time_left(first, sample).filter(|_| spread.obstacle.is_none());
        match (bytes, time.map(HumanDuration)) {
            (None, None) => String::new(),
            (Some(bytes), None) => format!("; {bytes}"),
            (None, Some(time)) => format!("; done in about {time}"),
            (Some(bytes), Some(time)) => format!("; {bytes}, done in about {time}"),
        }
    }
}

fn time_left(first: Sample, last: Sample) -> Option<Duration> {
    let watched = Some(last.time - first.time).filter(|time| *time >= WATCH_TIME_MIN)?;
    let counts_bytes = last.bytes / last.moves >= MOVE_BYTES_MIN;
    let (before, left) = if counts_bytes { (first.bytes, last.bytes) } else { (first.moves, last.moves) };
    let seconds = watched.as_secs_f64() * left as f64 / (before - left) as f64;
    Duration::try_from_secs_f64(seconds.ceil()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_follows_the_bytes_or_else_the_moves() {
        let began = Instant::now();
        let mut pace = Pace::default();
        let mut at = |seconds, moves_left, bytes_left| {
            let spread = Spread { moves_left, bytes_left, ..Spread::default() };
            pace.estimate(Some(&spread), began + Duration::from_secs(seconds))
        };
        assert_eq!(at(0, 4, Some(400 << 20)), "; about 400.00 MiB to send");
        assert_eq!(at(5, 4, Some(400 << 20)), "; about 400.00 MiB to send");
        assert_eq!(at(10, 4, Some(300 << 20)), "; about 300.00 MiB to send, done in about 30 seconds");
        // More moves have become necessary, and their bytes are not known.
        assert_eq!(at(20, 9, None), "");
        assert_eq!(at(30, 6, None), "; done in about 20 seconds");
    }
}
