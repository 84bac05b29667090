//! Compares a member's memory budget with the limit of its cgroup, because the OOM killer leaves no line in the member's log.

use std::path::Path;

use crate::Config;
use crate::system::cgroup;

/// What the queues of a member may hold under load, by the rules of `member/docs/sizing.md`. The application's state is not
/// included.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    /// The multiple of `Config::log_bytes`.
    logs: u64,
    fixed_bytes: u64,
}

impl Budget {
    pub(crate) const ONE_GROUP: Self = Self { logs: 2, fixed_bytes: 256 << 20 };
    pub(crate) const SHARDS: Self = Self { logs: 6, fixed_bytes: 80 << 20 };

    pub(crate) fn warn_if_over_limit(self, config: &Config) {
        if let Some(limit) = cgroup::memory_limit(Path::new("/")) {
            self.warn_if_over(limit, config);
        }
    }

    fn warn_if_over(self, limit: u64, config: &Config) {
        let bytes = self.logs * config.log_bytes + self.fixed_bytes;
        if bytes > limit {
            slog::warn!(
                config.logger,
                "the queues of this member may take {} MiB beside its state, and its cgroup allows only {} MiB, so the kernel \
                 may kill it under load: raise that limit, or lower {}",
                bytes.div_ceil(1 << 20),
                limit >> 20,
                config.vocabulary.name("log_bytes")
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Sender};

    use slog::{Drain, Never, OwnedKVList, Record};

    use super::*;

    struct Lines(Sender<String>);

    impl Drain for Lines {
        type Ok = ();
        type Err = Never;

        fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
            self.0.send(record.msg().to_string()).expect("the test receives");
            Ok(())
        }
    }

    fn warning(budget: Budget, limit_mib: u64) -> Option<String> {
        let (sender, lines) = mpsc::channel();
        let mut config = Config::new("shop", "http://a:1", ["http://a:1"]);
        config.logger = slog::Logger::root(Lines(sender), slog::o!());
        budget.warn_if_over(limit_mib << 20, &config);
        lines.try_recv().ok()
    }

    #[test]
    fn a_limit_below_the_default_budget_gets_a_warning_with_both_sizes() {
        for (budget, mib) in [(Budget::ONE_GROUP, 384), (Budget::SHARDS, 464)] {
            assert_eq!(warning(budget, mib), None);
            let text = warning(budget, mib - 1).expect("a warning");
            assert!(text.contains(&format!("take {mib} MiB")), "{text}");
            assert!(text.contains(&format!("only {} MiB", mib - 1)), "{text}");
        }
    }
}
