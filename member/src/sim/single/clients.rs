//! The calls of simulated clients, and the checks of their answers.

use raft::StateRole;

use super::{MACHINES, Process, ReadAtOnce, World};
use crate::apply::work::Caller;
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::calls::waits::Wait;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::limits::{Limits, limits};
use crate::sim::Broken;
use crate::sim::history::{List, check};
use crate::sim::network::SLOW_BYTE_TIME;
use crate::sim::operator::{begin, poll};
use crate::sim::world::{Event, MS};
use crate::wire::command::{Command, Kind};
use crate::{Backup, ClientId, Error, Pending, Refusal};

pub(super) enum Call {
    Write(u64, Pending<usize>),
    /// A read has its number, and how many writes had been seen before it.
    Read(u64, usize, Pending<usize>),
    /// A backup has the number of writes that had been seen before it.
    Backup(usize, Pending<Backup>),
    /// The job of a leader, which waits to lead, and then to be deposed from this term.
    Leading(Pending<u64>),
    Deposed(u64, Pending<()>),
    NewClient(Pending<ClientId>),
    /// This write also has its client's sequence number.
    WriteOnce(u64, u64, Pending<usize>),
}

/// Repeats each write, at any member and also while it waits, until it knows that it was applied.
#[derive(Default)]
pub(super) struct Repeater {
    id: Option<ClientId>,
    number: u64,
    write: Option<u64>,
}

impl Call {
    /// A member that stops gracefully has answered it.
    pub(super) const fn has_deadline(&self) -> bool {
        !matches!(self, Self::Backup(..) | Self::Leading(_) | Self::Deposed(..))
    }
}

impl World<'_> {
    pub(super) fn make_calls(&mut self, at: usize) {
        self.run_job(at);
        if self.cluster.takes_backups && self.random(40) == 0 {
            let (reply, pending) = begin();
            self.begin(
                at,
                Input::Read(Reader::Backup(reply, Wanted::Bytes)),
                Call::Backup(self.history.seen, pending),
            );
        }
        match self.random(5) {
            0 | 1 => {
                // Some bursts fill several packs, and several batches of the state machine. Many large ones would
                // make a state that does not fit on the volume, or never crosses a slow link.
                let may_grow = self.network.slow_link.is_none() && self.history.writes.len() < 2_000;
                let Limits { pack_writes, .. } = if may_grow { limits() } else { Limits::SMALLEST };
                let count = if self.random(40) == 0 { 2 * pack_writes as u64 } else { 3 };
                for _ in 0..=self.random(count) {
                    self.write(at, 0, None);
                }
                if self.random(4) == 0 {
                    self.repeat(at);
                }
            }
            2 | 3 => self.read(at),
            _ => self.repeat(at),
        }
    }

    /// Writes in the term in which this member leads, as far as it knows.
    fn run_job(&mut self, at: usize) {
        match self.machines[at]
            .app
            .calls
            .iter()
            .find(|call| matches!(call, Call::Leading(_) | Call::Deposed(..)))
        {
            Some(&Call::Deposed(term, _)) => self.write(at, 0, Some(term)),
            Some(_) => {}
            None => {
                let (reply, pending) = begin();
                self.begin(at, Input::Wait(Wait::Leading(reply)), Call::Leading(pending));
            }
        }
    }

    /// Makes the call of an operator, who does not wait for the answer.
    pub(super) fn order(&mut self, at: usize, kind: Kind, about: usize) {
        let command = Command::new(kind, self.machines[about].config.url.clone());
        self.input(at, Input::Command(command, None, Caller::Members(begin().0)));
    }

    pub(super) fn order_removal(&mut self, at: usize, order: ConfChangeRequest, about: usize) -> Pending<()> {
        let (reply, pending) = begin();
        self.input(at, Input::ConfChange(order, self.machines[about].config.url.clone(), reply));
        pending
    }

    /// Makes a write that takes 3 s on a slow link.
    pub(super) fn write_large(&mut self, at: usize) {
        self.write(at, (3_000 * MS / SLOW_BYTE_TIME) as usize, None);
    }

    pub(super) fn write(&mut self, at: usize, padding: usize, term: Option<u64>) {
        let id = self.next_number();
        let (reply, pending) = begin();
        self.stopwatch.begin(id, self.now);
        self.history.origins.insert(id, self.machines[at].life);
        let version =
            self.machines[at].process.as_ref().map_or(0, |it| it.view().progress.app_version() as u16);
        self.history.needed_versions.extend((version > 0).then_some((id, version)));
        let command = Command::new(
            Kind::Write,
            [&id.to_le_bytes()[..], &term.unwrap_or(0).to_le_bytes(), &vec![0; padding]].concat(),
        );
        self.begin(at, Input::Command(command, term, Caller::Write(reply)), Call::Write(id, pending));
    }

    pub(super) fn read(&mut self, at: usize) {
        let number = self.next_number();
        self.read_with_number(at, number);
    }

    pub(super) fn read_with_number(&mut self, at: usize, number: u64) {
        let (reply, pending) = begin();
        let read = Box::new(|list: Result<&List, _>| reply.send(list.map(|list| list.writes.len())));
        let call = Call::Read(number, self.history.seen, pending);
        if self.machines[at].process.is_some() {
            self.machines[at].app.calls.push(call);
            self.submit_read(at, read);
        }
    }

    fn repeat(&mut self, at: usize) {
        let Some(ClientId(client)) = self.cluster.repeater.id else {
            let (reply, pending) = begin();
            let input = Input::Command(Command::new(Kind::NewClient, ""), None, Caller::NewClient(reply));
            return self.begin(at, input, Call::NewClient(pending));
        };
        let next = self.next_number();
        self.cluster.repeater.number += u64::from(self.cluster.repeater.write.is_none());
        let id = *self.cluster.repeater.write.get_or_insert(next);
        let number = self.cluster.repeater.number;
        let (reply, pending) = begin();
        let command = Command { client, number, ..Command::new(Kind::WriteOnce, id.to_le_bytes().to_vec()) };
        self.begin(
            at,
            Input::Command(command, None, Caller::Write(reply)),
            Call::WriteOnce(id, number, pending),
        );
    }

    fn begin(&mut self, at: usize, input: Input<List>, call: Call) {
        if self.machines[at].process.is_some() {
            self.machines[at].app.calls.push(call);
            self.input(at, input);
        }
    }

    pub(super) fn check_answers(&mut self, at: usize) -> Result<(), Broken> {
        for mut call in std::mem::take(&mut self.machines[at].app.calls) {
            match self.check_answer(at, &mut call) {
                Some(checked) => checked?,
                None => self.machines[at].app.calls.push(call),
            }
        }
        Ok(())
    }

    /// `None` while there is none.
    fn check_answer(&mut self, at: usize, call: &mut Call) -> Option<Result<(), Broken>> {
        Some(match call {
            Call::Write(id, pending) => match self.timed(*id, poll(pending)?) {
                Ok(position) => {
                    self.machines[at].app.served[0] = *id;
                    self.acknowledged(*id, position)
                }
                Err(Error::Refused(refusal)) => {
                    self.counts.fenced += u64::from(refusal == Refusal::Deposed);
                    self.machines[at].app.refusals.push(refusal);
                    self.history.refused(*id)
                }
                Err(Error::AnswerWithheld) => self.history.applied_before(*id),
                Err(_) => {
                    self.counts.unknown += 1;
                    Ok(())
                }
            },
            Call::Read(number, seen, pending) => match self.timed(*number, poll(pending)?) {
                Ok(found) => {
                    self.machines[at].app.served[1] = *number;
                    self.counts.reads += 1;
                    self.history.read(found, *seen)
                }
                Err(Error::Refused(refusal)) => {
                    self.machines[at].app.refusals.push(refusal);
                    Ok(())
                }
                Err(_) => Ok(()),
            },
            Call::Backup(seen, pending) => match poll(pending)? {
                Ok(backup) => self.check_backup(backup, *seen),
                Err(error) => {
                    self.counts.failed_backups +=
                        u64::from(matches!(error, Error::Refused(Refusal::Snapshot(_))));
                    Ok(())
                }
            },
            Call::Leading(pending) => {
                let Ok(term) = poll(pending)? else { return Some(Ok(())) };
                let (reply, pending) = begin();
                self.begin(at, Input::Wait(Wait::Deposed(term, reply)), Call::Deposed(term, pending));
                let process = self.machines[at].process.as_ref()?;
                let count = process.applier.as_ref()?.state.writes.len();
                self.history.leading(term, process.identity.id, count)
            }
            Call::Deposed(_, pending) => poll(pending).map(|_| Ok(()))?,
            Call::NewClient(pending) => {
                let id = poll(pending)?.ok();
                self.cluster.repeater.id = self.cluster.repeater.id.or(id);
                id.map_or(Ok(()), |id| self.history.client(id.0))
            }
            Call::WriteOnce(id, number, pending) => {
                let checked = match poll(pending)? {
                    Ok(position) => self.acknowledged(*id, position),
                    Err(Error::AppliedBefore | Error::AnswerWithheld) => {
                        self.counts.repetitions += 1;
                        self.history.applied_before(*id)
                    }
                    Err(Error::Refused(Refusal::UnknownClient)) => Err("a client was forgotten".into()),
                    Err(Error::Refused(Refusal::OldNumber)) if *number == self.cluster.repeater.number => {
                        Err("the latest number of a client is refused".into())
                    }
                    Err(_) => return Some(Ok(())),
                };
                self.cluster.repeater.write.take_if(|write| write == id);
                checked
            }
        })
    }

    fn acknowledged(&mut self, id: u64, position: usize) -> Result<(), Broken> {
        self.counts.writes += 1;
        self.cluster.last_acknowledged = self.cluster.last_acknowledged.max(id);
        let index = self.history.answered(id, position)?;
        // A stale read is most likely now, at a member that believes that it leads.
        let leads =
            |(at, process): (usize, &Process)| (process.view().role == StateRole::Leader).then_some(at);
        for leader in self.processes().filter_map(leads).collect::<Vec<_>>() {
            if self.random(4) == 0 {
                self.soon(1, leader, Event::Own(ReadAtOnce));
            }
        }
        let copies = (0..MACHINES).filter(|at| self.machines[*at].highest_index >= index).count();
        check(copies > 1 || self.cluster.may_be_alone, || {
            format!("write {id} is acknowledged by a single disk")
        })
    }
}
