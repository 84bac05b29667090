//! An operator who knows only what the health and the refusals say, and tries their cures in any order.
//!
//! It never restores a backup. It knows which replica is right only when a cure asks for that.

use super::losses::Permit;
use super::{PATIENCE, World};
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::{Cure, Error, Pending, Problem, Refusal};

/// Advice that leads in a circle uses these up. They count again from the time when the operator gives up the right replica: until
/// then it ignores the advice to choose another one.
const ROUNDS_MAX: usize = 150;

/// The operator follows this many refusals in a row, and then looks at the health again.
const REFUSALS_MAX: usize = 4;

impl World<'_> {
    /// Returns when the cluster is healthy, and each replica has the right state.
    pub(super) fn follow_cures(&mut self) -> Result<(), Broken> {
        // The writes that a survivor lacks are lost, which the histories notice.
        self.cluster.losses.permit = Permit::Lossless;
        // The states only grow, and the cures may take long.
        for machine in &mut self.machines {
            machine.crowd(u64::from(u32::MAX), FOR_EVER);
        }
        let mut rounds = 0;
        while rounds < ROUNDS_MAX {
            self.check_if_flaws_are_hidden()?;
            let cures = self.printed_cures();
            if cures.is_empty() && self.is_healthy() && self.stays_healthy()? {
                return if self.cluster.verdicts.has_erred { Ok(()) } else { self.check_states_are_right() };
            }
            let has_given_up = self.has_given_up_right_replica();
            self.follow(cures)?;
            rounds = if self.has_given_up_right_replica() == has_given_up { rounds + 1 } else { 0 };
            let pause = self.random(3 * SECOND);
            self.run_for(pause)?;
        }
        Err(format!("the cures do not help: {:?} {}", self.problems(), self.describe()))
    }

    fn check_if_flaws_are_hidden(&mut self) -> Result<(), Broken> {
        if self.cluster.verdicts.are_flaws_hidden { self.check_digests() } else { Ok(()) }
    }

    /// A difference is reported within two periods of hashes.
    fn stays_healthy(&mut self) -> Result<bool, Broken> {
        let deadline = self.now + PATIENCE;
        let has_flaw = |world: &mut Self| (0..world.machines.len()).any(|at| world.flaw_at(at) > Some(0));
        let has_right_state =
            |world: &mut Self| (0..world.machines.len()).any(|at| world.flaw_at(at) == Some(0));
        while has_flaw(self) && has_right_state(self) && self.problems().is_empty() && self.now < deadline {
            self.check_if_flaws_are_hidden()?;
            self.run_for(SECOND)?;
        }
        Ok(self.is_healthy() && self.problems().is_empty())
    }

    fn check_states_are_right(&mut self) -> Result<(), Broken> {
        for at in 0..self.machines.len() {
            check(self.flaw_at(at).unwrap_or(0) == 0, || {
                format!("the wrong state serves at {at}: {}", self.describe())
            })?;
        }
        self.cluster.flawed_answers.clear();
        self.call_interval = 100 * MS;
        self.run_until_healthy()?;
        check(self.cluster.flawed_answers.is_empty(), || "a wrong state answers".into())
    }

    /// The flaw of the replica of shard 0 at this machine, if that runs and votes.
    pub(super) fn flaw_at(&mut self, at: usize) -> Option<u8> {
        let votes = self.machines[at].app.member()?.registry.replica(0).votes();
        self.state(at, 0).list().filter(|_| votes).map(|list| list.flaw())
    }

    /// What `raftring-ctl status` advises: the cures of the problems, of leaderless shards, and of members that are down.
    fn printed_cures(&self) -> Vec<Cure> {
        let mut cures = Vec::from_iter(self.problems().iter().flat_map(Problem::cure));
        let is_leaderless =
            |shard: &u16| self.members().any(|(_, it)| it.cluster_view.health.leaderless.contains(shard));
        let leaderless = (0..self.cluster.shard_count).filter(is_leaderless);
        cures.extend(leaderless.map(|shard| Cure::RecoverShard { shard: Some(shard) }));
        if !self.stopped_members().is_empty() {
            cures.push(Cure::StartMembers);
        }
        // A member that ends at each start prints the error of its state machine.
        let ends_again = |at: usize| !self.is_running(at) && self.machines[at].app.fails.is_some();
        if (0..self.machines.len()).any(ends_again) {
            cures.push(Cure::FixProgram);
        }
        cures
    }

    pub(super) fn stopped_members(&self) -> Vec<usize> {
        let is_member = |at: &usize| self.cluster.root.membership().id_at(&self.url(*at)).is_some();
        (0..self.machines.len()).filter(|at| self.machines[*at].is_off && is_member(at)).collect()
    }

    /// Tries one of the cures, and then one of those that its refusal names.
    fn follow(&mut self, mut cures: Vec<Cure>) -> Result<(), Broken> {
        for _ in 0..REFUSALS_MAX {
            if cures.is_empty() {
                break;
            }
            let cure = cures.swap_remove(self.random(cures.len() as u64) as usize);
            self.print(format_args!("the operator tries: {cure}"));
            let Some(error @ Error::Refused(_)) = self.try_cure(cure)? else { break };
            self.print(format_args!("that fails: {error}"));
            cures = error.cure();
        }
        Ok(())
    }

    /// Returns the error of the call, if the cure is one.
    fn try_cure(&mut self, cure: Cure) -> Result<Option<Error>, Broken> {
        let caller = self.random_machine();
        match cure {
            Cure::RebuildReplica { shard, url } => {
                self.counts.rebuilds += 1;
                let call = self.call_at(caller, |calls| calls.rebuild(shard, url, None));
                let error = self.error_of(call)?;
                self.note_rebuild();
                return Ok(error);
            }
            Cure::RecoverShard { shard } => {
                let call = self.begin_recovery(caller, shard.unwrap_or(0), None);
                let error = self.error_of(call)?;
                if !matches!(error, Some(Error::Refused(_))) {
                    self.note_recovery();
                }
                return Ok(error);
            }
            Cure::RecoverWithout { shard, urls } => {
                let call = self.call_at(caller, |calls| calls.recover(shard, urls, None));
                return self.error_of(call);
            }
            Cure::DeclareLost { urls } => return self.declare_lost_if_dead(caller, urls),
            Cure::ChooseSource { .. } | Cure::ChooseReplica => {
                let mut right =
                    Vec::from_iter((0..self.machines.len()).filter(|at| self.flaw_at(*at) == Some(0)));
                if self.cluster.verdicts.has_erred {
                    right = self.homes_of(0);
                }
                if !right.is_empty() {
                    let chosen = self.draw(&right);
                    let url = self.url(chosen);
                    let call = self.call_at(caller, |calls| calls.choose(0, url));
                    let error = self.error_of(call)?;
                    if matches!(error, Some(Error::Refused(Refusal::ReplicaIsBehind(_)))) {
                        self.note_right_replica_is_behind();
                    }
                    return Ok(error);
                }
            }
            Cure::FixProgram | Cure::FixRestore | Cure::RestartFailedShards => {
                self.restart_with_fixed_program()
            }
            Cure::StartMembers => {
                for at in self.stopped_members() {
                    self.machines[at].cut_off(0);
                    self.switch_on(at);
                }
            }
            Cure::SetClock => self.machines.iter_mut().for_each(|machine| machine.clock_jump = 0),
            Cure::RestartMember { url } => {
                self.end(self.machine_at(&url).ok_or("no such machine")?, End::Kill)
            }
            // The other faults end by themselves.
            _ => {}
        }
        Ok(None)
    }

    /// The operator makes sure that these machines are off, and later gives them empty disks.
    fn declare_lost_if_dead(&mut self, caller: usize, urls: Vec<String>) -> Result<Option<Error>, Broken> {
        if !urls.iter().all(|url| self.machine_at(url).is_some_and(|at| self.machines[at].is_off)) {
            return Ok(None);
        }
        let call = self.call_at(caller, |calls| calls.declare_lost(urls, None));
        self.error_of(call)
    }

    pub(super) fn error_of<T>(&mut self, call: Option<Pending<T>>) -> Result<Option<Error>, Broken> {
        call.map_or(Ok(None), |call| Ok(self.await_answer(call)?.err()))
    }

    /// Restarts the members with a buggy program or a failed replica, and puts back what was moved away. A corrupt page stays.
    fn restart_with_fixed_program(&mut self) {
        for at in 0..self.machines.len() {
            let app = &mut self.machines[at].app;
            let has_failed = app.member().is_some_and(|it| !it.cluster_view.health.failed.is_empty());
            let had_bug = app.differs.take().is_some() | app.fails.take().is_some();
            if had_bug || has_failed {
                self.put_replicas_back(at);
            }
        }
    }
}
