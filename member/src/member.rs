//! The handle of a running member.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use raftring::Transport;

use crate::command::{Caller, Command, Kind};
use crate::node::Input;
use crate::pending::Reply;
use crate::system::{Running, Startup};
use crate::{ClientId, Config, Error, Failure, Pending, Refusal, StateMachine, WRITE_BYTES_MAX, url};

/// A member of a cluster. Clones are the same member. Dropping the last one stops it, and waits for that.
///
/// Every call works at every member and returns at once, with a [`Pending`] answer.
pub struct Member<S: StateMachine>(pub(crate) Arc<Running<S>>);

/// The cluster as one member sees it. It may be out of date, and the indexes are updated ten times a second.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// The URL of this member, spelled like the others here.
    pub url: String,
    /// The URL of the leader, if this member knows one.
    pub leader: Option<String>,
    /// The URLs of the members that vote, sorted.
    pub voters: Vec<String>,
    /// The URLs of the members that are joining, sorted.
    pub learners: Vec<String>,
    /// raft's term. It grows with each election.
    pub term: u64,
    /// The last committed index, counted like [`Entry::index`](crate::Entry::index).
    pub committed: u64,
}

impl<S: StateMachine> Member<S> {
    /// Starts the member whose files are in `directory`. With an empty data directory it bootstraps a cluster if all members of its list
    /// are new, and joins theirs otherwise.
    ///
    /// `state` counts only at the member that bootstraps the cluster, which is the initial member with the lowest URL. At
    /// all other members a snapshot replaces it, with a warning if it differs from the cluster's initial state.
    ///
    /// Blocks until this member votes, which needs its state machine to catch up, and in a new cluster until all initial members do. So start those at the same time,
    /// and in async code use [`Member::start`]. A member that voted before waits for no other.
    ///
    /// # Errors
    /// If a setting, the directory or the URL cannot be used, or after two minutes without progress.
    pub fn open(dir: impl AsRef<Path>, config: Config, state: S) -> Result<Self, Failure> {
        Self::open_with(dir.as_ref(), config, state, &Startup::default())
    }

    /// Applies a write at all members, once. The answer comes when it is on the disks of a majority and applied here.
    /// Writes at one member are applied in the order of the calls.
    pub fn write(&self, data: impl Into<Vec<u8>>) -> Pending<S::Answer> {
        self.propose(Command::new(Kind::Write, data.into()), Caller::Write)
    }

    /// Reads the state, with all writes that any member has answered before this call. `read` runs on the thread of the
    /// state machine, so writes wait for it.
    pub fn read<R: Send + 'static>(&self, read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R> {
        self.0.call(0, Refusal::Ended.into(), |reply: Reply<R>| {
            let read = |state: &S| {
                catch_unwind(AssertUnwindSafe(|| read(state))).map_err(|_| Refusal::Panicked.into())
            };
            Input::Read(Box::new(move |state| reply.send(state.and_then(read))))
        })
    }

    /// Creates a client for [`Member::write_once`].
    pub fn new_client(&self) -> Pending<ClientId> {
        self.propose(Command::new(Kind::NewClient, ""), Caller::NewClient)
    }

    /// A write that can be repeated, at any member, after [`Error::Unknown`] or a crash. It is applied once; a repetition
    /// then returns [`Error::AppliedBefore`].
    ///
    /// A client makes one write at a time, and gives each a higher `number`, beginning with 1.
    pub fn write_once(&self, client: ClientId, number: u64, data: impl Into<Vec<u8>>) -> Pending<S::Answer> {
        let command = Command { client: client.0, number, ..Command::new(Kind::WriteOnce, data.into()) };
        self.propose(command, Caller::Write)
    }

    /// Lets one member with an empty data directory join at this URL, in a cluster with [`Config::require_allow`].
    pub fn allow(&self, url: &str) -> Pending<()> {
        self.order(Kind::Allow, url)
    }

    /// Removes the member at this URL, which need not run, and takes [`Member::allow`] back. That member ends with
    /// [`Failure::Removed`].
    ///
    /// While the members that answer would be no majority without it, the removal is put off, and the call returns
    /// [`Error::Unknown`].
    pub fn remove(&self, url: &str) -> Pending<()> {
        self.order(Kind::Remove, url)
    }

    /// The members and their leader.
    pub fn status(&self) -> Status {
        let view = self.0.view();
        let urls = |is_voter: bool| {
            let members = view.membership.members.values().filter(|member| member.is_voter == is_voter);
            let mut urls: Vec<_> = members.map(|member| member.url.clone()).collect();
            urls.sort();
            urls
        };
        Status {
            url: self.0.url().to_owned(),
            leader: view.membership.members.get(&view.leader).map(|member| member.url.clone()),
            voters: urls(true),
            learners: urls(false),
            term: view.term,
            committed: view.committed + view.shift,
        }
    }

    /// For its metrics, to reload certificates, and to inject faults in tests. Leave its peers to the member.
    pub fn transport(&self) -> &Transport {
        self.0.transport()
    }

    /// Hands the leadership to another member, and ends this one. Returns [`Member::ended`].
    pub fn stop(&self) -> Pending<(), Failure> {
        self.0.stop();
        self.ended()
    }

    /// Completes when the member has ended and released its directory and its port: with `Ok` after [`Member::stop`], and
    /// otherwise with the cause, such as a full disk or its removal.
    pub fn ended(&self) -> Pending<(), Failure> {
        self.0.ended()
    }

    fn order(&self, kind: Kind, url: &str) -> Pending<()> {
        match if kind == Kind::Allow { url::normalize_new(url) } else { url::normalize(url) } {
            Ok(url) => self.propose(Command::new(kind, url), Caller::Members),
            Err(cause) => refused(Refusal::Url(cause)),
        }
    }

    fn propose<T>(&self, command: Command, caller: fn(Reply<T>) -> Caller<S::Answer>) -> Pending<T> {
        match command.data.len() {
            bytes if bytes > WRITE_BYTES_MAX => refused(Refusal::TooLarge),
            bytes => self.0.call(bytes, Error::Unknown, |reply| Input::Command(command, caller(reply))),
        }
    }
}

fn refused<T>(refusal: Refusal) -> Pending<T> {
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
