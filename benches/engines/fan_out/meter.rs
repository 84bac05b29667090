//! The schedule of the proposals, and their latencies. A latency counts from the time at which its proposal was due.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};
use std::{mem, process};

use raftring_engines::latency::percentiles_us;
use raftring_engines::process::respond;
use rustix::time::{ClockId, clock_gettime};

pub(crate) const LEADER_CPU: usize = 0;
pub(crate) const FOLLOWERS_CPU: usize = 1;

pub(crate) const LEADER: u64 = 1;

/// A run reports these figures. The wait is that for the ack of any follower.
pub(crate) const FIGURES: [&str; 4] = ["p50, us", "p99, us", "longest wait, us", "leader's CPU, %"];

/// The first fifth of a run warms up.
const RUN_TIME: Duration = Duration::from_millis(500);

type Wake = Box<dyn Fn() + Send + Sync>;

pub(crate) struct Meter {
    pub(crate) followers: Range<u64>,
    interval: Duration,
    proposals: u64,
    /// When the first proposal is due, and how the leader is woken for each.
    schedule: OnceLock<(Instant, Wake)>,
    /// Only the leader takes this lock.
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    proposed: u64,
    /// By the id of the follower.
    matched: Vec<u64>,
    /// By the number of the proposal.
    acks: Vec<u64>,
    latencies: Vec<Duration>,
    longest_wait: Duration,
    first_cpu_time: Duration,
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl Meter {
    pub(crate) fn start(followers: u64, rate: u32) -> &'static Self {
        let interval = Duration::from_secs(1) / rate;
        let proposals = RUN_TIME.div_duration_f64(interval) as u64;
        let followers = LEADER + 1..LEADER + 1 + followers;
        let progress = Progress {
            matched: vec![0; followers.end as usize],
            acks: vec![0; proposals as usize],
            ..Progress::default()
        };
        Box::leak(Box::new(Self {
            followers,
            interval,
            proposals,
            schedule: OnceLock::new(),
            progress: progress.into(),
        }))
    }

    /// The leader is connected. The followers' thread calls `wake` for each proposal, so that no leader pays for a timer.
    pub(crate) fn begin(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.schedule.get_or_init(|| (Instant::now(), Box::new(wake)));
    }

    fn elapsed(&self) -> Option<Duration> {
        self.schedule.get().map(|(began, _)| began.elapsed())
    }

    fn count_due(&self) -> u64 {
        self.elapsed().map_or(0, |time| self.proposals.min(time.div_duration_f64(self.interval) as u64 + 1))
    }

    /// `announced` is the number of proposals for which the leader was woken.
    pub(crate) fn wake_if_due(&self, announced: &mut u64) {
        let due = self.count_due();
        if mem::replace(announced, due) < due {
            self.schedule.wait().1();
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("no leader panics")
    }

    /// Returns the indexes of the entries that the leader must send now.
    pub(crate) fn take_due(&self) -> Range<u64> {
        let mut progress = self.progress();
        if progress.proposed == 0 {
            progress.first_cpu_time = cpu_time();
        }
        mem::replace(&mut progress.proposed, self.count_due()) + 1..progress.proposed + 1
    }

    /// Reports the figures and exits when all followers have acked the last entry.
    pub(crate) fn handle_ack(&self, from: u64, index: u64) {
        let mut progress = self.progress();
        let followers = self.followers.end - self.followers.start;
        let now = self.elapsed().unwrap_or_default();
        let matched = mem::replace(&mut progress.matched[from as usize], index);
        for number in matched.max(self.proposals / 5)..index {
            let wait = now.saturating_sub(self.interval * number as u32);
            progress.longest_wait = progress.longest_wait.max(wait);
            progress.acks[number as usize] += 1;
            if progress.acks[number as usize] == followers.div_ceil(2) {
                progress.latencies.push(wait);
            }
        }
        if progress.acks.last() == Some(&followers) {
            let [p50, p99] = percentiles_us(&mut progress.latencies, [50, 99]);
            let busy = 100.0 * (cpu_time() - progress.first_cpu_time).div_duration_f64(now);
            respond(&[p50, p99, progress.longest_wait.as_secs_f64() * 1e6, busy]);
            process::exit(0);
        }
    }
}
