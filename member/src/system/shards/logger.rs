//! The log lines of shards. One cause, such as a full disk, makes all of them warn at once.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, RecordStatic};

use crate::error::lock;

/// All shards together log at most this many warnings in an interval. The next line says how many were left out.
const WARNINGS_MAX: u32 = 16;
const INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct ShardLoggers {
    to: Logger,
    quota: Arc<Mutex<Quota>>,
}

struct Quota {
    since: Instant,
    count: u32,
}

struct ShardDrain {
    shard: u16,
    to: Logger,
    quota: Arc<Mutex<Quota>>,
}

impl ShardLoggers {
    pub(super) fn new(to: Logger) -> Self {
        Self { to, quota: Arc::new(Mutex::new(Quota { since: Instant::now(), count: 0 })) }
    }

    pub(super) fn of(&self, shard: u16) -> Logger {
        Logger::root(ShardDrain { shard, to: self.to.clone(), quota: Arc::clone(&self.quota) }, slog::o!())
    }
}

impl Quota {
    /// Returns how many warnings were left out before this one, or `None` if this warning must be left out too.
    fn admit(&mut self, now: Instant) -> Option<u32> {
        let mut left_out = 0;
        if now >= self.since + INTERVAL {
            left_out = self.count.saturating_sub(WARNINGS_MAX);
            *self = Self { since: now, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        (self.count <= WARNINGS_MAX).then_some(left_out)
    }
}

impl Drain for ShardDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level() == Level::Warning && record.module().starts_with(env!("CARGO_CRATE_NAME")) {
            match lock(&self.quota).admit(Instant::now()) {
                None => return Ok(()),
                Some(0) => {}
                Some(count) => slog::warn!(self.to, "{} further warnings of shards were left out", count),
            }
        }
        let origin = RecordStatic { location: record.location(), tag: record.tag(), level: record.level() };
        self.to.log(&Record::new(
            &origin,
            &format_args!("shard {}: {}", self.shard, record.msg()),
            record.kv(),
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_beyond_the_quota_are_counted() {
        let since = Instant::now();
        let mut quota = Quota { since, count: 0 };
        assert_eq!((0..100).filter_map(|_| quota.admit(since)).count(), WARNINGS_MAX as usize);
        assert_eq!([(); 2].map(|()| quota.admit(since + INTERVAL)), [Some(100 - WARNINGS_MAX), Some(0)]);
    }
}
