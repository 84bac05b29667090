//! The steps of a round: send, install, save and apply. raftring calls them in the order that raft-rs needs.

use anyhow::{Context, Result};
use prost::Message as _;
use raft::Storage;
use raft::prelude::{ConfChange, Entry, EntryType, HardState, Message, MessageType, RawNode, Snapshot};
use raftring::etcd::SnapshotStatus;
use raftring::metrics::MemberMetrics;
use raftring::{Priority, raft_rs};
use redb::ReadableTable;
use tokio::task::block_in_place;

use crate::clients::Operation;
use crate::engine::Engine;
use crate::snapshot::{self, Transfer};
use crate::store::{Map, Store};

impl raft_rs::Member for Engine {
    type Storage = Store;
    type Error = anyhow::Error;

    fn node(&mut self) -> &mut RawNode<Store> {
        &mut self.node
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let to = message.to;
            let priority = match message.get_msg_type() {
                MessageType::MsgSnapshot => {
                    if let Err(error) = self.send_snapshot(message) {
                        eprintln!("the snapshot for member {to} has failed: {error:#}");
                        self.mail.snapshots.push((to.into(), SnapshotStatus::Failure));
                    }
                    continue;
                }
                MessageType::MsgAppend | MessageType::MsgPropose => Priority::Bulk,
                _ => Priority::Urgent,
            };
            if self.peers.try_send(to, priority, message.encode_to_vec()).is_err() {
                self.mail.unreachable.insert(to.into());
            }
        }
    }

    fn install(&mut self, snapshot: &Snapshot, _: Option<&HardState>) -> Result<()> {
        let file = self.incoming.as_ref().context("a snapshot has no file")?.path();
        let members = postcard::from_bytes_exact(&snapshot.data)?;
        let store = self.node.mut_store();
        block_in_place(|| store.install(snapshot.get_metadata(), members, |map| snapshot::read(file, map)))?;
        store.members().tell(&self.peers)
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<()> {
        let store = self.node.mut_store();
        if let Some(state) = state {
            store.set_hard_state(state);
        }
        if entries.is_empty() && !sync {
            // Only the commit index has changed, which can wait for the next entries.
            return Ok(());
        }
        // The followers write their logs while this member does.
        self.peers.flush();
        block_in_place(|| store.save(entries))
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<()> {
        let Some(last) = entries.last() else { return Ok(()) };
        let mut changes = Vec::new();
        let store = self.node.mut_store();
        block_in_place(|| {
            store.apply(last.index, |map, members| {
                for entry in &entries {
                    let mut value = None;
                    if entry.get_entry_type() == EntryType::EntryConfChange {
                        let change = ConfChange::decode(&entry.data[..])?;
                        changes.extend(members.apply(&change)?.then_some(change));
                    } else if !entry.data.is_empty() {
                        value = execute(postcard::from_bytes_exact(&entry.data)?, map)?;
                    }
                    if let Some(client) = self.clients.applied(entry) {
                        let _ = client.send(value);
                    }
                }
                Ok(())
            })
        })?;
        for change in &changes {
            self.node.apply_conf_change(change)?;
            self.node.store().members().tell(&self.peers)?;
        }
        Ok(())
    }

    fn metrics(&self) -> Option<&MemberMetrics> {
        Some(&self.peers.transport().metrics().member)
    }
}

impl Engine {
    /// The message and the view must be of the same index, so both are taken now.
    fn send_snapshot(&mut self, mut message: Message) -> Result<()> {
        let (to, store) = (message.to, self.node.store());
        message.snapshot = Some(store.snapshot(0, to)?);
        let bytes = message.encode_to_vec().into();
        let transfer = Transfer::start(self.peers.clone(), to, bytes, store.view()?, self.outgoing.clone());
        self.transfers.insert(to, transfer);
        Ok(())
    }
}

/// Returns the value that was read.
fn execute(operation: Operation, map: &mut Map<'_>) -> Result<Option<Vec<u8>>> {
    Ok(match operation {
        Operation::Put(key, value) => map.insert(&*key, &value[..]).map(|_| None)?,
        Operation::Get(key) => map.get(&*key)?.map(|value| value.value().to_vec()),
    })
}
