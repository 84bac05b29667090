//! The leader's job. Time reaches the state machine only in writes, so the leader writes while there are leases.

use std::time::Duration;

use raftring_member::{Error, Member};
use tokio::time::timeout;

use crate::command::{Command, Done, EXPIRIES_MAX};
use crate::store::Store;
use crate::wording;

pub(crate) const INTERVAL: Duration = Duration::from_millis(500);

/// While many leases are due, so many `Expire` commands share a round trip and an fsync.
const WRITES_IN_FLIGHT_MAX: usize = 10;

pub(crate) async fn run(member: Member<Store>, interval: Duration) {
    while let Ok(term) = member.leading().await {
        let mut deposed = member.deposed(term);
        loop {
            if let Ok(Ok(true)) = member.read_stale(|store| store.view()?.has_leases()).await
                && let Err(error) = expire_all(&member, term).await
            {
                let text = wording::of_error(&error);
                tracing::info!(kind = error.kind(), "leases may expire late in term {term}: {text}");
            }
            if timeout(interval, &mut deposed).await.is_ok() {
                break;
            }
        }
    }
}

/// Revokes all leases that are due, and returns how many round trips that took.
pub(crate) async fn expire_all(member: &Member<Store>, term: u64) -> Result<usize, Error> {
    let expire = serde_json::to_vec(&Command::Expire).expect("a command is JSON");
    let mut rounds = 0;
    loop {
        let writes = if rounds == 0 { 1 } else { WRITES_IN_FLIGHT_MAX };
        rounds += 1;
        // `write_in` is refused in any other term, so a deposed leader's job has no effect.
        for write in Vec::from_iter((0..writes).map(|_| member.write_in(term, expire.clone()))) {
            if write.await? != Ok(Done::Expired(EXPIRIES_MAX)) {
                return Ok(rounds);
            }
        }
    }
}
