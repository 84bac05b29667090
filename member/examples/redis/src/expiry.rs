//! The job of a shard's leader that deletes expired keys. Commands ignore such keys at once, so the job only frees their space.

use std::time::{Duration, SystemTime};

use raftring_member::{Error, Shard, Shards};
use tokio::time::sleep;

use crate::messages::{Reply, VERSION_OF_EXPIRE, Write, decode, encode};
use crate::store::Store;

/// The pause after a search that has found nothing to delete.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs the job whenever this member leads the shard, until the member stops.
pub(crate) async fn run(shards: Shards<Store>, shard: Shard<Store>) {
    while let Ok(term) = shard.leading().await {
        // A member of an earlier release could not apply the write.
        let is_supported = shards.app_version() >= VERSION_OF_EXPIRE;
        if !is_supported || delete_some(&shard, term).await != Ok(true) {
            sleep(INTERVAL).await;
        }
    }
}

/// Returns true if a key was deleted. This member's clock only decides when to write, and the time in the log what is deleted.
async fn delete_some(shard: &Shard<Store>, term: u64) -> Result<bool, Error> {
    let Some(replica) = shard.local() else { return Ok(false) };
    if !replica.read_stale(|store| store.may_have_expired_keys(SystemTime::now())).await? {
        return Ok(false);
    }
    let answer = shard.write_in(term, encode(&Write::Expire)).await?;
    Ok(matches!(decode(&answer), Reply::Integer(1..)))
}
