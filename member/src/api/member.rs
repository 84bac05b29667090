//! The handle of a running member.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use raftring::Transport;

use super::arena;
use super::check::{CheckCall, Checked, DigestCall};
use crate::apply::checks::Verdict;
use crate::apply::progress::Progress;
use crate::apply::work::{Caller, answering, without_state};
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::calls::waits::Wait;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::pending::Reply;
use crate::system::running::Running;
use crate::system::start_control::StartControl;
use crate::wire::command::{CHECK_CLIENT, CHECK_DATA, Command, Kind};
use crate::wire::ids::ReplicaId;
use crate::work_metrics::CallKind;
use crate::{
    Backup, ClientId, Config, Error, Failure, Pending, Refusal, StateMachine, Status, WRITE_BYTES_MAX, url,
};

/// A member of a cluster. Clones are the same member. Dropping the last one stops it, and waits for that.
///
/// Every call works at every member and returns at once, with a [`Pending`] answer. Unless its description says otherwise, a call
/// waits for the cluster for [`Config::timeout`]. A call that is [refused](Refusal) has had no effect, and will have none. After
/// [`Error::Unknown`] it may have had its effect, or have it later. A member whose state has
/// [diverged](crate::Problem::DifferentReplica) refuses reads, writes and backups with [`Refusal::DifferentReplica`].
pub struct Member<S: StateMachine>(pub(crate) Arc<Running<S>>);

impl<S: StateMachine> Member<S> {
    /// Starts the member whose files are in `dir`. With an empty data directory the member bootstraps a cluster if all members of
    /// its list are new, and joins their cluster otherwise.
    ///
    /// `state` is the initial state only at the member that bootstraps the cluster, which is the initial member with the lowest
    /// URL. At all other members a snapshot replaces `state`, with a warning if it differs from the cluster's initial state.
    ///
    /// Blocks until this member votes, which needs its state machine to catch up. In a new cluster the call also waits until all
    /// initial members vote, so start those at the same time. In async code use [`Member::start`]. A member that has voted before
    /// waits for no other member.
    ///
    /// # Errors
    /// If a setting, the directory or the URL cannot be used, or after two minutes without progress.
    pub fn open(dir: impl AsRef<Path>, config: Config, state: S) -> Result<Self, Failure> {
        Self::open_with(dir, config, |_| Ok(state))
    }

    /// Starts the member whose files are in `dir`, with a state machine that has files in that directory too. The member
    /// bootstraps a cluster, joins one, or restarts, and the call blocks until it votes. [`Member::open`] has the details.
    ///
    /// `open` gets the data directory once it exists and is locked, and the lock is held until the state is dropped. So a second
    /// process never touches the files.
    ///
    /// # Errors
    /// If a setting, the directory or the URL cannot be used, or after two minutes without progress. An error of `open` becomes
    /// [`Failure::Open`], and its panic [`Failure::Panicked`].
    pub fn open_with(
        dir: impl AsRef<Path>,
        config: Config,
        open: impl FnOnce(&Path) -> io::Result<S>,
    ) -> Result<Self, Failure> {
        Self::open_controlled(dir.as_ref(), config, open, &StartControl::default())
    }

    /// Applies a write at all members, once. The answer comes when a majority has persisted the write, and this member has
    /// applied it. Writes at one member are applied in the order of the calls.
    pub fn write(&self, data: impl Into<Vec<u8>>) -> Pending<S::Answer> {
        self.propose(Command::new(Kind::Write, arena::keep(data.into())), None, Caller::Write)
    }

    /// Reads the state linearizably: the state has all writes that any member has answered before this call. It may lack a write
    /// that is not answered yet, even one that began earlier at this member. `read` runs on the thread of the state machine, so
    /// writes wait for it.
    pub fn read<R: Send + 'static>(&self, read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R> {
        self.ask(Some(CallKind::Read), |reply| Input::Read(Reader::State(answering(reply, read))))
    }

    /// Reads this member's state without asking any other member, so it also works without a majority. The state has the writes
    /// that this member has answered since it started, but **may lack any others**, however old.
    pub fn read_stale<R: Send + 'static>(&self, read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R> {
        self.ask(Some(CallKind::Read), |reply| Input::StaleRead(answering(reply, read)))
    }

    /// Creates a client for [`Member::write_once`].
    pub fn new_client(&self) -> Pending<ClientId> {
        self.propose(Command::new(Kind::NewClient, ""), None, Caller::NewClient)
    }

    /// Makes a write that can be repeated, at any member, after [`Error::Unknown`] or a crash. The write is applied once; a
    /// repetition then returns [`Error::AppliedBefore`].
    ///
    /// A client makes one write at a time, and gives each a higher `number`, beginning with 1. To get the answer of a repeated
    /// write, use [`Member::submit`].
    pub fn write_once(&self, client: ClientId, number: u64, data: impl Into<Vec<u8>>) -> Pending<S::Answer> {
        let command =
            Command { client: client.0, number, ..Command::new(Kind::WriteOnce, arena::keep(data.into())) };
        self.propose(command, None, Caller::Write)
    }

    /// Waits, without a timeout, until this member leads and has applied all writes of earlier terms. Returns the term, for
    /// [`Member::write_in`] and [`Member::deposed`]. The call fails when the member stops, but not because other calls overload
    /// the member.
    ///
    /// ```no_run
    /// # async fn job(member: raftring_member::Member<impl raftring_member::StateMachine>, next_second: impl AsyncFn()) {
    /// while let Ok(term) = member.leading().await {
    ///     loop {
    ///         next_second().await;
    ///         if member.write_in(term, "expire leases").await.is_err() {
    ///             break;
    ///         }
    ///     }
    /// }
    /// # }
    /// ```
    pub fn leading(&self) -> Pending<u64> {
        self.0.wait_for(Wait::Leading)
    }

    /// Waits, without a timeout, until this member does not lead in `term`. The call fails when the member stops, which ends its
    /// leadership, too.
    ///
    /// A leader that is cut off or paused learns late that it was deposed. Only [`Member::write_in`] is safe against that.
    pub fn deposed(&self, term: u64) -> Pending<()> {
        self.0.wait_for(|reply| Wait::Deposed(term, reply))
    }

    /// Makes a fenced write, which is applied with this [`Entry::term`](crate::Entry::term) or never. After an election the write
    /// is refused with [`Refusal::Deposed`], whereas [`Member::write`] would go to the next leader.
    pub fn write_in(&self, term: u64, data: impl Into<Vec<u8>>) -> Pending<S::Answer> {
        self.propose(Command::new(Kind::Write, arena::keep(data.into())), Some(term), Caller::Write)
    }

    /// Makes the voter at this URL the leader. Writes wait meanwhile, usually for a few round trips.
    ///
    /// The transfer begins only when that voter responds, keeps up and is not stopping. If that does not happen within
    /// [`Config::timeout`], the call is refused with [`Refusal::CannotLead`].
    ///
    /// The transfer succeeds whatever the voter's [`Config::leader_priority`] is. But if a healthy voter has a higher priority,
    /// the leadership goes there after ten election timeouts or more.
    pub fn transfer_leadership(&self, url: &str) -> Pending<()> {
        self.call_about(url::normalize(url), Input::TransferLeadership)
    }

    /// Takes a snapshot with all writes that any member has answered before this call, and returns it as a backup for
    /// [`restore`](crate::restore). Like a read, the call needs a majority. Like any snapshot, it delays this member's other
    /// calls unless the state machine has a [`copy`](StateMachine::copy) or a [`frozen_view`](StateMachine::frozen_view). If the
    /// snapshot fails, for example for lack of disk space, the call is refused with [`Refusal::Snapshot`], and the member keeps
    /// serving.
    ///
    /// ```no_run
    /// # fn job(member: raftring_member::Member<impl raftring_member::StateMachine>) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::os::unix::fs::OpenOptionsExt;
    ///
    /// // Each backup gets a new name, because an earlier one may have data that this one lacks.
    /// let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open("shop-17.backup")?;
    /// std::io::copy(&mut member.backup().wait()?, &mut file)?;
    /// file.sync_all()?;
    /// # Ok(()) }
    /// ```
    pub fn backup(&self) -> Pending<Backup> {
        self.take_snapshot(Wanted::Bytes)
    }

    /// Lets one member with an empty data directory join at this URL, in a cluster with [`Config::require_allow`].
    pub fn allow(&self, url: &str) -> Pending<()> {
        self.call_about(url::normalize_new(url), |url, reply| {
            Input::Command(Command::new(Kind::Allow, url), None, Caller::Members(reply))
        })
    }

    /// Removes the member at this URL, which need not run, and revokes an earlier [`Member::allow`] of the URL. That member stops
    /// with [`Failure::Removed`].
    ///
    /// The voters that remain, and that run and keep up, must be a majority. If they are not within five election timeouts (at
    /// least 5 s, at most [`Config::timeout`]), the call is refused with [`Refusal::NoMajorityWithout`], and has no later effect.
    pub fn remove(&self, url: &str) -> Pending<()> {
        self.call_about(url::normalize(url), |url, reply| {
            Input::ConfChange(ConfChangeRequest::Remove, url, reply)
        })
    }

    /// Cancels the [pending](Status::leaving) removal of the member at this URL, if there is one. Without shards, only a log
    /// of release 0.3.0 or earlier can have a pending removal.
    pub fn cancel_removal(&self, url: &str) -> Pending<()> {
        self.call_about(url::normalize(url), |url, reply| {
            Input::ConfChange(ConfChangeRequest::Cancel, url, reply)
        })
    }

    /// Changes a member's URL: lets the member at `old` restart at `new` with its data directory, so that it keeps its vote. That
    /// member need not run now.
    ///
    /// The URL change is [pending](Status::moving) until another member has reached the member at `new`, and meanwhile the member
    /// may run at either URL. A further URL change replaces a pending one, and a change from `old` to `old` cancels it. Before a
    /// change to `https://`, give all other members a [certificate](Config::tls).
    ///
    /// The call is refused with [`Refusal::Url`], [`Refusal::NotAMember`], [`Refusal::UrlInUse`] or
    /// [`Refusal::NoCertificate`].
    pub fn move_member(&self, old: &str, new: &str) -> Pending<()> {
        match url::normalize_new(new) {
            Ok(new) => self.call_about(url::normalize(old), |old, reply| {
                Input::ConfChange(ConfChangeRequest::Move(new), old, reply)
            }),
            Err(cause) => refused(Refusal::Url(cause)),
        }
    }

    /// Returns the [version of the application](Config::app_version) to which the cluster has switched, as far as this member
    /// knows. Every later write at this member has at least this [`Entry::app_version`](crate::Entry::app_version), so ask before
    /// each command that is new in a version. The call only reads a number.
    pub fn app_version(&self) -> u16 {
        self.0.progress().app_version() as u16
    }

    /// With `true`, keeps the cluster at its present [version of the application](Config::app_version), so that members can go
    /// back to an earlier program. With `false`, lets it switch again. The hold outlasts restarts, but a backup does not have it.
    ///
    /// The first call may be refused with [`Refusal::NotAllUpgraded`] while a member is down.
    pub fn hold_app_version(&self, is_held: bool) -> Pending<()> {
        self.0.call(0, Error::Unknown, |reply| Input::HoldAppVersion(is_held, reply))
    }

    /// Returns the members, their leader and their health. The call never waits.
    pub fn status(&self) -> Status {
        Status::new(self.0.url(), self.0.view())
    }

    /// Waits, without a timeout, until the leader, the term, the members or the version of the application differ from those in
    /// `seen`, and returns the status then. Roles and pending membership changes count; indexes, `peers` and `can_lose_voter` do
    /// not. The call needs no majority.
    ///
    /// If the status differs already, the call returns at once, so a loop that passes the last answer is never left with an old
    /// status. Several changes between two calls are reported as one. While this member hangs, for example on its disk, it
    /// reports no change.
    ///
    /// The call fails when the member stops, but not because other calls overload the member. Dropping the answer cancels the
    /// wait.
    ///
    /// ```no_run
    /// # async fn job(member: raftring_member::Member<impl raftring_member::StateMachine>) {
    /// let mut seen = member.status();
    /// while let Ok(status) = member.changed(&seen).await {
    ///     println!("{:?} leads {:?}", status.leader, status.voters);
    ///     seen = status;
    /// }
    /// # }
    /// ```
    pub fn changed(&self, seen: &Status) -> Pending<Status> {
        self.0.changed(seen)
    }

    /// Returns the transport: for its metrics, to reload certificates, and to inject faults in tests. Do not change its peers,
    /// which the member manages.
    pub fn transport(&self) -> &Transport {
        self.0.transport()
    }

    /// Announces to the cluster that this member will stop soon. Call this before you drain clients.
    ///
    /// The member keeps serving. But until it is restarted it does not count for [`Status::can_lose_voter`] or a removal, and
    /// gets no leadership transfer.
    pub fn announce_stop(&self) {
        self.0.announce_stop();
    }

    /// Refuses new calls, finishes the others within [`Config::timeout`], transfers the leadership, cancels a snapshot, and stops
    /// this member. Returns [`Member::ended`].
    pub fn stop(&self) -> Pending<(), Failure> {
        self.0.stop();
        self.ended()
    }

    /// Completes when the member has stopped and released its directory and its port: with `Ok` after [`Member::stop`], and
    /// otherwise with the cause, such as a full disk or its removal.
    pub fn ended(&self) -> Pending<(), Failure> {
        self.0.ended()
    }

    /// Begins a call about the member at a URL.
    fn call_about(
        &self,
        url: Result<String, String>,
        input: impl FnOnce(String, Reply<()>) -> Input<S>,
    ) -> Pending<()> {
        match url {
            Ok(url) => self.0.call(url.len(), Error::Unknown, |reply| input(url, reply)),
            Err(cause) => refused(Refusal::Url(cause)),
        }
    }

    pub(super) fn take_snapshot(&self, wanted: Wanted) -> Pending<Backup> {
        self.ask(None, |reply| Input::Read(Reader::Backup(reply, wanted)))
    }

    /// Runs `job` on the thread of the state machine, after the writes that this member has answered.
    pub(super) fn between_writes<R: Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Pending<R> {
        self.ask(None, |reply| Input::StaleRead(without_state(reply, job)))
    }

    /// Begins a call that changes nothing.
    fn ask<T>(&self, kind: Option<CallKind>, input: impl FnOnce(Reply<T>) -> Input<S>) -> Pending<T> {
        self.0.call_as(kind, 0, Refusal::Ended.into(), input)
    }

    fn propose<T>(
        &self,
        command: Command,
        term: Option<u64>,
        caller: fn(Reply<T>) -> Caller<S::Answer>,
    ) -> Pending<T> {
        match command.data.len() {
            bytes if bytes > WRITE_BYTES_MAX => refused(Refusal::TooLarge),
            bytes => {
                let kind = (command.kind() != Kind::NewClient).then_some(CallKind::Write);
                let input = |reply| Input::Command(command, term, caller(reply));
                self.0.call_as(kind, bytes, Error::Unknown, input)
            }
        }
    }
}

impl<S: StateMachine<Answer = Vec<u8>>> Member<S> {
    /// Applies a write exactly once, and returns its answer. The call repeats the write after an unknown outcome or a
    /// [transient](Refusal::is_transient) refusal, for six times [`Config::timeout`], and a repetition gets the original's
    /// answer.
    ///
    /// Submitted writes that wait at the same time are applied in **any order**. The repetitions end with this member, so a
    /// client that goes on at another member needs [`Member::write_once`].
    ///
    /// A refusal means that no attempt has had an effect. The outcome is [`Error::Unknown`] only if the time is over, this member
    /// stops, or a refusal that is not transient follows an unknown outcome. [`Error::AppliedBefore`] means that the write was
    /// applied once, and that its answer is lost: it was [too large](crate::KEPT_ANSWER_BYTES_MAX) or displaced by later answers,
    /// or the replica has restarted with the write in its database.
    pub fn submit(&self, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        match data.into() {
            data if data.len() > WRITE_BYTES_MAX => refused(Refusal::TooLarge),
            data => self.0.submit(arena::keep(data)),
        }
    }
}

impl<S: StateMachine> Checked for Member<S> {
    fn begin_check(&self, id: u64) -> CheckCall {
        CheckCall::new(self.write_once(ClientId(CHECK_CLIENT), id, CHECK_DATA))
    }

    fn digest(&self, id: u64) -> DigestCall {
        let progress = Arc::clone(self.0.progress());
        let digest = move || progress.checks.digests.get(id);
        DigestCall::Reading(self.ask(None, |reply| Input::Read(Reader::State(without_state(reply, digest)))))
    }

    fn replica(&self) -> Option<(u64, Arc<Progress>)> {
        Some((self.0.identity().id, Arc::clone(self.0.progress())))
    }

    fn judge(&self, verdict: Verdict) -> Pending<()> {
        let own = self.0.identity().id;
        let known =
            self.0.progress().checks.difference().filter(|_| !verdict.equal.contains(&ReplicaId(own)));
        let difference =
            known.or_else(|| verdict.different.contains(&ReplicaId(own)).then_some(verdict.index));
        self.0.call(0, Error::Unknown, |reply| Input::SetDifference(difference, reply))
    }
}

pub(super) fn refused<T>(refusal: Refusal) -> Pending<T> {
    Pending::new(refusal.into()).1
}

impl<S: StateMachine> Clone for Member<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> fmt::Debug for Member<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Member").field(&self.0.url()).finish()
    }
}
