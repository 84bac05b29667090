//! Loads the state from an etcd snapshot: the MsgSnap's data has the members, and the database everything
//! else.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use prost::Message as _;
use raft::eraftpb::ConfState;
use raftring::MemberId;
use serde_json::Value;

use super::bolt::Bolt;
use super::digest::LogDigest;
use super::kv::Store;
use super::leases::Leases;
use super::members::Membership;
use super::{ROOT, State};
use crate::etcd::internal::DowngradeInfoSetRequest;
use crate::etcd::member::Member;
use crate::etcd::mvccpb::{self, KeyValue};
use crate::etcd::rpc::AlarmMember;
use crate::etcd::version::ClusterVersion;

/// The size of a key in the bucket `key`: main revision 8, `_` 1, sub revision 8. A `t` follows if the key
/// was deleted.
const REVISION_BYTES: usize = 17;

/// Limit on the entries by which a database may be ahead of its snapshot's index. etcd accepts any number; a
/// larger number is a sign of corruption, and none of these entries would be applied.
const AHEAD_MAX: u64 = 1;

impl State {
    /// The state at `index`, from a MsgSnap's data and its database. The digest of the log starts again after
    /// `index`.
    ///
    /// # Errors
    /// If either cannot be read, or does not match `index` and `conf_state`.
    pub(crate) fn load_etcd(
        message_data: &[u8],
        database: &Path,
        index: u64,
        term: u64,
        conf_state: &ConfState,
    ) -> Result<Self> {
        let bolt = Bolt::open(database)?;
        let (mut database_index, mut compacted) = (0, -1);
        bolt.for_each("meta", |key, value| {
            // A revision is longer, and begins with such a number.
            let number = || value.first_chunk().copied().context("a number in `meta`");
            match key {
                b"consistent_index" => database_index = u64::from_be_bytes(number()?),
                b"scheduledCompactRev" | b"finishedCompactRev" => {
                    compacted = i64::from_be_bytes(number()?).max(compacted);
                }
                _ => {}
            }
            Ok(())
        })?;
        ensure!(
            database_index <= index.saturating_add(AHEAD_MAX),
            "a database of index {database_index} for a snapshot of {index}"
        );
        let membership = match read_message(message_data)? {
            Some(membership) => membership,
            None => read_members(&bolt)?,
        };
        let voters = &conf_state.voters;
        ensure!(
            voters.is_empty() || voters.iter().any(|id| membership.members.contains_key(id)),
            "a database of another cluster"
        );
        let (store, leases) = read_keys(&bolt, compacted)?;
        let mut state = Self {
            applied: index,
            term,
            database_index,
            store,
            leases,
            membership,
            log_digest: LogDigest::starting_at(index.saturating_add(1)),
            ..Self::new()
        };
        bolt.for_each("alarm", |key, _| {
            let alarm = AlarmMember::decode(key).context("an alarm that cannot be read")?;
            state.alarms.insert((alarm.alarm, alarm.member_id));
            Ok(())
        })?;
        bolt.for_each("auth", |key, value| {
            state.users |= key == b"authEnabled" && value == [1];
            Ok(())
        })?;
        bolt.for_each("authUsers", |name, _| {
            state.lacks_root &= name != ROOT;
            Ok(())
        })?;
        Ok(state)
    }
}

fn read_keys(bolt: &Bolt, compacted: i64) -> Result<(Store, Leases)> {
    let mut keys: HashMap<bytes::Bytes, KeyValue> = HashMap::new();
    let mut revision = 0;
    let found = bolt.for_each("key", |key, value| {
        let main = *key.first_chunk().context("a revision that is too short")?;
        revision = revision.max(i64::from_be_bytes(main));
        ensure!(key.len() >= REVISION_BYTES, "a revision that is too short");
        let kv = KeyValue::decode(value).context("a key that cannot be read")?;
        // Revisions come in order: what comes later is newer.
        match key.get(REVISION_BYTES) {
            Some(b't') => drop(keys.remove(&kv.key)),
            _ => drop(keys.insert(kv.key.clone(), kv)),
        }
        Ok(())
    })?;
    ensure!(found, "a database without keys");
    let mut leases = Leases::default();
    bolt.for_each("lease", |_, value| {
        leases.restore(mvccpb::Lease::decode(value).context("a lease that cannot be read")?);
        Ok(())
    })?;
    let mut store = Store::new(revision, compacted);
    for kv in keys.into_values() {
        leases.attach(kv.lease, &kv.key);
        store.insert(kv);
    }
    Ok((store, leases))
}

/// The members in a MsgSnap's data, which is the v2 store as JSON; `None` if it has no members.
pub(super) fn read_message(data: &[u8]) -> Result<Option<Membership>> {
    if data.is_empty() {
        return Ok(None);
    }
    let store: Value = serde_json::from_slice(data).context("the data of the snapshot's message")?;
    let cluster = &store["Root"]["Children"]["0"]["Children"];
    let Some(members) = cluster["members"]["Children"].as_object() else { return Ok(None) };
    let mut membership = Membership::default();
    for (id, node) in members {
        let value = |name| node["Children"][name]["Value"].as_str();
        let urls = value("raftAttributes").context("a member without URLs")?;
        let mut member: Member = serde_json::from_str(urls).context("a member's URLs")?;
        member.id = member_id(id)?;
        if let Some(attributes) = value("attributes") {
            member.attributes = serde_json::from_str(attributes).context("a member's attributes")?;
        }
        membership.restore(member);
    }
    for (id, _) in cluster["removed_members"]["Children"].as_object().into_iter().flatten() {
        membership.restore_removed(member_id(id)?);
    }
    if let Some(text) = cluster["version"]["Value"].as_str() {
        membership.version = Some(version(text)?);
    }
    Ok(Some(membership))
}

/// The members in the database. With etcd before 3.6 they may be outdated after a restore.
fn read_members(bolt: &Bolt) -> Result<Membership> {
    let mut membership = Membership::default();
    bolt.for_each("members", |_, value| {
        membership.restore(serde_json::from_slice(value).context("a member that cannot be read")?);
        Ok(())
    })?;
    bolt.for_each("members_removed", |key, _| {
        membership.restore_removed(member_id(str::from_utf8(key)?)?);
        Ok(())
    })?;
    bolt.for_each("cluster", |key, value| {
        let text = str::from_utf8(value)?;
        match key {
            b"clusterVersion" => membership.version = Some(version(text)?),
            b"downgrade" => {
                // The value is JSON; only whether a downgrade is enabled matters here.
                let enabled = text.contains("\"enabled\":true");
                membership.set_downgrade(DowngradeInfoSetRequest { enabled, ver: String::new() });
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(membership)
}

fn member_id(text: &str) -> Result<u64> {
    text.parse().map(|MemberId(id)| id).with_context(|| format!("a member's id {text:?}"))
}

fn version(text: &str) -> Result<ClusterVersion> {
    ClusterVersion::parse(text).with_context(|| format!("the cluster's version {text:?}"))
}
