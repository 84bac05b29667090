//! The public items of `raftring-member` in release 03b039b. This test passes if it compiles. Change it only by adding.
#![allow(dead_code, deprecated, reason = "nothing here runs, and released names keep working")]

#[macro_use]
#[path = "../../tests/common/released.rs"]
mod released;

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raftring_member::raftring::raft_rs::StepError;
use raftring_member::raftring::{Cores, Observer, StartError, Tls, Transport};
use raftring_member::slog::Logger;
use raftring_member::{
    CALL_BYTES_MAX, CALLS_MAX, CLIENTS_MAX, ClientId, Config, Entry, Error, Failure, MEMBERS_MAX, Member,
    Pending, Recovered, Refusal, StateMachine, Status, WRITE_BYTES_MAX, recover,
};

const _: usize = CALLS_MAX;
const _: usize = CALL_BYTES_MAX;
const _: usize = CLIENTS_MAX;

fields!(ClientId { 0: u64 });
implements!(impl for ClientId: Copy + Debug + Hash + Ord + Send + Sync + Unpin);

fields!(Config { name: String, url: String, members: Vec<String>, timeout: Duration, log_bytes: u64,
    require_allow: bool, tls: Option<Tls>, cores: Option<Cores>, observer: Arc<dyn Observer>,
    logger: Logger } ..);
implements!(impl for Config: Clone + Debug + Send + Sync + Unpin);
function!(fn Config::new(name: impl Into<String>, url: impl Into<String>,
    members: impl IntoIterator<Item = impl AsRef<str>>) -> Config);

fields!(Entry<'a>['a] { data: &'a [u8], index: u64, time: SystemTime } ..);
implements!(impl['a] for Entry<'a>: Copy + Debug + Send + Sync + Unpin);
function!(const fn Entry::new['a](data: &'a [u8], index: u64, time: SystemTime) -> Entry<'a>);

variants!(Error { Refused { 0: Refusal }, Unknown, AppliedBefore } ..);
implements!(impl for Error: Clone + Eq + From<Refusal> + Send + Sync + Unpin + std::error::Error);

variants!(Failure { Config { setting: &'static str, advice: String },
    OtherCluster { own: String, other: String, place: String }, OtherUrl { 0: String }, Locked, NoData,
    NotJoined { 0: String }, Removed, Disk { 0: Arc<io::Error> }, Damaged { 0: String }, Format { 0: String },
    StateAhead { 0: u64 }, Restore { 0: Arc<io::Error> }, Panicked { 0: String }, Start { 0: String } } ..);
implements!(impl for Failure: Clone + From<StartError> + From<StepError> + From<io::Error> + Send + Sync
    + Unpin + std::error::Error);

const _: usize = MEMBERS_MAX;

implements!(impl[S: StateMachine] for Member<S>: Clone + Debug + Send + Sync);
function!(fn Member::open[S: StateMachine](folder: impl AsRef<Path>, config: Config, state: S)
    -> Result<Member<S>, Failure>);
function!(fn Member::write[S: StateMachine](this: &Member<S>, data: impl Into<Vec<u8>>)
    -> Pending<S::Answer>);
function!(fn Member::read[S: StateMachine, R: Send + 'static](this: &Member<S>,
    read: impl FnOnce(&S) -> R + Send + 'static) -> Pending<R>);
function!(fn Member::new_client[S: StateMachine](this: &Member<S>) -> Pending<ClientId>);
function!(fn Member::write_once[S: StateMachine](this: &Member<S>, client: ClientId, number: u64,
    data: impl Into<Vec<u8>>) -> Pending<S::Answer>);
function!(fn Member::allow[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::remove[S: StateMachine](this: &Member<S>, url: &str) -> Pending<()>);
function!(fn Member::status[S: StateMachine](this: &Member<S>) -> Status);
function!(fn Member::transport[S: StateMachine](this: &Member<S>) -> &Transport);
function!(fn Member::stop[S: StateMachine](this: &Member<S>) -> Pending<(), Failure>);
function!(fn Member::ended[S: StateMachine](this: &Member<S>) -> Pending<(), Failure>);

implements!(impl for Pending<u64>: Future<Output = Result<u64, Error>> + Send + Unpin);
function!(fn Pending::wait[T, E: Clone + Unpin](this: Pending<T, E>) -> Result<T, E>);

fields!(Recovered { name: String, url: String, last_index: u64, uncommitted: u64 }..);
implements!(impl for Recovered: Clone + Debug + Display + Eq + Send + Sync + Unpin);

variants!(Refusal { NoLeader, Busy, Behind, TooLarge, Ended, Panicked, UnknownClient, OldNumber,
    Url { 0: String }, NotAMember, LastVoter, TooManyAllowed } ..);
implements!(impl for Refusal: Clone + Eq + Send + Sync + Unpin + std::error::Error);

fields!(Status { url: String, leader: Option<String>, voters: Vec<String>, learners: Vec<String>, term: u64,
    committed: u64 } ..);
implements!(impl for Status: Clone + Debug + Eq + Send + Sync + Unpin);

const _: usize = WRITE_BYTES_MAX;
function!(fn recover(folder: impl AsRef<Path>, url: &str) -> Result<Recovered, Failure>);

/// Implements only the required items of each trait.
struct Required;

/// Implements all items of each trait.
struct Complete;

impl StateMachine for Required {
    type Answer = ();
    fn apply(&mut self, _: Entry<'_>) -> Self::Answer {
        unreachable!()
    }
    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        unreachable!()
    }
    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        unreachable!()
    }
}

impl StateMachine for Complete {
    type Answer = ();
    fn apply(&mut self, _: Entry<'_>) -> Self::Answer {
        unreachable!()
    }
    fn save(&self, _: &mut dyn io::Write) -> io::Result<()> {
        unreachable!()
    }
    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        unreachable!()
    }
    fn copy(&self) -> Option<Self> {
        unreachable!()
    }
    fn applied(&self) -> u64 {
        unreachable!()
    }
}
