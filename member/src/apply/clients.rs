//! The last write of each client, so that a repeated write is applied once. The table is replicated with the state.

use std::collections::BTreeMap;

use crate::limits::CLIENTS_MAX;
use crate::snapshot::checkpoint::Client;
use crate::{Error, Refusal};

/// The most clients that all shards know together. Each shard gets an equal share. No release can change this number.
const SHARD_CLIENTS_TOTAL: usize = 1 << 20;
/// The smallest share of one shard. No release can change this number.
const SHARD_CLIENTS_MIN: usize = 4_096;

/// Identifies a client of `write_once` at all members. It comes from [`Member::new_client`](crate::Member::new_client) or
/// [`Shards::new_client`](crate::Shards::new_client). The number can be sent to another process.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

#[derive(Default)]
pub(crate) struct Clients {
    /// At most [`CLIENTS_MAX`] clients. Only applied entries change the table, so it is equal at all members.
    by_id: BTreeMap<u64, Client>,
    /// The ids of the clients by the index of their last write, so the first client has been idle longest.
    ids_by_index: BTreeMap<u64, u64>,
    /// In a shard, the most clients that the table holds. The root group creates the ids, and a shard learns of a client from
    /// that client's first write.
    shard_limit: Option<usize>,
    /// In a shard, the highest id that was evicted. An unknown id up to this one is refused, because it may have had a write.
    expired: u64,
}

impl Clients {
    /// Returns the empty table of one shard, in a cluster with this number of shards.
    pub(crate) fn of_shard(shards: usize) -> Self {
        let limit = (SHARD_CLIENTS_TOTAL / shards).clamp(SHARD_CLIENTS_MIN, CLIENTS_MAX);
        Self { shard_limit: Some(limit), ..Self::default() }
    }

    /// Returns a table with the clients of a snapshot, and with the limit of this table.
    pub(crate) fn restored(&self, list: Vec<Client>, expired: u64) -> Self {
        let mut clients = Self { shard_limit: self.shard_limit, expired, ..Self::default() };
        for client in list {
            clients.insert(client);
        }
        clients
    }

    pub(crate) const fn expired(&self) -> u64 {
        self.expired
    }

    pub(crate) fn to_list(&self) -> Vec<Client> {
        self.by_id.values().copied().collect()
    }

    /// Creates a client, whose id is the write index of the entry that asks for it.
    pub(crate) fn create(&mut self, index: u64) -> ClientId {
        self.make_room(CLIENTS_MAX);
        self.insert(Client { id: index, number: 0, index });
        ClientId(index)
    }

    /// The write index of the client's last write.
    pub(super) fn last_index(&self, id: u64) -> Option<u64> {
        self.by_id.get(&id).map(|client| client.index)
    }

    /// Records the write at `index` as the client's last one. Fails if the write must not be applied.
    pub(crate) fn admit(&mut self, id: u64, number: u64, index: u64) -> Result<(), Error> {
        let Some(&last) = self.by_id.get(&id) else { return Ok(self.admit_first(id, number, index)?) };
        if number == 0 || number < last.number {
            return Err(Refusal::OldNumber.into());
        }
        if number == last.number {
            return Err(Error::AppliedBefore);
        }
        self.ids_by_index.remove(&last.index);
        self.insert(Client { id, number, index });
        Ok(())
    }

    /// Handles the write of an unknown client, which only a shard accepts.
    fn admit_first(&mut self, id: u64, number: u64, index: u64) -> Result<(), Refusal> {
        let limit = self.shard_limit.filter(|_| id > self.expired).ok_or(Refusal::UnknownClient)?;
        if number == 0 {
            return Err(Refusal::OldNumber);
        }
        if let Some(evicted) = self.make_room(limit) {
            self.expired = self.expired.max(evicted);
        }
        self.insert(Client { id, number, index });
        Ok(())
    }

    /// If the table is full, evicts the client that has been idle longest, and returns its id.
    fn make_room(&mut self, limit: usize) -> Option<u64> {
        if self.by_id.len() < limit {
            return None;
        }
        let (_, idle) = self.ids_by_index.pop_first()?;
        self.by_id.remove(&idle);
        Some(idle)
    }

    fn insert(&mut self, client: Client) {
        self.by_id.insert(client.id, client);
        self.ids_by_index.insert(client.index, client.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_admits_an_unknown_client_unless_it_may_have_displaced_it() {
        let mut clients = Clients::of_shard(1_024);
        for (id, index) in (10..).zip(1..=SHARD_CLIENTS_MIN as u64 + 1) {
            assert_eq!(clients.admit(id, 3, index), Ok(()));
        }
        let mut clients = clients.restored(clients.to_list(), clients.expired());
        assert_eq!(clients.admit(11, 3, 9_000), Err(Error::AppliedBefore));
        assert_eq!(
            [9, 10].map(|id| clients.admit(id, 3, 9_001)),
            [(); 2].map(|()| Err(Refusal::UnknownClient.into()))
        );
        assert_eq!(clients.admit(50_000, 0, 9_002), Err(Refusal::OldNumber.into()));
        assert_eq!(clients.admit(50_000, 1, 9_003), Ok(()));
    }

    #[test]
    fn the_client_that_was_idle_longest_expires() {
        let mut clients = Clients::default();
        for index in 1..=CLIENTS_MAX as u64 {
            clients.create(index);
        }
        assert_eq!(clients.admit(1, 5, 100_000), Ok(()));
        let mut clients = clients.restored(clients.to_list(), 0);
        clients.create(100_001);
        assert_eq!(clients.admit(2, 1, 100_002), Err(Refusal::UnknownClient.into()));
        assert_eq!(clients.admit(1, 5, 100_003), Err(Error::AppliedBefore));
        assert_eq!(clients.admit(1, 4, 100_004), Err(Refusal::OldNumber.into()));
        assert_eq!(clients.admit(3, 0, 100_005), Err(Refusal::OldNumber.into()));
        assert_eq!(clients.to_list().len(), CLIENTS_MAX);
    }
}
