//! The way of a write or a query, from its caller to a node.
//!
//! | module | job | usual thread |
//! |---|---|---|
//! | [`application`] | takes each call of the application, and decides where it goes first | the caller's |
//! | [`sender`] | counts a write or a query, and passes it to the worker of its shard | the caller's |
//! | [`parked_writes`] | keeps the order of writes while one of them waits for the root group | the caller's |
//! | [`routing`] | gives a call to the replica at this member, or to the relay | a worker |
//! | [`relay`] | sends calls to the member with the shard's leader | a worker |
//! | [`relay_server`] | gives those calls to the leader's node, and responds with their results | a worker |
//!
//! # Who owns a submitted write
//!
//! The [`Submitter`](crate::group::calls::submitter::Submitter) owns the write and the caller's `Reply` from `submit` until the answer. If
//! it has no idle client, it first gets one from the root group. It then makes one attempt after another, until the outcome is
//! certain, its time is over, or the member stops. Each attempt is a `write_once` with a `Reply` of its own. That `Reply` has one
//! owner at a time. An owner that stops refuses the attempt if that has had no effect, and otherwise drops the `Reply`, which means
//! `Unknown`.
//!
//! | the attempt … | its owner | as |
//! |---|---|---|
//! | names a client whose creation this member has not applied | a read of the root group; later writes wait in [`parked_writes`] | a `ShardCall` |
//! | waits for the worker | the worker's queue | `ShardEvent::Call` |
//! | cannot use a replica here, until the leader's member has responded | the [`relay`] | a `ShardCall` |
//! | waits for a leader, and until its entry is committed | the node's [`Writes`](crate::group::calls::writes) | a `Command` and a `Caller` |
//! | is committed | the applier, which answers it | `Work::Apply` |
//!
//! A relay keeps the `Reply`, and sends only a copy of the write. At the leader's member the [`relay_server`] makes a new call from
//! that copy, which takes the last two steps. The answer of an attempt wakes the submitter, on the thread that has answered. A
//! repetition begins at the supervisor's next tick.

pub(crate) mod application;
mod parked_writes;
pub(crate) mod relay;
pub(crate) mod relay_server;
pub(crate) mod routing;
mod sender;
