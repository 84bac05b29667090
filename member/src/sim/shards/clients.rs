//! The calls of simulated clients, and the checks of their answers.

use std::mem;

use super::World;
use super::state::{is_flawed_answer, number_in};
use crate::apply::work::Caller;
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::ports::Input;
use crate::sim::Broken;
use crate::sim::operator::{begin, poll};
use crate::wire::command::{Command, Kind};
use crate::wire::relay::RelayedCall;
use crate::{Backup, ClientId, Error, Pending, Refusal};

pub(super) struct Call {
    kind: CallKind,
    /// The id of a write. A read has a number too, which orders it among all calls.
    id: u64,
    pending: Pending<Vec<u8>>,
}

#[derive(Clone, Copy)]
enum CallKind {
    Write,
    WriteOnce,
    Submit,
    /// The read must find this many writes, because a client had seen them before.
    Read {
        seen: usize,
    },
}

#[derive(Debug)]
pub(super) struct FailedCall {
    pub(super) at: usize,
    pub(super) shard: u16,
    pub(super) is_write: bool,
    pub(super) error: Error,
}

/// A write that was answered before any history had it.
#[derive(Debug)]
pub(super) struct EarlyAnswer {
    shard: u16,
    id: u64,
    /// `None` if the caller has only learned that the write is applied.
    position: Option<usize>,
}

/// The one client of `write_once`. It repeats each write, at any member and also while it waits, until it knows that it was applied.
#[derive(Default)]
pub(super) struct Repeater {
    id: Option<ClientId>,
    /// The call that asks the root group for that id.
    new_id: Option<Pending<ClientId>>,
    /// One counter serves all shards.
    number: u64,
    /// The shard and the id of the write with that number, until it is known to be applied.
    write: Option<(u16, u64)>,
}

impl Repeater {
    /// After a restore or a recovery the client goes on with its next number.
    pub(super) const fn abandon_write(&mut self) {
        self.write = None;
    }
}

impl World<'_> {
    pub(super) fn make_calls(&mut self, at: usize) {
        if self.cluster.busy_shards == 0 || !self.is_running(at) {
            return;
        }
        let shard = self.random(self.cluster.busy_shards.into()) as u16;
        match self.random(8) {
            0..2 => self.read(at, shard),
            2 => self.repeat_write(at, shard),
            3 => {
                let term = self.member(at).registry.replica(shard).view().map(|view| view.term);
                self.write(at, shard, term.filter(|term| *term > 0));
            }
            4 => {
                for _ in 0..=self.random(6) {
                    self.write(at, shard, None);
                }
            }
            5 if self.cluster.submits => self.submit(at, shard),
            _ => self.write(at, shard, None),
        }
    }

    pub(super) fn write(&mut self, at: usize, shard: u16, term: Option<u64>) {
        self.write_padded(at, shard, term, 0);
    }

    pub(super) fn write_padded(&mut self, at: usize, shard: u16, term: Option<u64>, padding: usize) {
        let id = self.next_number();
        self.stopwatch.begin(id, self.now);
        self.cluster.histories[usize::from(shard)].origins.insert(id, self.machines[at].life);
        let version = self.process(at).view().membership.app_version as u16;
        self.cluster.histories[usize::from(shard)]
            .needed_versions
            .extend((version > 0).then_some((id, version)));
        let data =
            [&id.to_le_bytes()[..], &term.unwrap_or(0).to_le_bytes(), &vec![0; padding]].concat().into();
        self.begin_call(at, shard, CallKind::Write, id, RelayedCall { data, ..RelayedCall::default() }, term);
    }

    pub(super) fn submit(&mut self, at: usize, shard: u16) {
        let id = self.next_number();
        let data = id.to_le_bytes().to_vec().into();
        let pending = self.call_at(at, |calls| calls.submit(shard, data)).expect("the shards run");
        self.machines[at].app.calls.push((shard, Call { kind: CallKind::Submit, id, pending }));
    }

    /// A new write goes to `shard`, and a repeated write to the shard of its first call.
    fn repeat_write(&mut self, at: usize, shard: u16) {
        let Some(ClientId(client)) = self.cluster.repeater.id else { return self.ask_for_client_id(at) };
        let next_id = self.next_number();
        let repeater = &mut self.cluster.repeater;
        repeater.number += u64::from(repeater.write.is_none());
        let (shard, id) = *repeater.write.get_or_insert((shard, next_id));
        let body = RelayedCall {
            data: id.to_le_bytes().to_vec().into(),
            client: Some(client),
            number: repeater.number,
            app_version: 0,
        };
        self.begin_call(at, shard, CallKind::WriteOnce, id, body, None);
    }

    fn ask_for_client_id(&mut self, at: usize) {
        let repeater = &mut self.cluster.repeater;
        match repeater.new_id.as_mut().map(poll) {
            Some(None) => {}
            Some(Some(Ok(id))) => repeater.id = Some(id),
            Some(Some(Err(_))) | None => {
                let (reply, pending) = begin();
                repeater.new_id = Some(pending);
                self.input(
                    at,
                    Input::Command(Command::new(Kind::NewClient, ""), None, Caller::NewClient(reply)),
                );
            }
        }
    }

    pub(super) fn read(&mut self, at: usize, shard: u16) {
        let number = self.next_number();
        self.stopwatch.begin(number, self.now);
        let seen = self.cluster.histories[usize::from(shard)].seen;
        self.begin_call(at, shard, CallKind::Read { seen }, number, RelayedCall::default(), None);
    }

    fn begin_call(
        &mut self,
        at: usize,
        shard: u16,
        kind: CallKind,
        id: u64,
        body: RelayedCall,
        term: Option<u64>,
    ) {
        let is_query = matches!(kind, CallKind::Read { .. });
        let pending = self
            .call_at(at, |calls| calls.sender().call(shard, body, is_query, term))
            .expect("the shards run");
        self.machines[at].app.calls.push((shard, Call { kind, id, pending }));
    }

    /// The backup fails if the shards of this machine do not run.
    pub(super) fn back_up(&mut self, at: usize, shard: u16) -> Pending<Backup> {
        let backup = self.call_at(at, |calls| {
            calls.sender().ask(shard, None, |reply| Input::Read(Reader::Backup(reply, Wanted::Bytes)))
        });
        backup.unwrap_or_else(|| begin().1)
    }

    pub(super) fn check_answers(&mut self, at: usize) -> Result<(), Broken> {
        let mut answered = Vec::new();
        let mut flawed = 0;
        self.machines[at].app.calls.retain_mut(|(shard, call)| {
            let Some(answer) = poll(&mut call.pending) else { return true };
            flawed += u64::from(answer.as_deref().is_ok_and(is_flawed_answer));
            answered.push((*shard, call.kind, call.id, answer.map(|bytes| number_in(&bytes))));
            false
        });
        if flawed > 0 {
            *self.cluster.flawed_answers.entry(at).or_default() += flawed;
        }
        for (shard, kind, id, answer) in answered {
            let answer = self.timed(id, answer);
            self.check_answer(at, shard, kind, id, answer)?;
        }
        Ok(())
    }

    fn check_answer(
        &mut self,
        at: usize,
        shard: u16,
        kind: CallKind,
        id: u64,
        answer: Result<usize, Error>,
    ) -> Result<(), Broken> {
        if let Err(error @ (Error::Unknown | Error::Refused(_))) = &answer
            && !matches!(error, Error::Refused(Refusal::Deposed | Refusal::OldNumber | Refusal::Leaving))
        {
            self.print(format_args!("a call of shard {shard} fails at {at}: {error}"));
            self.counts.failed_calls += 1;
            let is_write = !matches!(kind, CallKind::Read { .. });
            self.cluster.failures.push(FailedCall { at, shard, is_write, error: error.clone() });
        }
        let cluster = &mut self.cluster;
        let history = &mut cluster.histories[usize::from(shard)];
        let served = &mut self.machines[at].app.served[usize::from(shard)];
        match (kind, answer) {
            (CallKind::Write, Ok(position)) => {
                history.seen = history.seen.max(position + 1);
                cluster.early_answers.push(EarlyAnswer { shard, id, position: Some(position) });
                served[0] = id;
                self.counts.writes += 1;
            }
            (CallKind::Write, Err(Error::AnswerWithheld)) => {
                cluster.early_answers.push(EarlyAnswer { shard, id, position: None });
            }
            (CallKind::Submit, answer @ (Ok(_) | Err(Error::AppliedBefore | Error::AnswerWithheld))) => {
                cluster.early_answers.push(EarlyAnswer { shard, id, position: answer.ok() });
                self.counts.submits += 1;
            }
            (CallKind::Write | CallKind::Submit, Err(Error::Refused(_))) => history.refused(id)?,
            (CallKind::Read { seen }, Ok(found)) => {
                history.read(found, seen)?;
                served[1] = id;
                self.counts.reads += 1;
            }
            (CallKind::WriteOnce, answer @ (Ok(_) | Err(Error::AppliedBefore | Error::AnswerWithheld))) => {
                self.counts.repetitions += u64::from(answer.is_err());
                cluster.early_answers.push(EarlyAnswer { shard, id, position: answer.ok() });
                cluster.repeater.write.take_if(|(_, open)| *open == id);
            }
            (_, Err(Error::Refused(Refusal::UnknownClient))) => return Err("the client is unknown".into()),
            (_, answer) => self.counts.unknown += u64::from(answer == Err(Error::Unknown)),
        }
        self.check_early_answers()
    }

    /// A state machine that fails takes its list with it, so its last answers can be checked only when another replica has their writes.
    pub(super) fn check_early_answers(&mut self) -> Result<(), Broken> {
        for answer in mem::take(&mut self.cluster.early_answers) {
            let history = &mut self.cluster.histories[usize::from(answer.shard)];
            match answer.position {
                Some(position) if position < history.writes.len() => {
                    _ = history.answered(answer.id, position)?
                }
                None if history.applied_before(answer.id).is_ok() => {}
                _ => self.cluster.early_answers.push(answer),
            }
        }
        Ok(())
    }
}
