//! What an application implements.

use std::hash::Hasher;
use std::io::{self, BufRead, Write};
use std::time::SystemTime;

/// The replicated state. Its methods may take long: a [`Member`](crate::Member) runs them on a dedicated thread, and
/// [`Shards`](crate::Shards) on a pool of threads.
///
/// Without shards, a panic in a method stops the member with [`Failure::Panicked`](crate::Failure::Panicked). With shards it
/// stops only that [replica](crate::Problem::FailedReplica). A panic while a snapshot is taken fails only that snapshot.
pub trait StateMachine: Sized + Send + 'static {
    /// What a write returns. Without shards an answer is never serialized, because the member that took the call applies the
    /// write, too. The answers of a [`Sharded`] state are bytes.
    type Answer: Send + 'static;

    /// Applies a write. All replicas of the state apply the same writes in the same order, so the result must depend on nothing
    /// but the state and `write`: not on a clock, a random number or the order of a `HashMap`.
    ///
    /// Answer an invalid write with an error of your own. A panic would stop every member, or with shards every replica of that
    /// shard, and would do so again at every start. A command of a later release is not an invalid write: if one release rejects
    /// a write that another applies, their states differ for good.
    ///
    /// **Two releases of the program run side by side during an upgrade, and must treat each write alike.** So a release that
    /// adds a command, or changes what one does, raises [`Config::app_version`](crate::Config::app_version), and keeps the old
    /// behaviour for writes with a lower [`Entry::app_version`].
    fn apply(&mut self, write: Entry<'_>) -> Self::Answer;

    /// Applies several writes in order, and returns one answer for each. A database overrides it to commit one transaction for
    /// all of them. The member passes the writes that are waiting, up to 1,024 or 4 MiB, and never waits for more.
    ///
    /// The batches differ between members. So work that is done once for each batch, such as a purge of expired keys, must not
    /// change any answer.
    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = Self::Answer> {
        writes.iter().map(|write| self.apply(*write))
    }

    /// Writes the whole state. The member adds a checksum, and makes the file durable.
    ///
    /// # Errors
    /// After an error the member discards the file, warns, and tries again later. Pass the errors of `to` on at once: they also
    /// cancel the snapshot when the member stops.
    fn save(&self, to: &mut dyn Write) -> io::Result<()>;

    /// Returns the state that [`save`](Self::save) has written, at this member or another one. Keep nothing of `self` but
    /// what is not replicated, such as the handle of a database or a list of watchers.
    ///
    /// # Errors
    /// Without shards, any error stops the member with [`Failure::Restore`](crate::Failure::Restore). With shards it stops only
    /// this [replica](crate::Problem::FailedReplica).
    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self>;

    /// Returns a frozen copy, which another thread saves while writes and reads go on. Without a copy, writes and reads wait for
    /// `save`.
    ///
    /// **Later writes must not change what the copy saves.** A clone of a `BTreeMap` is frozen. A clone of an `Arc<Mutex<_>>`,
    /// of a database handle or of a connection pool is not: its snapshot would contain writes that the members which restore
    /// it apply again. For a database, return a read transaction or a checkpoint from
    /// [`frozen_view`](Self::frozen_view):
    ///
    /// ```ignore
    /// fn frozen_view(&self) -> Option<FrozenView> {
    ///     let transaction = self.database.begin_read().ok()?;
    ///     Some(Box::new(move |to| write_rows(&transaction, to)))
    /// }
    /// ```
    ///
    /// If the copy's [`applied`](Self::applied) shows a later write, the member discards the snapshot, logs a warning, and
    /// stops using copies. Without `applied` it cannot detect the mistake.
    fn copy(&self) -> Option<Self> {
        None
    }

    /// Returns a frozen view of the state, such as a read transaction, which another thread saves while writes and reads go on.
    /// The view writes what [`save`](Self::save) would write now, and later writes must not change that. With a view the member
    /// calls neither [`copy`](Self::copy) nor `save` for a snapshot.
    fn frozen_view(&self) -> Option<FrozenView> {
        None
    }

    /// Makes all applied writes durable in the state's own storage, and returns `true`. The member then truncates its log without
    /// a snapshot, and takes a snapshot only for a backup, or for another member that needs one. The state must also implement
    /// [`applied`](Self::applied).
    ///
    /// The member calls this method after each [`log_bytes`](crate::Config::log_bytes) of writes, except while a snapshot is
    /// written or sent. It also calls the method after each restore, before each snapshot, such as that of a backup, and again
    /// before it deletes the snapshot's file. With shards the calls can come more often, because the shards share the log's budget
    /// and one journal.
    /// After a call the storage is the only copy of those writes at this member.
    ///
    /// # Errors
    /// Any error stops the member with [`Failure::Disk`](crate::Failure::Disk), also with shards.
    fn sync_applied(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns the [index](Entry::index) of the last write in the state's own storage, if it has such storage. A start then
    /// applies only later writes, instead of restoring the state.
    ///
    /// Store the index in the transaction of its write, and include it in `save` and `restore`. Transactions need no
    /// sync, because the member applies again what a crash has lost.
    fn applied(&self) -> u64 {
        0
    }

    /// Returns a hash of the replicated state, which `raftring-ctl check` and
    /// [`LocalCluster::assert_equal_replicas`](crate::LocalCluster::assert_equal_replicas) compare between the replicas, at one
    /// index. Equal states must have equal digests, on every machine and in every release of the program.
    ///
    /// Writes and reads wait for this method, so a large state implements [`digest_hasher`](Self::digest_hasher) instead. If the
    /// database fails, log the error and return `None`, or panic: the replica is then reported as not compared.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Returns a new hasher, whose hash of a snapshot serves as the [digest](Self::digest). The member passes it what a
    /// [`frozen_view`](Self::frozen_view) writes, on another thread, while writes and reads go on. Without a view they wait for
    /// [`save`](Self::save). With a hasher the member does not call `digest`.
    ///
    /// Equal states must save equal bytes. The algorithm must be the same on every machine and in every release of the program,
    /// which rules out the standard library's `DefaultHasher`.
    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>> {
        None
    }
}

/// The state of one of the [`Shards`](crate::Shards). Answers and queries are bytes, so that any member can pass them on.
///
/// The state runs on a pool of threads, one call at a time. A panic in `apply`, a failed `restore` or a state that cannot be
/// opened stops only this [replica](crate::Problem::FailedReplica). The replicas of a shard compare hashes of their answers to
/// writes, and warn if they [differ](crate::Problem::DifferentReplica).
pub trait Sharded: StateMachine<Answer = Vec<u8>> {
    /// Answers a [query](crate::Shard::query). The shard's writes wait for it. A panic fails only that query.
    fn query(&self, query: &[u8]) -> Vec<u8>;

    /// Answers a [query](crate::Shard::query) at the time `now`. Override it for a state with values that expire. The member
    /// calls this method for every query, and the default calls [`query`](Self::query).
    ///
    /// `now` follows the clock with which the shard's leader stamps [writes](Entry::time), whatever this member's own clock shows.
    /// It lags by the delay of the network, and is never before the time of the last write. The time of the next write may be
    /// earlier than `now`, by the time that a write takes. For about two heartbeat intervals after an election, `now` may be up to
    /// 2 s from the new leader's clock.
    fn query_at(&self, query: &[u8], now: SystemTime) -> Vec<u8> {
        let _ = now;
        self.query(query)
    }

    /// Returns true for a write that frees space, such as a deletion. A shard whose disks are
    /// [full](crate::Refusal::ShardIsFull) refuses all other writes, but takes these until the disks are exhausted. So they must be
    /// small, and store nothing.
    ///
    /// The member asks only while the shard is full. The method must return quickly, and a panic counts as false.
    fn frees_space(write: &[u8]) -> bool {
        let _ = write;
        false
    }

    /// Deletes all data whose key `is_own` rejects. A key is what the application passes to [`Shards::of`](crate::Shards::of).
    ///
    /// Only a backup that is [split](crate::split_backup) into more shards needs this method: see
    /// [`restore_own`](Self::restore_own). A start that finds the state restored already calls it again, until the new shard has
    /// applied a write. It must not change [`applied`](StateMachine::applied).
    ///
    /// # Errors
    /// An error stops only this [replica](crate::Problem::FailedReplica). The default stops the member with
    /// [`Failure::Layout`](crate::Failure::Layout).
    fn retain(&mut self, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
        let _ = is_own;
        Err(io::Error::other(CannotRetain))
    }

    /// Like [`restore`](StateMachine::restore), but keeps only the data whose key `is_own` accepts. After a backup was
    /// [split](crate::split_backup), each new shard begins this way with the snapshot of its parent.
    ///
    /// The default restores everything, and then calls [`retain`](Self::retain). A database overrides it to skip the other rows,
    /// so that each row is written once. It still needs `retain`.
    ///
    /// # Errors
    /// As for `restore`.
    fn restore_own(self, from: &mut dyn BufRead, is_own: &dyn Fn(&[u8]) -> bool) -> io::Result<Self> {
        let mut state = self.restore(from)?;
        state.retain(is_own)?;
        Ok(state)
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the backup was split into more shards, but the state machine cannot drop the keys of other shards: implement \
     `Sharded::retain`, or restore the backup as it is"
)]
pub(crate) struct CannotRetain;

/// The shard of a key. No release can change this function.
pub(crate) fn shard_of(key: &[u8], shards: u16) -> u16 {
    (crc32fast::hash(key) % u32::from(shards)) as u16
}

/// A function that writes the state as it was when [`StateMachine::frozen_view`] returned. The function runs on another thread.
pub type FrozenView = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// A committed write, unless it [is salvaged](Self::is_salvaged). All other fields are the same at all members.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Entry<'a> {
    /// What was passed to the write, such as [`Member::write`](crate::Member::write) or [`Shard::write`](crate::Shard::write).
    pub data: &'a [u8],
    /// The write's position in the log. Each shard has its own log, with its own indexes and terms. Indexes increase, with gaps,
    /// and stay below 2^53. Writes that share a Raft entry count as if each had its own.
    pub index: u64,
    /// The clock of the leader that accepted the write, in whole microseconds. The time is never before the time of an earlier
    /// write.
    pub time: SystemTime,
    /// The term of the leader that accepted the write. The term is higher after each election, when clients may have been unable
    /// to write for a while: a lease can then get a grace period.
    pub term: u64,
    /// The [version of the application](crate::Config::app_version) to which the cluster had switched. It never decreases, and
    /// every member supports it. Keep it in the state if `save` or a query needs it.
    pub app_version: u16,
    /// The write is from the log of a [kept replica](crate::ShardHealth::kept), and may never have been committed: apply it, but
    /// do not publish it. This is false in a member that runs. Only [`read_set_aside`](crate::read_set_aside) and a start in a kept
    /// replica's directory apply such writes.
    pub is_salvaged: bool,
}

impl<'a> Entry<'a> {
    /// Creates a write for the tests of a state machine. The term and the version are 0, and can be set.
    pub const fn new(data: &'a [u8], index: u64, time: SystemTime) -> Self {
        Self { data, index, time, term: 0, app_version: 0, is_salvaged: false }
    }
}
