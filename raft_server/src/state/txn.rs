//! Transactions: comparisons, and the operations for success and failure, which may be nested transactions.
//!
//! All comparisons, including nested comparisons, see the state before the transaction. So a transaction is
//! first checked, which decides the branch of each nested transaction too, and then executed. prost's
//! recursion limit bounds the nesting.

use std::cmp::Ordering;

use super::kv::{Store, Write};
use super::leases::Leases;
use super::{Refusal, Reply};
use crate::etcd::mvccpb::KeyValue;
use crate::etcd::rpc::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, Op, PutRequest, TargetUnion, TxnRequest,
};

pub(super) fn put(store: &mut Store, leases: &mut Leases, request: PutRequest) -> Result<Reply, Refusal> {
    check_put(store, leases, &request)?;
    let mut write = store.write(leases);
    write_put(&mut write, request);
    Ok(Reply::Put { revision: write.end() })
}

pub(super) fn delete_range(store: &mut Store, leases: &mut Leases, request: &DeleteRangeRequest) -> Reply {
    let mut write = store.write(leases);
    let deleted = write.delete_range(&request.key, &request.range_end);
    Reply::Deleted { revision: write.end(), deleted }
}

/// A transaction that was checked, but not executed yet.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Whether the comparisons hold, for the transaction and then for its nested transactions.
    branches: Vec<bool>,
    /// Whether the transaction changes keys.
    pub(super) writes: bool,
    /// Why a top-level read of the transaction fails: see `Behaviour::ChecksOuterReads`.
    pub(super) outer_read: Option<Refusal>,
}

/// Checks whether a transaction can be executed.
pub(super) fn plan(store: &Store, leases: &Leases, request: &TxnRequest) -> Result<Plan, Refusal> {
    let mut plan = Plan::default();
    plan.check(store, leases, request)?;
    Ok(plan)
}

impl Plan {
    fn check(&mut self, store: &Store, leases: &Leases, request: &TxnRequest) -> Result<(), Refusal> {
        let is_inner = !self.branches.is_empty();
        let holds = request.compare.iter().all(|compare| compare_range(store, compare));
        self.branches.push(holds);
        for operation in if holds { &request.success } else { &request.failure } {
            match &operation.request {
                Some(Op::Put(put)) => {
                    check_put(store, leases, put)?;
                    self.writes = true;
                }
                Some(Op::DeleteRange(delete)) => {
                    self.writes |= store.range(&delete.key, &delete.range_end).next().is_some();
                }
                Some(Op::Txn(inner)) => self.check(store, leases, inner)?,
                Some(Op::Range(range)) if range.revision != 0 => match store.check_revision(range.revision) {
                    Err(refusal) if !is_inner => self.outer_read = Some(refusal),
                    checked => checked?,
                },
                Some(Op::Range(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Executes the transaction that was checked.
    pub(super) fn perform(self, store: &mut Store, leases: &mut Leases, request: TxnRequest) -> Reply {
        let mut write = store.write(leases);
        perform(&mut write, request, &mut self.branches.iter().copied());
        Reply::Txn { revision: write.end(), succeeded: self.branches[0] }
    }
}

/// Whether either branch has a put, which etcd counts as cost. With `inner`, puts of nested transactions
/// count too.
pub(super) fn has_put(request: &TxnRequest, inner: bool) -> bool {
    request.success.iter().chain(&request.failure).any(|operation| match &operation.request {
        Some(Op::Put(_)) => true,
        Some(Op::Txn(txn)) => inner && has_put(txn, inner),
        _ => false,
    })
}

fn check_put(store: &Store, leases: &Leases, put: &PutRequest) -> Result<(), Refusal> {
    if put.lease != 0 && !leases.by_id.contains_key(&put.lease) {
        return Err(Refusal::LeaseNotFound);
    }
    if (put.ignore_value || put.ignore_lease) && !store.keys.contains_key(&put.key) {
        return Err(Refusal::KeyNotFound);
    }
    Ok(())
}

fn perform(write: &mut Write<'_>, request: TxnRequest, branches: &mut impl Iterator<Item = bool>) {
    let holds = branches.next().unwrap_or_default();
    for operation in if holds { request.success } else { request.failure } {
        match operation.request {
            Some(Op::Put(put)) => write_put(write, put),
            Some(Op::DeleteRange(delete)) => drop(write.delete_range(&delete.key, &delete.range_end)),
            Some(Op::Txn(inner)) => perform(write, inner, &mut *branches),
            Some(Op::Range(_)) | None => {}
        }
    }
}

fn write_put(write: &mut Write<'_>, mut put: PutRequest) {
    if let Some(previous) = write.store.keys.get(&put.key) {
        if put.ignore_value {
            put.value = previous.value.clone();
        }
        if put.ignore_lease {
            put.lease = previous.lease;
        }
    }
    write.put(put.key, put.value, put.lease);
}

/// Whether the comparison holds for all keys of its range. For an empty range it compares the fields of a
/// missing key, and a comparison of values fails.
fn compare_range(store: &Store, compare: &Compare) -> bool {
    let mut range = store.range(&compare.key, &compare.range_end).peekable();
    if range.peek().is_none() {
        return compare.target != CompareTarget::Value as i32 && compare_key(compare, &KeyValue::default());
    }
    range.all(|kv| compare_key(compare, kv))
}

fn compare_key(compare: &Compare, kv: &KeyValue) -> bool {
    use {CompareTarget as Target, TargetUnion as Union};
    let ordering = match (Target::try_from(compare.target), &compare.target_union) {
        (Ok(Target::Value), Some(Union::Value(given))) => kv.value.cmp(given),
        (Ok(Target::Version), Some(Union::Version(given))) => kv.version.cmp(given),
        (Ok(Target::Create), Some(Union::CreateRevision(given))) => kv.create_revision.cmp(given),
        (Ok(Target::Mod), Some(Union::ModRevision(given))) => kv.mod_revision.cmp(given),
        (Ok(Target::Lease), Some(Union::Lease(given))) => kv.lease.cmp(given),
        // A union that does not fit the target counts as 0, or as no bytes.
        (Ok(Target::Value), _) => kv.value[..].cmp(&[]),
        (Ok(Target::Version), _) => kv.version.cmp(&0),
        (Ok(Target::Create), _) => kv.create_revision.cmp(&0),
        (Ok(Target::Mod), _) => kv.mod_revision.cmp(&0),
        (Ok(Target::Lease), _) => kv.lease.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
