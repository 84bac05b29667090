//! Ends the program at a call of a shard's state which the latest release would not have made.
//!
//! The build of the release has this check too, which shows that it allows what the release does.

use std::collections::BTreeSet;
use std::path::Path;
use std::process;
use std::sync::Mutex;

/// The shards that have an open state.
static OPEN_SHARDS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A panic would fail only one replica, or only cause a warning.
fn require(is_allowed: bool, call: &str) {
    if !is_allowed {
        eprintln!("the release would not have made this call: {call}");
        process::abort();
    }
}

/// The state that serves a shard has this, and its copies have not.
pub(crate) struct CallWatch {
    shard: u16,
    last_write: u64,
}

impl CallWatch {
    pub(crate) fn open(shard: u16, files: &Path) -> Self {
        let replica = files.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        require(replica.starts_with(&format!("shard-{shard}-")), "it opens the state of a former replica");
        require(OPEN_SHARDS.lock().expect("no panic").insert(shard), "it opens a second state of a shard");
        Self { shard, last_write: 0 }
    }

    /// `watch` is that of the state which gets the write.
    pub(crate) fn apply(watch: Option<&mut Self>, index: u64) {
        let Some(watch) = watch else { return require(false, "it applies a write to a copy") };
        require(index > watch.last_write, "it applies a write twice, or out of order");
        watch.last_write = index;
    }

    /// `watch` is that of the state which is called.
    pub(crate) fn serve(watch: Option<&Self>) {
        require(watch.is_some(), "it restores or queries a copy");
    }
}

impl Drop for CallWatch {
    fn drop(&mut self) {
        OPEN_SHARDS.lock().expect("no panic").remove(&self.shard);
    }
}
