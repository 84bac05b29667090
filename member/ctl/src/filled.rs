//! Reports the shards that `restore --fill-from` has taken from the older backup.

use std::path::Path;
use std::time::{Duration, SystemTime};

use jiff::SignedDuration;
use raftring_member::FilledShard;
use serde_json::{Value, json};

use crate::output::date;

/// Adds the field `filled` to `json`, and returns one line for each shard.
pub(crate) fn describe(older: &Path, shards: &[FilledShard], json: &mut Value) -> Vec<String> {
    let source = older.to_string_lossy();
    let now = SystemTime::now();
    let mut listed = Vec::new();
    let mut lines = Vec::new();
    for &FilledShard { shard, index, last_write, .. } in shards {
        // The clock of this machine may be behind that of the cluster.
        let age = last_write.map(|time| now.duration_since(time).unwrap_or_default());
        let last_write = last_write.map(date);
        let state = match last_write.as_ref().zip(age) {
            Some((time, age)) => format!("Its last write is of {time}, {:#} ago.", in_seconds(age)),
            None => "It has no write.".to_owned(),
        };
        lines.push(format!("Shard {shard} is from {source}, and its later writes are lost. {state}"));
        listed.push(json!({
            "shard": shard, "source": source, "index": index, "last_write": last_write,
            "age_ms": age.map(|age| age.as_millis() as u64),
        }));
    }
    json["filled"] = listed.into();
    lines
}

const fn in_seconds(age: Duration) -> SignedDuration {
    SignedDuration::from_secs(age.as_secs() as i64)
}
