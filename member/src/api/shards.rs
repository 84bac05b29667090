//! The handles of a running member with shards.

mod operator;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use raftring::Transport;

use super::admin::Admin;
use super::arena;
use super::member::refused;
use crate::apply::work::answering;
use crate::error::catching;
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::calls::waits::Wait;
use crate::group::ports::Input;
use crate::machine::shard_of;
use crate::pending::Reply;
use crate::shards::calls::application::ShardCalls;
use crate::shards::control::edits::{Edit, Suspension};
use crate::shards::root_state::Root;
use crate::system::shards::running::{OpenStates, RunningShards, States};
use crate::system::start_control::StartControl;
use crate::wire::relay::RelayedCall;
use crate::work_metrics::CallKind;
use crate::{
    Backup, ClientId, Config, Failure, Member, Pending, RecoveredShard, Refusal, SHARDS_MAX, Sharded,
    SharedDatabase, Starting, Status, WRITE_BYTES_MAX, url,
};

/// The longest suspension of replica moves.
const SUSPENSION_MAX: Duration = Duration::from_secs(365 * 86_400);

/// How many shards a cluster has, and which members have them. The bootstrap stores the layout, which never changes afterwards.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    shards: u16,
    replicas: Option<u8>,
    raft_threads: Option<usize>,
}

impl Layout {
    /// Returns a layout in which each member has a replica of every shard. `shards` is 1 to [`SHARDS_MAX`].
    pub const fn everywhere(shards: u16) -> Self {
        Self { shards, replicas: None, raft_threads: None }
    }

    /// Returns a layout in which each shard has 3, 5 or 7 `replicas`, and the cluster places, moves and repairs them by itself.
    /// So each further member adds capacity. With fewer members than replicas, each member has all shards.
    /// The manual has [a guide](crate::manual::shards).
    pub const fn spread(shards: u16, replicas: u8) -> Self {
        Self { shards, replicas: Some(replicas), raft_threads: None }
    }

    /// Sets the number of raft threads, for tests. That number otherwise follows the number of CPUs.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_raft_threads(self, threads: usize) -> Self {
        Self { raft_threads: Some(threads), ..self }
    }
}

/// A member of a cluster with shards: many Raft groups behind one port, which share their fsyncs and their threads. Clones are
/// the same member. Dropping the last one, and the last [`Shard`], stops it and waits for that.
///
/// Each shard is a separate linearizable state machine. **There is no order, transaction or consistent backup across shards.**
///
/// One more Raft group, the *root group*, has all members as its voters. It stores the membership and the places of the replicas,
/// and creates the clients. So a call that changes one of those needs a majority of all members.
///
/// ```no_run
#[doc = include_str!("../../examples/names/program.rs")]
/// ```
pub struct Shards<S: Sharded>(Arc<RunningShards<S>>);

/// One shard, from [`Shards::of`]. Every call works at every member and returns at once, with a [`Pending`] answer. A member
/// without a replica of the shard relays writes and queries to the shard's leader.
///
/// Unless its description says otherwise, a call waits for the cluster for [`Config::timeout`]. A call that is [refused](Refusal)
/// has had no effect, and will have none. After [`Error::Unknown`](crate::Error::Unknown) it may have had its effect, or have it
/// later. Writes and queries are refused with [`Refusal::ShardFailed`] while so many replicas have failed that the others are no
/// majority, and with [`Layout::everywhere`] also while this member's replica has failed.
///
/// A member whose replica has [diverged](crate::Problem::DifferentReplica) relays its calls too. They are refused with
/// [`Refusal::DifferentReplica`] if no replica leads that has not diverged.
pub struct Shard<S: Sharded> {
    shards: Shards<S>,
    number: u16,
}

/// This member's replica of a shard, from [`Shard::local`].
///
/// Its calls are never relayed. They are refused with [`Refusal::NoReplica`] once a replica move has taken the replica away,
/// with [`Refusal::ShardFailed`] if the replica has failed, and with [`Refusal::DifferentReplica`] if it has diverged.
pub struct Replica<S: Sharded>(Shard<S>);

impl<S: Sharded> Shards<S> {
    /// Starts the member whose files are in `dir`. With an empty data directory the member bootstraps a cluster if all members of
    /// [its list](Config::members) are new, and joins their cluster otherwise.
    ///
    /// `new` opens the state of a shard, at each start and whenever this member gets a new replica. The function gets the number
    /// of the shard, and a directory for the state's own files. For an empty directory it must return the same state at all
    /// members. Several threads call it at once. If `dir` is a [kept replica](crate::ShardHealth::kept), the call only opens that
    /// replica's state, saves it there, and returns [`Failure::KeptReplica`].
    ///
    /// Blocks until all replicas at this member have started and vote. In a new cluster the call also waits for all initial
    /// members, so start those at the same time. If some replicas make no progress for 20 s, or for ten election timeouts if that
    /// is longer, the call logs a warning and returns without them: see [`Status::shards`]. With [`Layout::spread`] a new member
    /// does not wait for its share of the replicas, and relays calls meanwhile. In async code use [`Shards::start`].
    ///
    /// # Errors
    /// If a setting, the directory or the URL cannot be used, and [`Failure::NotJoined`] if joining the cluster makes no
    /// progress. [`Failure::Layout`] if `layout` is invalid, or if the directory or a listed member has another layout or no
    /// shards. A replica whose state cannot be opened [fails alone](crate::Problem::FailedReplica). The start fails, with
    /// [`Failure::Open`] for an error of `new`, only if no replica of this member can be opened, or if one lacks threads,
    /// descriptors or memory.
    pub fn open(
        dir: impl AsRef<Path>,
        config: Config,
        layout: Layout,
        new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static,
    ) -> Result<Self, Failure> {
        Self::open_controlled(dir.as_ref(), config, layout, States::separate(new), &StartControl::default())
    }

    /// Starts the member whose files are in `dir` on another thread, and returns at once. The member bootstraps a cluster, joins
    /// one, or restarts.
    ///
    /// `new` opens the state of a shard. It gets the number of the shard, and a directory for the state's own files. For an empty
    /// directory it must return the same state at all members. Several threads call it at once.
    ///
    /// The [`Starting`] completes when the replicas at this member have started and vote. It fails if a setting, the layout, the
    /// directory or the URL cannot be used, if joining makes no progress, or if no replica can be opened. [`Shards::open`] is the
    /// blocking form, and has the details.
    pub fn start(
        dir: impl AsRef<Path>,
        config: Config,
        layout: Layout,
        new: impl Fn(u16, &Path) -> io::Result<S> + Send + Sync + 'static,
    ) -> Starting<S, Self> {
        let dir = dir.as_ref().to_owned();
        Starting::run(Arc::default(), move |control| {
            Self::open_controlled(&dir, config, layout, States::separate(new), control)
        })
    }

    /// Starts the member whose files are in `dir` on another thread, with one database for the states of all its replicas, and
    /// returns at once. The member bootstraps a cluster, joins one, or restarts.
    ///
    /// `open` opens that database in the subdirectory `database` of `dir`. The function runs on the thread of the start, so it
    /// may block, and its error fails the start with [`Failure::Open`]. The database is dropped when the member has stopped.
    ///
    /// The [`Starting`] completes when the replicas at this member have started and vote. It also fails if a setting, the layout,
    /// the directory or the URL cannot be used, if joining makes no progress, or if no replica can be opened. [`Shards::open`]
    /// has the details.
    pub fn start_shared<D: SharedDatabase<State = S>>(
        dir: impl AsRef<Path>,
        config: Config,
        layout: Layout,
        open: impl FnOnce(&Path) -> io::Result<D> + Send + 'static,
    ) -> Starting<S, Self> {
        let dir = dir.as_ref().to_owned();
        Starting::run(Arc::default(), move |control| {
            Self::open_controlled(&dir, config, layout, States::shared(open), control)
        })
    }

    pub(crate) fn open_controlled(
        dir: &Path,
        config: Config,
        Layout { shards, replicas, raft_threads }: Layout,
        open_states: OpenStates<S>,
        control: &StartControl,
    ) -> Result<Self, Failure> {
        if !(1..=SHARDS_MAX).contains(&shards) {
            return Err(Failure::Layout(format!(
                "a cluster cannot have {shards} shards: give 1 to {SHARDS_MAX}"
            )));
        }
        if let Some(replicas) = replicas.filter(|replicas| ![3, 5, 7].contains(replicas)) {
            return Err(Failure::Layout(format!("a shard cannot have {replicas} replicas: give 3, 5 or 7")));
        }
        catching(|| {
            let config =
                Config { shards, replicas: replicas.unwrap_or(0), ..config }.checked()?.with_observer()?;
            let admin = Admin::new(&config, control);
            let running =
                RunningShards::open(dir, config, raft_threads, open_states, control, admin.clone())?;
            admin.note_started(Some(Arc::new(Self(Arc::new(running.without_thread())))));
            Ok(Self(Arc::new(running)))
        })
    }

    /// Returns the shard of a key. The shard's number is the CRC-32 (IEEE) of the key modulo the number of shards, in every
    /// release.
    pub fn of(&self, key: impl AsRef<[u8]>) -> Shard<S> {
        self.shard(shard_of(key.as_ref(), self.0.count()))
    }

    /// Returns all shards, in the order of their numbers.
    pub fn all(&self) -> impl ExactSizeIterator<Item = Shard<S>> + use<S> {
        let shards = self.clone();
        (0..self.0.count()).map(move |number| shards.shard(number))
    }

    /// Sends one [query](Shard::query) to all shards at once, and returns their answers in the order of their numbers. Each shard
    /// answers at another moment, so the answers are **no consistent cut**.
    pub fn query_all(&self, query: impl Into<Vec<u8>>) -> Vec<Pending<Vec<u8>>> {
        let body = RelayedCall { data: query.into().into(), ..RelayedCall::default() };
        self.all().map(|shard| shard.call(body.clone(), true, None)).collect()
    }

    /// Returns the [version of the application](Config::app_version) to which the cluster has switched, as far as this member
    /// knows. Every later write at this member, to any shard, has at least this
    /// [`Entry::app_version`](crate::Entry::app_version). A shard switches with the first such write. Ask before each command
    /// that is new in a version: the call only reads a number.
    pub fn app_version(&self) -> u16 {
        self.0.root.progress().app_version() as u16
    }

    /// With `true`, keeps all shards at the present [version of the application](Config::app_version), so that members can go
    /// back to an earlier program. With `false`, lets the cluster switch again. The call completes when the root group has
    /// committed the change. The hold outlasts restarts, but a backup does not have it.
    ///
    /// The first call may be refused with [`Refusal::NotAllUpgraded`] while a member is down.
    pub fn hold_app_version(&self, is_held: bool) -> Pending<()> {
        self.root().hold_app_version(is_held)
    }

    /// Creates a client for [`Shard::write_once`]. The call completes when the root group has committed the client. Its id is
    /// valid at all members, and for all shards.
    pub fn new_client(&self) -> Pending<ClientId> {
        self.root().new_client()
    }

    /// Lets one member with an empty data directory join at this URL, in a cluster with [`Config::require_allow`]. The call
    /// completes when the root group has committed the permission, and [`Shards::remove`] revokes it.
    ///
    /// The call is refused with [`Refusal::Url`] or [`Refusal::TooManyAllowed`].
    pub fn allow(&self, url: &str) -> Pending<()> {
        self.root().allow(url)
    }

    /// Removes the member at this URL, which need not run: first its replica from each shard, and then the member, which stops
    /// with [`Failure::Removed`]. Meanwhile the member is [leaving](Status::leaving), and the call completes when it is removed.
    /// If no member has the URL, the call revokes an earlier [`Shards::allow`].
    ///
    /// With [`Layout::spread`] each replica first moves to another member. The member serves until it has none left, and the call
    /// gives up waiting when no replica has moved for [`Config::replace_after`]. With [`Layout::everywhere`] the member refuses
    /// writes and queries meanwhile. A removal that has begun goes on after [`Error::Unknown`](crate::Error::Unknown).
    ///
    /// In the root group and in every shard, the voters that remain, and that run and keep up, must be a majority. If they are
    /// not within five election timeouts (at least 5 s, at most [`Config::timeout`]), the call is refused with
    /// [`Refusal::NoMajorityWithout`] or [`Refusal::NoMajorityInShard`], and has no later effect. It is also refused with
    /// [`Refusal::NoRoom`], [`Refusal::LastVoter`], [`Refusal::LeaderDiffers`] or [`Refusal::NotAMember`], and with
    /// [`Refusal::Cancelled`] after [`Shards::cancel_removal`].
    pub fn remove(&self, url: &str) -> Pending<()> {
        url::normalize(url).map_or_else(|cause| refused(Refusal::Url(cause)), |url| self.0.calls.remove(url))
    }

    /// Cancels the removal of a member that is [leaving](Status::leaving), which then gets its share of the replicas again. For
    /// any other member the call does nothing.
    ///
    /// The call is refused with [`Refusal::RemovalIsFinal`] once the member has no replica left, and with [`Layout::everywhere`].
    /// It is refused with [`Refusal::NotAMember`] if no member has the URL.
    pub fn cancel_removal(&self, url: &str) -> Pending<()> {
        url::normalize(url)
            .map_or_else(|cause| refused(Refusal::Url(cause)), |url| self.0.calls.cancel_removal(url))
    }

    /// Declares members lost for good. They are removed at once, without a drain, and
    /// can never take part again. Their replicas are replaced, and shards that have lost their majority with them can then be
    /// [recovered](Shard::recover).
    ///
    /// **Make sure first that these members do not run.** A member that is only cut off keeps serving until it reaches another
    /// member. Then it [sets spread replicas aside](crate::read_set_aside), and stops with [`Failure::Removed`].
    ///
    /// The call waits until the lost members have been silent for seven election timeouts, towards this member and towards all
    /// members that it hears. The call is refused with [`Refusal::StillReached`], [`Refusal::TooFewWitnesses`],
    /// [`Refusal::NotAMember`] or [`Refusal::Outdated`]. After [`Error::Unknown`](crate::Error::Unknown)
    /// some of the members may be removed: repeat the call for the others.
    pub fn declare_lost(&self, urls: impl IntoIterator<Item = impl AsRef<str>>) -> Pending<()> {
        self.with_urls(urls, |calls, urls| calls.declare_lost(urls, None))
    }

    /// Suspends replica moves for maintenance: for this time, at most a year, no silent member is replaced and no replica moves
    /// to even out the members. Replica moves that have begun go on, and so do removals, the repair of lost disks and the replica
    /// moves away from a filling disk. The call replaces an earlier suspension, and a time of zero ends one. The time is measured
    /// by the clocks of a majority. URL changes are not suspended.
    ///
    /// The call is refused with [`Refusal::NotSpread`] unless the shards are spread.
    pub fn suspend_moves(&self, time: Duration) -> Pending<()> {
        let suspension = Suspension::new(time.min(SUSPENSION_MAX));
        if !self.0.is_spread() {
            return refused(Refusal::NotSpread);
        }
        self.0.calls.edit(move |reply| Edit::Suspend(suspension, reply))
    }

    /// Changes a member's URL: lets the member at `old` restart at `new` with its data directory, so that it keeps its replicas
    /// and its votes. That member need not run now. The call completes when the root group has committed the URL change, and
    /// causes no replica move.
    ///
    /// The URL change is [pending](Status::moving) until another member has reached the member at `new`, and meanwhile the member
    /// may run at either URL. A further URL change replaces a pending one, and a change from `old` to `old` cancels it. Before a
    /// change to `https://`, give all other members a [certificate](Config::tls).
    ///
    /// The call is refused with [`Refusal::Url`], [`Refusal::NotAMember`], [`Refusal::UrlInUse`] or [`Refusal::NoCertificate`].
    pub fn move_member(&self, old: &str, new: &str) -> Pending<()> {
        self.root().move_member(old, new)
    }

    /// Returns the members and the health of all [shards](Status::shards). [`Status::can_lose_voter`] holds only if it holds for
    /// each shard. The call never waits.
    pub fn status(&self) -> Status {
        self.root().status()
    }

    /// Waits, without a timeout, until the members, the version of the application, or the leader or the term of the root group
    /// differ from those in `seen`, and returns the status then. The health of the shards does not count: for their leaders use
    /// [`Shard::leading`] and [`Shard::deposed`]. [`Member::changed`] has the details.
    pub fn changed(&self, seen: &Status) -> Pending<Status> {
        self.root().changed(seen)
    }

    /// Returns the transport: for its metrics, to reload certificates, and to inject faults in tests. Do not change its peers or
    /// its groups, which the member manages.
    pub fn transport(&self) -> &Transport {
        self.0.root.transport()
    }

    /// Announces to the cluster that this member will stop soon. Call this before you drain clients.
    ///
    /// The member keeps serving. But until it is restarted it does not count for [`Status::can_lose_voter`] or a removal, and
    /// gets no leadership transfer.
    pub fn announce_stop(&self) {
        self.0.announce_stop();
    }

    /// Refuses new calls, finishes the others within [`Config::timeout`], transfers the leadership of all shards that this member
    /// leads, and stops the member. The answer completes when the member has released its directory and its port: with `Ok`, or
    /// with the cause if the member has failed.
    pub fn stop(&self) -> Pending<(), Failure> {
        self.0.stop();
        self.ended()
    }

    /// Completes when the member has stopped and released its directory and its port: with `Ok` after [`Shards::stop`], and
    /// otherwise with the cause, such as an error of its disk or its removal.
    ///
    /// A replica whose state machine fails does not stop the member: [`Status::problems`] names it.
    pub fn ended(&self) -> Pending<(), Failure> {
        self.0.ended()
    }

    /// Makes a call that is about the members at these URLs.
    fn with_urls<T>(
        &self,
        urls: impl IntoIterator<Item = impl AsRef<str>>,
        call: impl FnOnce(&ShardCalls<S>, Vec<String>) -> Pending<T>,
    ) -> Pending<T> {
        match urls.into_iter().map(|url| url::normalize(url.as_ref())).collect() {
            Ok(urls) => call(&self.0.calls, urls),
            Err(cause) => refused(Refusal::Url(cause)),
        }
    }

    fn shard(&self, number: u16) -> Shard<S> {
        Shard { shards: self.clone(), number }
    }

    fn root(&self) -> Member<Root> {
        Member(Arc::clone(&self.0.root))
    }
}

impl<S: Sharded> Shard<S> {
    /// Returns the shard's number, which is at least 0 and below the number of shards.
    pub const fn number(&self) -> u16 {
        self.number
    }

    /// Applies a write at all replicas of this shard, once, and returns the answer of [`apply`](crate::StateMachine::apply). The
    /// answer comes when a majority of the replicas has persisted the write, and this member's replica has applied it, or the
    /// leader's if the write was relayed. The writes at one member to one shard are applied in the order of the calls.
    ///
    /// A write of more than [`WRITE_BYTES_MAX`] bytes is refused with [`Refusal::TooLarge`]. After
    /// [`Error::Unknown`](crate::Error::Unknown) a repetition could be applied a second time: [`Shard::submit`] repeats a write
    /// safely.
    pub fn write(&self, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        self.call(write_of(data.into()), false, None)
    }

    /// Reads the shard linearizably, and returns the answer of [`Sharded::query`]. The query sees all writes to this shard that
    /// any member has answered before this call. It may miss a write that is not answered yet, even one that began earlier at
    /// this member.
    ///
    /// A query changes nothing, so it can be repeated after any error. It is refused with [`Refusal::TooLarge`] if it has more
    /// than [`WRITE_BYTES_MAX`] bytes, and with [`Refusal::Panicked`] if the state machine panics at it.
    pub fn query(&self, query: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        self.call(RelayedCall { data: query.into().into(), ..RelayedCall::default() }, true, None)
    }

    /// Makes a write that can be repeated, at any member, after [`Error::Unknown`](crate::Error::Unknown) or a crash. The write
    /// is applied once; a repetition then returns [`Error::AppliedBefore`](crate::Error::AppliedBefore). To get the answer of a
    /// repeated write, use [`Shard::submit`].
    ///
    /// `client` is from [`Shards::new_client`]. A client makes one write at a time, and gives each a higher `number`, beginning
    /// with 1. Each shard keeps the client's last number, so one counter can serve all shards. Repeat a write in the same shard.
    ///
    /// The call is refused with [`Refusal::OldNumber`] if this shard has applied a higher number of the client, and with
    /// [`Refusal::UnknownClient`] if the client does not exist or has [expired](crate::CLIENTS_MAX). If this member has not
    /// learned of the client yet, it first asks the root group, and its later writes to this shard wait for that too.
    pub fn write_once(&self, client: ClientId, number: u64, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        self.call(RelayedCall { client: Some(client.0), number, ..write_of(data.into()) }, false, None)
    }

    /// Applies a write exactly once, and returns its answer, also across elections, replica moves and snapshots. The call repeats
    /// the write after an unknown outcome or a [transient](Refusal::is_transient) refusal, for six times [`Config::timeout`], and
    /// a repetition gets the original's answer.
    ///
    /// Submitted writes that wait at the same time are applied in **any order**. The repetitions end with this member, so a
    /// client that goes on at another member needs [`Shard::write_once`].
    ///
    /// A refusal means that no attempt has had an effect. The outcome is [`Error::Unknown`](crate::Error::Unknown) only if the
    /// time is over, this member stops, or a refusal that is not transient follows an unknown outcome.
    /// [`Error::AppliedBefore`](crate::Error::AppliedBefore) means that the write was applied once, and that its answer is lost:
    /// it was [too large](crate::KEPT_ANSWER_BYTES_MAX) or displaced by later answers, or the replica has restarted with the
    /// write in its database.
    ///
    /// Each submitted write borrows a client, which the member reuses for later writes to this shard. If none is free, the member
    /// gets a new client from the root group, which needs a majority of all members.
    pub fn submit(&self, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        match data.into() {
            data if data.len() > WRITE_BYTES_MAX => refused(Refusal::TooLarge),
            data => self.shards.0.calls.submit(self.number, arena::keep(data)),
        }
    }

    /// Waits, without a timeout, until this member leads the shard and has applied all its writes of earlier terms. Returns the
    /// term, for [`Shard::write_in`] and [`Shard::deposed`]. Each shard has its own leader and its own terms. A member without a
    /// replica waits until it has one that leads.
    ///
    /// The call fails when the member stops or its replica of this shard has failed, but not because other calls overload the
    /// member.
    pub fn leading(&self) -> Pending<u64> {
        self.shards.0.calls.wait_for(self.number, Wait::Leading)
    }

    /// Waits, without a timeout, until this member does not lead the shard in `term`. The call fails when the member stops or its
    /// replica of this shard has failed, which ends its leadership, too.
    ///
    /// A leader that is cut off or paused learns late that it was deposed. Only [`Shard::write_in`] is safe against that.
    pub fn deposed(&self, term: u64) -> Pending<()> {
        self.shards.0.calls.wait_for(self.number, |reply| Wait::Deposed(term, reply))
    }

    /// Makes a fenced write, which is applied in this term of the shard or never, and returns its answer. `term` is from
    /// [`Shard::leading`]. After an election in the shard the write is refused with [`Refusal::Deposed`], whereas
    /// [`Shard::write`] would go to the next leader.
    pub fn write_in(&self, term: u64, data: impl Into<Vec<u8>>) -> Pending<Vec<u8>> {
        self.call(write_of(data.into()), false, Some(term))
    }

    /// Returns the state of this shard's Raft group: its leader, its term and its indexes, and as [`Status::voters`] the members
    /// that have a voting replica. The call never waits. At a member without a replica the indexes are 0.
    pub fn status(&self) -> Status {
        Status::new(self.shards.0.root.url(), self.shards.0.view(self.number))
    }

    /// Returns this member's replica, for calls that cannot be relayed to another member. With [`Layout::everywhere`] there
    /// always is one. With [`Layout::spread`] this returns `None` unless the member has a replica that votes. A replica move may
    /// take that away at any time, and its calls are then refused with [`Refusal::NoReplica`].
    pub fn local(&self) -> Option<Replica<S>> {
        self.shards.0.has_replica(self.number).then(|| Replica(self.clone()))
    }

    /// Recovers a shard that has lost its majority for good: the shard continues from the most up-to-date replica that runs, and
    /// prefers one that does not [differ](crate::Problem::DifferentReplica). The cluster then repairs the shard. The other shards
    /// serve meanwhile, and a majority of all members must run.
    ///
    /// **Writes that this replica had not received are lost**, and a write that was refused with [`Refusal::Deposed`] may appear.
    /// The indexes and terms [jump](crate::INDEX_GAP_MIN). A replica that returns with later entries is [set
    /// aside](crate::ShardHealth::set_aside).
    ///
    /// Each member with a replica must be heard, or be evidently lost: it was removed or [declared lost](Shards::declare_lost),
    /// or its host has refused the connections of all members for five election timeouts. The call waits for that, for seven
    /// election timeouts beyond [`Config::timeout`]. **A member that is only stopped counts as lost too**, so start those that
    /// still have their data first.
    ///
    /// The call is refused with [`Refusal::NotLost`], [`Refusal::StillReached`], [`Refusal::MaybeCutOff`],
    /// [`Refusal::TooFewWitnesses`], [`Refusal::MostReplicasFailed`], [`Refusal::NoSurvivor`], [`Refusal::SurvivorIsImpaired`],
    /// [`Refusal::NeedsFailedReplicas`], or [`Refusal::Outdated`]. A recovery that has begun goes on after
    /// [`Error::Unknown`](crate::Error::Unknown), also if the other replicas return.
    pub fn recover(&self) -> Pending<RecoveredShard> {
        self.shards.0.calls.recover(self.number, Vec::new(), None)
    }

    /// Like [`Shard::recover`], and declares this shard's [failed](crate::Problem::FailedReplica) replicas at these members lost.
    /// The members keep running with their other replicas. A replica that works is never given up this way.
    ///
    /// This is for a replica that no restart cures. It is set aside if its log has entries that the survivor lacks.
    pub fn recover_without(
        &self,
        urls: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Pending<RecoveredShard> {
        self.shards.with_urls(urls, |calls, urls| calls.recover(self.number, urls, None))
    }

    /// Gives up this shard's replica at the member with this URL, and copies it again from the other replicas. This is for a
    /// replica that has [failed](crate::Problem::FailedReplica) or [differs](crate::Problem::DifferentReplica). The shard serves
    /// meanwhile, and that member need not run.
    ///
    /// The call returns when the rebuild has begun, which then goes on by itself. The member keeps the old directory as
    /// `replaced-shard-*`, until an operator deletes it. The new replica has a new vote, and with [`Layout::spread`] it may be at
    /// another member.
    ///
    /// The new replica copies the shard's leader, unless that is known to differ. The call is refused with
    /// [`Refusal::LeaderDiffers`] if all other replicas differ, and with [`Refusal::NoMajorityToCopy`],
    /// [`Refusal::NeedsFailedReplicas`] or [`Refusal::MostReplicasFailed`] unless the other replicas that run and keep up are a
    /// majority. It is also refused with [`Refusal::NotAMember`], [`Refusal::NothingToRebuild`] or [`Refusal::Outdated`].
    ///
    /// This call does not compare the other replicas first. `raftring-ctl rebuild-replica` does, so prefer the command.
    pub fn rebuild(&self, url: &str) -> Pending<()> {
        self.shards.with_urls([url], |calls, mut urls| calls.rebuild(self.number, urls.remove(0), None))
    }

    /// Declares that this shard's replica at the member with this URL is right. All its other replicas then count as
    /// [different](crate::Problem::DifferentReplica), until they are rebuilt or a check finds them equal. This is for a shard that
    /// has [no replica to copy](crate::Problem::NoReplicaToCopy). Nothing is deleted, and a later call can choose another replica.
    ///
    /// The call is refused with [`Refusal::NotAMember`], [`Refusal::NothingToRebuild`], [`Refusal::ReplicaIsDown`],
    /// [`Refusal::ReplicaIsBehind`], [`Refusal::ShardFailed`] or [`Refusal::Outdated`].
    pub fn choose(&self, url: &str) -> Pending<()> {
        self.shards.with_urls([url], |calls, mut urls| calls.choose(self.number, urls.remove(0)))
    }

    fn call(&self, body: RelayedCall, is_query: bool, term: Option<u64>) -> Pending<Vec<u8>> {
        if body.data.len() > WRITE_BYTES_MAX {
            return refused(Refusal::TooLarge);
        }
        self.shards.0.calls.sender().call(self.number, body, is_query, term)
    }

    fn take_snapshot(&self, wanted: Wanted) -> Pending<Backup> {
        self.ask(None, |reply| Input::Read(Reader::Backup(reply, wanted)))
    }

    fn ask<T>(&self, kind: Option<CallKind>, input: impl FnOnce(Reply<T>) -> Input<S>) -> Pending<T> {
        self.shards.0.calls.sender().ask(self.number, kind, input)
    }
}

fn write_of(data: Vec<u8>) -> RelayedCall {
    RelayedCall { data: arena::keep(data), ..RelayedCall::default() }
}

impl<S: Sharded> Replica<S> {
    /// Reads the replica's state linearizably: the state has all writes to this shard that any member has answered before this
    /// call. The call needs a majority of the shard's replicas. The shard's writes at this member wait while `read` runs. If
    /// `read` panics, the call is refused with [`Refusal::Panicked`].
    pub fn read<R: Send + 'static>(&self, read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R> {
        self.0.ask(Some(CallKind::Read), |reply| Input::Read(Reader::State(answering(reply, read))))
    }

    /// Reads the replica's state without asking any other member, so it also works without a majority. The state **may lack any
    /// writes**, however old, and even those that this member has relayed and answered.
    pub fn read_stale<R: Send + 'static>(&self, read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R> {
        self.0.ask(Some(CallKind::Read), |reply| Input::StaleRead(answering(reply, read)))
    }

    /// Takes a snapshot with all writes to this shard that any member has answered before this call, and returns it as a backup.
    /// The call needs a majority of the shard's replicas. It delays this replica's other calls unless the state machine has a
    /// [`copy`](crate::StateMachine::copy) or a [`frozen_view`](crate::StateMachine::frozen_view). If the snapshot fails, for
    /// example for lack of disk space, the call is refused with [`Refusal::Snapshot`], and the replica keeps serving.
    ///
    /// [`restore`](crate::restore) takes the backups of all shards, one after another. These backups are from different moments,
    /// and so **no consistent cut**. With spread shards, this loop gets only the shards of one member, whereas
    /// `raftring-ctl backup` gets them all.
    ///
    /// ```no_run
    /// # fn job(shards: raftring_member::Shards<impl raftring_member::Sharded>) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::os::unix::fs::OpenOptionsExt;
    ///
    /// // Each backup gets a new name, because an earlier one may have data that this one lacks.
    /// let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open("shop-17.backup")?;
    /// for replica in shards.all().filter_map(|shard| shard.local()) {
    ///     std::io::copy(&mut replica.backup().wait()?, &mut file)?;
    /// }
    /// file.sync_all()?;
    /// # Ok(()) }
    /// ```
    pub fn backup(&self) -> Pending<Backup> {
        self.0.take_snapshot(Wanted::Bytes)
    }
}

impl<S: Sharded> Clone for Shards<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Sharded> Clone for Shard<S> {
    fn clone(&self) -> Self {
        self.shards.shard(self.number)
    }
}

impl<S: Sharded> Clone for Replica<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Sharded> fmt::Debug for Shards<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Shards").field(&self.0.root.url()).finish()
    }
}

impl<S: Sharded> fmt::Debug for Shard<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Shard").field(&self.shards.0.root.url()).field(&self.number).finish()
    }
}

impl<S: Sharded> fmt::Debug for Replica<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replica").field(&self.0).finish()
    }
}
