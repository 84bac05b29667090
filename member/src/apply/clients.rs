//! The last write of each client, so that a repeated write is applied once. The table is replicated with the state.

use std::collections::BTreeMap;

use crate::snapshot::checkpoint::Client;
use crate::{Error, Refusal};

/// Clients that a cluster knows. A further one displaces the one that has been idle longest.
// All members must displace the same client, so no release can change this number.
pub const CLIENTS_MAX: usize = 65_536;

/// The shards of a cluster know so many clients together, and each at least `SHARD_CLIENTS_MIN`. No release can change these either.
const SHARD_CLIENTS_TOTAL: usize = 1 << 20;
const SHARD_CLIENTS_MIN: usize = 4_096;

/// Identifies a client at all members: [`Member::new_client`](crate::Member::new_client). The number can be sent to
/// another process.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

#[derive(Default)]
pub(crate) struct Clients {
    /// At most [`CLIENTS_MAX`]. Only applied entries change it, so it is the same at all members.
    by_id: BTreeMap<u64, Client>,
    /// The same clients by the index of their last write, so the first one has been idle longest.
    ids_by_index: BTreeMap<u64, u64>,
    /// Set in a shard, whose clients come from the root group: how many it knows. Its first write makes a client known.
    shard_limit: Option<usize>,
    /// The highest id that was displaced. An unknown id up to it may have had a write.
    expired: u64,
}

impl Clients {
    /// For one of so many shards.
    pub(crate) fn of_shard(shards: usize) -> Self {
        let limit = (SHARD_CLIENTS_TOTAL / shards).clamp(SHARD_CLIENTS_MIN, CLIENTS_MAX);
        Self { shard_limit: Some(limit), ..Self::default() }
    }

    /// The clients of a snapshot, in place of these.
    pub(crate) fn restored(&self, list: Vec<Client>, expired: u64) -> Self {
        let mut clients = Self { shard_limit: self.shard_limit, expired, ..Self::default() };
        list.into_iter().for_each(|client| clients.insert(client));
        clients
    }

    pub(crate) const fn expired(&self) -> u64 {
        self.expired
    }

    pub(crate) fn to_list(&self) -> Vec<Client> {
        self.by_id.values().copied().collect()
    }

    /// Creates a client by the entry at `index`.
    pub(crate) fn create(&mut self, index: u64) -> ClientId {
        self.make_room(CLIENTS_MAX);
        self.insert(Client { id: index, number: 0, index });
        ClientId(index)
    }

    /// Notes the write at `index`, unless it must not be applied.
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

    fn admit_first(&mut self, id: u64, number: u64, index: u64) -> Result<(), Refusal> {
        let limit = self.shard_limit.filter(|_| id > self.expired).ok_or(Refusal::UnknownClient)?;
        if number == 0 {
            return Err(Refusal::OldNumber);
        }
        self.expired = self.make_room(limit).unwrap_or(0).max(self.expired);
        self.insert(Client { id, number, index });
        Ok(())
    }

    /// Returns the client that it has displaced.
    fn make_room(&mut self, limit: usize) -> Option<u64> {
        let (_, idle) = (self.by_id.len() >= limit).then(|| self.ids_by_index.pop_first())??;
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
        (1..=CLIENTS_MAX as u64).for_each(|index| _ = clients.create(index));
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
