//! The operations that operators have begun at this member.
//!
//! A call may take longer than a route may, and a backup is larger than a response. So a client begins an operation under
//! an id that it chooses, polls it, fetches its bytes, and closes it. Each of these requests can be repeated.
//! The JSON body that begins an operation is its *order*. A repeated order names the member's incarnation, because a member
//! forgets at a restart which ids have begun.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::{Answer, Reply, Request};
use serde_json::{Value, json};

use super::detail::Detail;
use super::operation::{self, Ask, Question, Underway, rejection};
use super::records::{CallRecord, ReportedEnd};
use crate::api::check::Checked;
use crate::api::member::refused;
use crate::apply::checks::Verdict;
use crate::error::lock;
use crate::group::calls::backups::Wanted;
use crate::shards::control::evidence::OperatorProbe;
use crate::system::host::spawn;
use crate::wire::ids::ReplicaId;
use crate::{Backup, Member, Pending, RecoveredShard, Refusal, StateMachine};

/// The most open operations. Each operation has a thread.
const OPERATIONS_MAX: usize = 16;

/// The most open backups. Each backup holds the disk space of a snapshot and the memory of a chunk.
const BACKUPS_MAX: usize = 4;

/// The most requests that wait for the thread of one operation.
const QUESTIONS_MAX: usize = 4;

/// An operation is closed after this time without a request.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// How many ids each list of `UsedIds` remembers.
const USED_IDS_MAX: usize = 1024;

const ID_BYTES_MAX: usize = 64;

/// These commands make many calls, none of which knows the outcome of the whole.
const REPORTED_COMMANDS: [&str; 3] = ["backup", "check", "snapshot"];

/// The size limit of an order, which has at most two lists of members' URLs.
const ORDER_BYTES_MAX: usize = 64 << 10;

/// The calls that a member with shards does not leave to its root group.
pub(in crate::api) trait ShardOperations: Send + Sync {
    fn count(&self) -> u16;
    fn remove(&self, url: &str) -> Pending<()>;
    fn cancel_removal(&self, url: &str) -> Pending<()>;
    fn suspend_moves(&self, time: Duration) -> Pending<()>;
    fn declare_lost(&self, urls: &[String], probe: Option<OperatorProbe>) -> Pending<()>;
    fn recover(&self, shard: u16, lost: &[String], probe: Option<OperatorProbe>) -> Pending<RecoveredShard>;
    fn take_snapshot(&self, shard: u16, wanted: Wanted) -> Pending<Backup>;
    fn rebuild(&self, shard: u16, url: &str, source: Option<&str>) -> Pending<()>;
    fn choose(&self, shard: u16, url: &str) -> Pending<()>;
    fn checked(&self, shard: u16) -> Box<dyn Checked>;
    /// The part of the detail that is about shards.
    fn detail(&self) -> Detail;
    /// About how many bytes this number of moves have still to send.
    fn unsent_bytes(&self, moves_left: usize) -> u64;
}

/// A member that has started.
pub(super) struct Callee<S: StateMachine> {
    pub(super) member: Member<S>,
    pub(super) shards: Option<Arc<dyn ShardOperations>>,
}

#[derive(Clone, Debug, PartialEq)]
enum Call {
    Remove(String),
    CancelRemoval(String),
    Allow(String),
    TransferLeadership(String),
    Move(String, String),
    /// A time of zero resumes the moves.
    SuspendMoves(Duration),
    DeclareLost(Vec<String>, Option<OperatorProbe>),
    /// The URLs are those of the members whose failed replicas are declared lost.
    RecoverShard(u64, Vec<String>, Option<OperatorProbe>),
    /// A backup of this shard, or of a cluster without shards.
    Backup(Option<u64>),
    /// The client reports how one of the [`REPORTED_COMMANDS`] has ended.
    End(&'static str, ReportedEnd),
    /// A snapshot of this shard, or of a cluster without shards.
    Snapshot(Option<u64>),
    /// The second URL is that of the member whose replica is chosen.
    RebuildReplica(u64, String, Option<String>),
    ChooseReplica(u64, String),
    HoldAppVersion(bool),
    /// A step of a check of this shard, or of a cluster without shards.
    Check(Option<u64>, CheckStep),
}

/// The steps of a [check](crate::api::check).
#[derive(Clone, Debug, PartialEq)]
enum CheckStep {
    Begin {
        id: u64,
    },
    Digest {
        id: u64,
    },
    Judge(Verdict),
    /// The local replica stops counting as a copy of this one.
    Vouch(ReplicaId),
    /// A verdict on the local replica alone. Without an index it is about the present state.
    Mark {
        is_different: bool,
        index: Option<u64>,
    },
}

struct OpenOperation {
    call: Call,
    /// `None` once the operation is closed. It counts against the limits until its thread has exited, which a
    /// hanging disk delays.
    questions: Option<SyncSender<Question>>,
    /// The operation's thread holds the only other reference, and drops it when it exits.
    thread: Arc<()>,
}

/// The latest ids that have begun a call, newest first. No such id begins another call, so a late copy of an order has no effect.
#[derive(Default)]
struct UsedIds {
    /// The ids of checks, and of backups and snapshots of single shards. One backup of all shards uses enough ids to displace all others.
    of_shards: VecDeque<String>,
    others: VecDeque<String>,
}

impl UsedIds {
    fn contains(&self, id: &str) -> bool {
        self.others.iter().chain(&self.of_shards).any(|used| used == id)
    }

    fn insert(&mut self, id: &str, call: &Call) {
        let ids = match call {
            Call::Backup(Some(_)) | Call::Snapshot(Some(_)) | Call::Check(..) => &mut self.of_shards,
            _ => &mut self.others,
        };
        ids.truncate(USED_IDS_MAX - 1);
        ids.push_front(id.to_owned());
    }
}

pub(super) struct Operations {
    open: Mutex<BTreeMap<String, OpenOperation>>,
    /// This mutex is locked after `open`.
    used_ids: Mutex<UsedIds>,
    /// A random id that differs at each start of the member. The JSON calls it `start`.
    incarnation: String,
}

impl Operations {
    pub(super) fn new(incarnation: String) -> Self {
        Self { open: Mutex::default(), used_ids: Mutex::default(), incarnation }
    }

    pub(super) fn close_all(&self) {
        lock(&self.open).clear();
    }

    /// `path` is the part after `/operations/`. `callee` is `None` until the member has started.
    pub(super) fn serve<S: StateMachine>(
        &self,
        path: &str,
        request: &Request,
        callee: Option<Callee<S>>,
        reply: Reply,
    ) {
        let mut open = lock(&self.open);
        open.retain(|_, operation| Arc::strong_count(&operation.thread) > 1);
        let (id, part) = path.split_once('/').unwrap_or((path, ""));
        let is_in_id = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        // `Err` has a response that needs no thread, which is not always a rejection.
        let ask = match (&*request.method, part) {
            _ if !(1..=ID_BYTES_MAX).contains(&id.len()) || !id.bytes().all(is_in_id) => {
                Err(rejection(400, &format!("an id has 1 to {ID_BYTES_MAX} letters, digits and `-`")))
            }
            ("POST", "") => self.begin(&mut open, id, request, callee).map(|()| Ask::Outcome),
            ("GET", "") => Ok(Ask::Outcome),
            ("GET", "bytes") => {
                read_range(&request.query).ok_or_else(|| rejection(400, "give `offset` and `length`"))
            }
            ("POST", "close") => {
                if let Some(operation) = open.get_mut(id) {
                    operation.questions = None;
                }
                Err(Answer::json("{}"))
            }
            _ => Err(Answer::not_found()),
        };
        match (ask, open.get(id).and_then(|operation| operation.questions.as_ref())) {
            (Err(answer), _) => reply.answer(answer),
            (Ok(_), None) => reply.answer(missing()),
            (Ok(ask), Some(questions)) => match questions.try_send(Question { ask, reply }) {
                Ok(()) => {}
                Err(TrySendError::Disconnected(Question { reply, .. })) => reply.answer(missing()),
                Err(TrySendError::Full(Question { reply, .. })) => {
                    reply.answer(rejection(
                        429,
                        "earlier requests for this operation still wait: repeat this one",
                    ));
                }
            },
        }
    }

    /// Starts the thread of the call in `request`, unless the same call has this id already.
    fn begin<S: StateMachine>(
        &self,
        open: &mut BTreeMap<String, OpenOperation>,
        id: &str,
        request: &Request,
        callee: Option<Callee<S>>,
    ) -> Result<(), Answer> {
        let order = Some(&request.body).filter(|body| body.len() <= ORDER_BYTES_MAX);
        let order: Value = order.and_then(|body| serde_json::from_slice(body).ok()).unwrap_or_default();
        let call =
            Call::read(&order).ok_or_else(|| rejection(400, "this release does not know that call"))?;
        if let Some(earlier) = open.get(id) {
            return if earlier.questions.is_none() {
                Err(missing())
            } else if earlier.call == call {
                Ok(())
            } else {
                Err(rejection(409, "another call has this id"))
            };
        }
        let mut used_ids = lock(&self.used_ids);
        // Only a repeated order names an incarnation.
        let incarnation = order["start"].as_str();
        if incarnation.is_some_and(|named| named != self.incarnation) || used_ids.contains(id) {
            return Err(missing());
        }
        // The first copy of a repeated order may still arrive, so a repetition gets status 429 instead of a final refusal.
        let refuse = |cause: &str, answer: fn(&str) -> Answer| {
            if incarnation.is_some() { rejection(429, cause) } else { answer(cause) }
        };
        let unavailable = |cause: &str| refuse(cause, operation::unavailable);
        let callee = callee.ok_or_else(|| unavailable("this member is starting"))?;
        if order["cluster"] != format!("{:x}", callee.member.0.identity().cluster) {
            return Err(rejection(412, "this member is not of the cluster that the request names"));
        }
        call.check(callee.shards.as_ref().map(|shards| shards.count()))
            .map_err(|cause| rejection(400, &cause))?;
        let backups = open.values().filter(|operation| matches!(operation.call, Call::Backup(_))).count();
        if open.len() >= OPERATIONS_MAX || matches!(call, Call::Backup(_)) && backups >= BACKUPS_MAX {
            let cause = format!(
                "this member has {OPERATIONS_MAX} open operations, or {BACKUPS_MAX} open backups: try again; one that \
                 was abandoned is closed after {IDLE_MAX:?}"
            );
            return Err(refuse(&cause, operation::full));
        }
        let (questions, asked) = sync_channel(QUESTIONS_MAX);
        let thread = Arc::new(());
        let alive = Arc::clone(&thread);
        let own_call = call.clone();
        let record = CallRecord::new(callee.member.clone(), request, &order, call.command());
        spawn("raft-operation", move || {
            own_call.run(callee, &asked, &record);
            drop(alive);
        })
        .map_err(|failure| unavailable(&failure.to_string()))?;
        used_ids.insert(id, &call);
        let replaced = open.insert(id.to_owned(), OpenOperation { call, questions: Some(questions), thread });
        assert!(replaced.is_none(), "an id has at most one open operation");
        Ok(())
    }
}

impl Call {
    fn read(order: &Value) -> Option<Self> {
        let text = |field: &str| order[field].as_str().map(str::to_owned);
        let texts = |field: &str| serde_json::from_value::<Vec<String>>(order[field].clone()).ok();
        let probe = texts("unreached").map(|unreached| OperatorProbe { unreached });
        let check = |step| Self::Check(order["shard"].as_u64(), step);
        let ids = |field: &str| serde_json::from_value::<Vec<u64>>(order[field].clone()).ok();
        let index = order["index"].as_u64().filter(|index| *index > 0);
        Some(match order["call"].as_str()? {
            "remove" => Self::Remove(text("url")?),
            "cancel-removal" => Self::CancelRemoval(text("url")?),
            "allow" => Self::Allow(text("url")?),
            "transfer-leadership" => Self::TransferLeadership(text("url")?),
            "move" => Self::Move(text("url")?, text("to")?),
            "suspend-moves" => Self::SuspendMoves(Duration::from_millis(order["time_ms"].as_u64()?)),
            "resume-moves" => Self::SuspendMoves(Duration::ZERO),
            "declare-lost" => Self::DeclareLost(texts("urls")?, probe),
            "recover-shard" => Self::RecoverShard(order["shard"].as_u64()?, Vec::new(), probe),
            "recover-without" => Self::RecoverShard(order["shard"].as_u64()?, texts("urls")?, probe),
            "backup" => Self::Backup(order["shard"].as_u64()),
            "end" => {
                let command = REPORTED_COMMANDS.into_iter().find(|name| order["command"] == *name)?;
                let end =
                    text("error").map(ReportedEnd::Failed).or_else(|| text("lack").map(ReportedEnd::Partial));
                Self::End(command, end.unwrap_or(ReportedEnd::Done))
            }
            "snapshot" => Self::Snapshot(order["shard"].as_u64()),
            "rebuild-replica" => Self::RebuildReplica(order["shard"].as_u64()?, text("url")?, None),
            "rebuild-from" => {
                Self::RebuildReplica(order["shard"].as_u64()?, text("url")?, Some(text("from")?))
            }
            "choose-replica" => Self::ChooseReplica(order["shard"].as_u64()?, text("url")?),
            "hold-version" => Self::HoldAppVersion(true),
            "release-version" => Self::HoldAppVersion(false),
            "check" => check(CheckStep::Begin { id: order["check"].as_u64()? }),
            "digest" => check(CheckStep::Digest { id: order["check"].as_u64()? }),
            "judge" => check(CheckStep::Judge(Verdict {
                index: index?,
                different: ids("different")?.into_iter().map(ReplicaId).collect(),
                equal: ids("equal")?.into_iter().map(ReplicaId).collect(),
            })),
            "vouch" => check(CheckStep::Vouch(ReplicaId(order["source"].as_u64()?))),
            "mark-different" => check(CheckStep::Mark { is_different: true, index }),
            "mark-equal" | "mark-trusted" => check(CheckStep::Mark { is_different: false, index }),
            _ => return None,
        })
    }

    /// The command of `raftring-ctl` that makes this call. Commands that call each shard are named without the shard.
    fn command(&self) -> String {
        match self {
            Self::Remove(url) => format!("remove {url}"),
            Self::CancelRemoval(url) => format!("cancel-removal {url}"),
            Self::Allow(url) => format!("allow {url}"),
            Self::TransferLeadership(url) => format!("transfer-leadership {url}"),
            Self::Move(old, new) => format!("move {old} {new}"),
            Self::SuspendMoves(Duration::ZERO) => "resume-moves".to_owned(),
            Self::SuspendMoves(time) => format!("suspend-moves {time:?}"),
            Self::DeclareLost(urls, _) => format!("recover-shard --lost {}", urls.join(",")),
            Self::RecoverShard(shard, urls, _) if urls.is_empty() => format!("recover-shard {shard}"),
            Self::RecoverShard(shard, urls, _) => {
                format!("recover-shard {shard} --lost-replica {}", urls.join(","))
            }
            Self::Backup(_) => "backup".to_owned(),
            Self::End(command, _) => (*command).to_owned(),
            Self::Snapshot(_) => "snapshot".to_owned(),
            Self::RebuildReplica(shard, url, None) => format!("rebuild-replica {url} {shard}"),
            Self::RebuildReplica(shard, url, Some(from)) => {
                format!("rebuild-replica {url} {shard} --from {from}")
            }
            Self::ChooseReplica(shard, url) => format!("choose-replica {url} {shard}"),
            Self::HoldAppVersion(true) => "hold-version".to_owned(),
            Self::HoldAppVersion(false) => "release-version".to_owned(),
            Self::Check(..) => "check".to_owned(),
        }
    }

    /// Fails with the reason if the cluster does not have this call. `shards` is its number of shards, if it has any.
    fn check(&self, shards: Option<u16>) -> Result<(), String> {
        Err(match (self, shards) {
            (
                Self::Backup(Some(_))
                | Self::Snapshot(Some(_))
                | Self::Check(Some(_), _)
                | Self::RebuildReplica(..)
                | Self::ChooseReplica(..)
                | Self::SuspendMoves(_)
                | Self::DeclareLost(..)
                | Self::RecoverShard(..),
                None,
            ) => "this cluster has no shards".to_owned(),
            (Self::Backup(shard) | Self::Snapshot(shard) | Self::Check(shard, _), Some(count))
                if shard.is_none_or(|it| it >= count.into()) =>
            {
                format!(
                    "this cluster has {count} shards: name one of them in `shard`, or upgrade `raftring-ctl`"
                )
            }
            (
                Self::RecoverShard(shard, ..)
                | Self::RebuildReplica(shard, ..)
                | Self::ChooseReplica(shard, _),
                Some(count),
            ) if *shard >= count.into() => {
                format!("there is no shard {shard}: give 0 to {}", count - 1)
            }
            (Self::TransferLeadership(_), Some(_)) => {
                "the leaders of shards spread by themselves: stop a member to move them off it".to_owned()
            }
            _ => return Ok(()),
        })
    }

    /// Runs the call on the thread of its operation, and records it in the history.
    fn run<S: StateMachine>(self, callee: Callee<S>, questions: &Receiver<Question>, record: &CallRecord<S>) {
        match &self {
            Self::End(_, end) => record.end_as_reported(end),
            _ => record.begin(),
        }
        let is_end_reported = REPORTED_COMMANDS.contains(&&*self.command());
        let note_outcome = |outcome: &Value| {
            if !is_end_reported {
                record.end(outcome);
            }
        };
        // A client that a signal has ended reports nothing.
        let is_abandoned = !operation::run(self.begin(callee), questions, IDLE_MAX, note_outcome);
        if is_abandoned && is_end_reported {
            record.fail("it was interrupted");
        }
    }

    fn begin<S: StateMachine>(self, Callee { member, shards }: Callee<S>) -> Underway {
        let snapshot = |shard: Option<u64>, wanted| {
            let pending = match shards.as_ref().zip(shard) {
                Some((shards, shard)) => shards.take_snapshot(shard as u16, wanted),
                None => member.take_snapshot(wanted),
            };
            Underway::Backup { pending, is_fetched: wanted == Wanted::Bytes }
        };
        let checked = || shards.as_ref().expect("`check` refuses this call without shards");
        match self {
            Self::Remove(url) => Underway::Change(match &shards {
                Some(shards) => shards.remove(&url),
                None => member.remove(&url),
            }),
            Self::CancelRemoval(url) => Underway::Change(match &shards {
                Some(shards) => shards.cancel_removal(&url),
                None => member.cancel_removal(&url),
            }),
            Self::SuspendMoves(time) => Underway::Change(checked().suspend_moves(time)),
            Self::DeclareLost(urls, probe) => Underway::Change(checked().declare_lost(&urls, probe)),
            Self::RecoverShard(shard, lost, probe) => {
                Underway::Recovery(checked().recover(shard as u16, &lost, probe))
            }
            Self::RebuildReplica(shard, url, source) => {
                Underway::Change(checked().rebuild(shard as u16, &url, source.as_deref()))
            }
            Self::ChooseReplica(shard, url) => Underway::Change(checked().choose(shard as u16, &url)),
            Self::HoldAppVersion(is_held) => Underway::Change(member.hold_app_version(is_held)),
            Self::Check(None, step) => step.begin(&member),
            Self::Check(Some(shard), step) => step.begin(&*checked().checked(shard as u16)),
            Self::Allow(url) => Underway::Change(member.allow(&url)),
            Self::TransferLeadership(url) => Underway::Change(member.transfer_leadership(&url)),
            Self::Move(old, new) => Underway::Change(member.move_member(&old, &new)),
            Self::Backup(shard) => snapshot(shard, Wanted::Bytes),
            Self::End(..) => {
                let (reply, pending) = Pending::new(Refusal::Ended.into());
                let _ = reply.send(Ok(()));
                Underway::Change(pending)
            }
            Self::Snapshot(shard) => snapshot(shard, Wanted::Snapshot),
        }
    }
}

impl CheckStep {
    fn begin(self, group: &dyn Checked) -> Underway {
        match self {
            Self::Begin { id } => Underway::Check(group.begin_check(id)),
            Self::Digest { id } => {
                let replica = match group.replica() {
                    Some((replica, progress)) => json!({
                        "replica": replica,
                        "marked": progress.checks.difference().is_some(),
                        "copy": progress.checks.marks().is_copy,
                        "source": progress.checks.marks().source,
                    }),
                    None => json!({"marked": false}),
                };
                Underway::Digest { pending: group.digest(id), replica }
            }
            Self::Judge(verdict) => Underway::Change(group.judge(verdict)),
            Self::Vouch(source) => {
                let (reply, pending) = Pending::new(Refusal::NothingToRebuild.into());
                if let Some((_, progress)) = group.replica() {
                    progress.checks.vouch(source);
                    let _ = reply.send(Ok(()));
                }
                Underway::Change(pending)
            }
            Self::Mark { is_different, index } => {
                let Some((replica, progress)) = group.replica() else {
                    return Underway::Change(refused(Refusal::NothingToRebuild));
                };
                let verdict = if is_different {
                    let index = index.unwrap_or_else(|| progress.write_index());
                    Verdict { index, different: vec![ReplicaId(replica)], equal: Vec::new() }
                } else {
                    Verdict {
                        index: index.unwrap_or(u64::MAX),
                        different: Vec::new(),
                        equal: vec![ReplicaId(replica)],
                    }
                };
                Underway::Change(group.judge(verdict))
            }
        }
    }
}

fn missing() -> Answer {
    rejection(410, "the operation has not begun here, or is closed, or the member has restarted")
}

fn read_range(query: &str) -> Option<Ask> {
    let number = |name: &str| query.split('&').find_map(|field| field.strip_prefix(name))?.parse().ok();
    Some(Ask::Bytes { offset: number("offset=")?, length: number("length=")? })
}
