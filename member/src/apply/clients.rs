//! The last write of each client, so that a repeated write is applied once. The table is replicated with the state.

use std::collections::BTreeMap;

use crate::snapshot::checkpoint::Client;
use crate::{Error, Refusal};

/// Clients that a cluster knows. A further one displaces the one that has been idle longest.
// All members must displace the same client, so no release can change this number.
pub const CLIENTS_MAX: usize = 65_536;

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
}

impl Clients {
    pub(crate) fn from_list(list: Vec<Client>) -> Self {
        let mut clients = Self::default();
        list.into_iter().for_each(|client| clients.insert(client));
        clients
    }

    pub(crate) fn to_list(&self) -> Vec<Client> {
        self.by_id.values().copied().collect()
    }

    /// Creates a client by the entry at `index`.
    pub(crate) fn create(&mut self, index: u64) -> ClientId {
        if self.by_id.len() >= CLIENTS_MAX
            && let Some((_, idle)) = self.ids_by_index.pop_first()
        {
            self.by_id.remove(&idle);
        }
        self.insert(Client { id: index, number: 0, index });
        ClientId(index)
    }

    /// Notes the write at `index`, unless it must not be applied.
    pub(crate) fn admit(&mut self, id: u64, number: u64, index: u64) -> Result<(), Error> {
        let last = *self.by_id.get(&id).ok_or(Refusal::UnknownClient)?;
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

    fn insert(&mut self, client: Client) {
        self.by_id.insert(client.id, client);
        self.ids_by_index.insert(client.index, client.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_that_was_idle_longest_expires() {
        let mut clients = Clients::default();
        (1..=CLIENTS_MAX as u64).for_each(|index| _ = clients.create(index));
        assert_eq!(clients.admit(1, 5, 100_000), Ok(()));
        let mut clients = Clients::from_list(clients.to_list());
        clients.create(100_001);
        assert_eq!(clients.admit(2, 1, 100_002), Err(Refusal::UnknownClient.into()));
        assert_eq!(clients.admit(1, 5, 100_003), Err(Error::AppliedBefore));
        assert_eq!(clients.admit(1, 4, 100_004), Err(Refusal::OldNumber.into()));
        assert_eq!(clients.admit(3, 0, 100_005), Err(Refusal::OldNumber.into()));
        assert_eq!(clients.to_list().len(), CLIENTS_MAX);
    }
}
