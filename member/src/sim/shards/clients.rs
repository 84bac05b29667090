//! The calls of simulated clients, and the checks of their answers.

use std::mem;

use super::state::number_in;
use super::world::World;
use crate::group::ports::Input;
use crate::group::reads::Reader;
use crate::shards::relay::ShardCall;
use crate::shards::traffic::ShardEvent;
use crate::sim::Broken;
use crate::sim::clients::{begin, poll};
use crate::wire::relay::RelayedCall;
use crate::{Backup, Error, Pending, Refusal};

/// The one client of `write_once`, which no shard knows at first.
const CLIENT: u64 = 7;

pub(super) enum Call {
    Write(u64, Pending<Vec<u8>>),
    /// Has its number, and how many writes had been seen before it.
    Read(u64, usize, Pending<Vec<u8>>),
    WriteOnce(u64, Pending<Vec<u8>>),
}

/// Repeats each write, at any member and also while it waits, until it knows that it was applied. One counter serves all shards.
#[derive(Default)]
pub(super) struct Repeater {
    number: u64,
    /// The shard and the id of that write, until then.
    write: Option<(u16, u64)>,
}

impl Repeater {
    /// In a restored cluster the client goes on with its next number.
    pub(super) const fn abandoned(&self) -> Self {
        Self { number: self.number, write: None }
    }
}

impl World<'_> {
    pub(super) fn call(&mut self, at: usize) {
        if self.busy_shards == 0 || self.machines[at].process.is_none() {
            return;
        }
        let shard = self.random(self.busy_shards.into()) as u16;
        match self.random(8) {
            0..2 => self.read(at, shard),
            2 => self.repeat_write(at),
            3 => {
                let term = self.process(at).registry.replica(shard).view().map(|view| view.term);
                self.write(at, shard, term.filter(|term| *term > 0));
            }
            4 => (0..1 + self.random(6)).for_each(|_| self.write(at, shard, None)),
            _ => self.write(at, shard, None),
        }
    }

    pub(super) fn write(&mut self, at: usize, shard: u16, term: Option<u64>) {
        let (id, (reply, pending)) = (self.next_number(), begin());
        self.histories[usize::from(shard)].origins.insert(id, self.machines[at].life);
        self.machines[at].calls.push((shard, Call::Write(id, pending)));
        let data = [id, term.unwrap_or(0)].map(u64::to_le_bytes).concat().into();
        let body = RelayedCall { data, ..RelayedCall::default() };
        self.deliver(at, shard, ShardEvent::Call(ShardCall { body, is_query: false, term, reply }));
    }

    fn repeat_write(&mut self, at: usize) {
        if self.repeater.write.is_none() {
            let write = Some((self.random(self.busy_shards.into()) as u16, self.next_number()));
            self.repeater = Repeater { number: self.repeater.number + 1, write };
        }
        let (Repeater { number, write: Some((shard, id)) }, (reply, pending)) = (&self.repeater, begin())
        else {
            return;
        };
        let body =
            RelayedCall { data: id.to_le_bytes().to_vec().into(), client: Some(CLIENT), number: *number };
        self.machines[at].calls.push((*shard, Call::WriteOnce(*id, pending)));
        self.deliver(at, *shard, ShardEvent::Call(ShardCall { body, is_query: false, term: None, reply }));
    }

    fn read(&mut self, at: usize, shard: u16) {
        let (number, (reply, pending)) = (self.next_number(), begin());
        self.machines[at]
            .calls
            .push((shard, Call::Read(number, self.histories[usize::from(shard)].seen, pending)));
        let call = ShardCall { body: RelayedCall::default(), is_query: true, term: None, reply };
        self.deliver(at, shard, ShardEvent::Call(call));
    }

    pub(super) fn back_up(&mut self, at: usize, shard: u16) -> Pending<Backup> {
        let (reply, pending) = begin();
        self.input(at, shard, Input::Read(Reader::Backup(reply)));
        pending
    }

    pub(super) fn check_answers(&mut self, at: usize) -> Result<(), Broken> {
        let mut calls = mem::take(&mut self.machines[at].calls);
        let mut result = Ok(());
        calls.retain_mut(|(shard, call)| {
            let (Call::Write(_, pending) | Call::Read(.., pending) | Call::WriteOnce(_, pending)) = call;
            let Some(answer) = poll(pending) else { return true };
            let answer = answer.map(|bytes| number_in(&bytes));
            result =
                mem::replace(&mut result, Ok(())).and_then(|()| self.check_answer(at, *shard, call, answer));
            false
        });
        self.machines[at].calls = calls;
        result
    }

    fn check_answer(
        &mut self,
        at: usize,
        shard: u16,
        call: &Call,
        answer: Result<usize, Error>,
    ) -> Result<(), Broken> {
        if let Err(error @ (Error::Unknown | Error::Refused(_))) = &answer
            && !matches!(error, Error::Refused(Refusal::Deposed | Refusal::OldNumber | Refusal::Leaving))
        {
            self.print(format_args!("a call of shard {shard} fails at {at}: {error}"));
            self.tally.failed_calls += 1;
        }
        let (history, served) =
            (&mut self.histories[usize::from(shard)], &mut self.machines[at].served[usize::from(shard)]);
        match (call, answer) {
            (Call::Write(id, _), Ok(position)) => {
                history.seen = history.seen.max(position + 1);
                self.early_answers.push((shard, *id, Some(position)));
                served[0] = *id;
                self.tally.writes += 1;
            }
            (Call::Write(id, _), Err(Error::Refused(_))) => history.refused(*id)?,
            (Call::Read(number, seen, _), Ok(found)) => {
                history.read(found, *seen)?;
                served[1] = *number;
                self.tally.reads += 1;
            }
            (Call::WriteOnce(id, _), answer @ (Ok(_) | Err(Error::AppliedBefore))) => {
                self.tally.repetitions += u64::from(answer.is_err());
                self.early_answers.push((shard, *id, answer.ok()));
                self.repeater.write.take_if(|(_, open)| open == id);
            }
            (_, Err(Error::Refused(Refusal::UnknownClient))) => return Err("the client is unknown".into()),
            (_, answer) => self.tally.unknown += u64::from(answer == Err(Error::Unknown)),
        }
        self.check_early_answers()
    }

    /// A state machine that fails takes its list with it, so its last answers can be checked only when another replica has their writes.
    pub(super) fn check_early_answers(&mut self) -> Result<(), Broken> {
        for (shard, id, position) in mem::take(&mut self.early_answers) {
            let history = &mut self.histories[usize::from(shard)];
            match position {
                Some(position) if position < history.writes.len() => _ = history.answered(id, position)?,
                None if history.applied_before(id).is_ok() => {}
                _ => self.early_answers.push((shard, id, position)),
            }
        }
        Ok(())
    }
}
