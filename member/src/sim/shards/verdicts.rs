//! Random runs in which a replica of shard 0 differs, mostly in its digest alone. An operator checks, chooses and rebuilds at any
//! stage of a transfer, a move or a recovery, and in some seeds does so blindly.
//!
//! - Whatever the operator does, a right state that existed at the first of those calls is still on some disk.
//! - Unless the operator has preferred a wrong state, the right one serves after the [cures](super::cures).

use super::World;
use super::losses::{Death, Permit};
use super::rows::MOVED;
use super::run::Shape;
use super::state::ShardList;
use crate::Refusal;
use crate::apply::checks::Verdict;
use crate::apply::tally::{Ruling, Sample, doubted_sources, tally};
use crate::disk::Dir as _;
use crate::limits::Limits;
use crate::rules::Rule;
use crate::shards::control::edits::Edit;
use crate::shards::control::verdicts::Judgment;
use crate::shards::storage::kept_state;
use crate::shards::storage::set_aside::replica_in;
use crate::sim::Broken;
use crate::sim::counts::{Counts, Exception};
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::sweeps::{
    assert_each_seed_passes, assert_rules_are_noticed, first_seeds, without, without_panic,
};
use crate::sim::world::{MS, SECOND};
use crate::wire::ids::{MemberId, ReplicaId};

/// The longest wait for the first snapshot of an upheaval. A follower may need none.
const STAGE_WAIT_MAX: u64 = 10 * SECOND;

/// The time in which a replica that keeps up applies a check.
const CHECK_TIME: u64 = 200 * MS;

/// The operator waits for a replica to catch up until its choice has been refused so often.
const REFUSED_CHOICES_MAX: usize = 10;

/// What the shard is going through while the operator acts.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Upheaval {
    /// A follower returns, and needs a snapshot.
    Transfer,
    LostDisk,
    Move,
    Recovery,
}

/// What the runs of this file know beyond the others.
#[derive(Default)]
pub(super) struct Verdicts {
    /// Flaws show in no answer, so the operator runs checks.
    pub(super) are_flaws_hidden: bool,
    /// The operator has chosen a wrong replica, has rebuilt a right one, or has recovered the shard from a wrong one.
    pub(super) has_erred: bool,
    /// The choices that were refused because their replica was behind.
    refused_choices: usize,
    /// The machine with a right replica that the operator has stopped for a while.
    stopped: Option<usize>,
    /// Until this time, the others may still count on the last report of a member that has lost its disk.
    loss_is_unnoticed_until: u64,
}

fn healthy_cluster(seed: u64, shape: Shape, counts: &mut Counts) -> Result<World<'_>, Broken> {
    Limits::SMALLEST.set();
    let mut world = World::calm(seed, shape, 1, 1_024, counts);
    world.call_interval = 400 * MS;
    world.poll_until(World::is_healthy)?;
    Ok(world)
}

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    without_panic(|| {
        let upheavals = [Upheaval::Transfer, Upheaval::LostDisk, Upheaval::Move, Upheaval::Recovery];
        let upheaval = upheavals[seed as usize / 2 % upheavals.len()];
        let is_spread = matches!(upheaval, Upheaval::Move | Upheaval::Recovery) || seed / 8 % 2 == 1;
        let shape = if is_spread { Shape::SPREAD } else { Shape::EVERYWHERE };
        let mut world = healthy_cluster(seed, shape, counts)?;
        world.plant_flaw()?;
        world.begin_upheaval(upheaval)?;

        let is_blind = world.random(3) == 0;
        let homes = world.homes_of(0);
        let missed = (world.random(3) == 0).then(|| world.draw(&homes));
        world.check_digests_without(missed)?;
        let is_judged = world.cluster.root.table().row(0).is_some_and(|row| row.judged_at > 0);
        if upheaval == Upheaval::Transfer && !is_judged && !world.has_right_state_on_disk()? {
            world.counts.except(Exception::ReplacedBeforeVerdict);
            return Ok(());
        }
        if is_judged && world.random(3) == 0 {
            world.let_right_replica_lag(is_blind)?;
        }
        for _ in 0..world.random(4) {
            let pause_max = world.draw(&[10 * MS, 300 * MS, 3 * SECOND]);
            let pause = world.random(pause_max);
            world.run_for(pause)?;
            world.intervene(is_blind)?;
        }
        world.follow_cures()?;
        world.move_each_replica()?;
        world.move_kept_replicas_away()?;
        check(world.has_right_state_on_disk()?, || format!("no right state is left: {}", world.describe()))
    })
}

impl World<'_> {
    fn plant_flaw(&mut self) -> Result<(), Broken> {
        self.cluster.verdicts.are_flaws_hidden = self.random(4) > 0;
        // The first home is the preferred leader, and so the usual source.
        let rank = self.draw(&[0, 0, 1, 2]);
        self.plant_flaw_at(self.homes_of(0)[rank])
    }

    fn plant_flaw_at(&mut self, wrong: usize) -> Result<(), Broken> {
        self.print(format_args!("a flaw at {wrong}"));
        self.machines[wrong].app.differs = Some(0);
        while self.flaw_at(wrong) == Some(0) {
            self.run_for(100 * MS)?;
        }
        self.machines[wrong].app.differs = None;
        Ok(())
    }

    /// Returns at a random stage of the upheaval.
    fn begin_upheaval(&mut self, upheaval: Upheaval) -> Result<(), Broken> {
        let homes = self.homes_of(0);
        let at = self.draw(&homes);
        self.print(format_args!("{upheaval:?} at {at}"));
        let transfers = self.counts.shard_transfers;
        match upheaval {
            Upheaval::Transfer => {
                self.hold_moves(at)?;
                self.switch_off(at);
                self.run_for(10 * SECOND)?;
                self.switch_on(at);
            }
            Upheaval::LostDisk => {
                let election_timeout = self.machines[at].config.election_timeout.as_micros() as u64;
                self.cluster.verdicts.loss_is_unnoticed_until = self.now + election_timeout;
                self.end(at, End::LostDisk);
            }
            Upheaval::Move => self.move_to_spare_member(at)?,
            Upheaval::Recovery => self.begin_recovery_from(at)?,
        }
        let deadline = self.now + STAGE_WAIT_MAX;
        if self.random(4) > 0 {
            self.run_until(|world| world.counts.shard_transfers > transfers || world.now > deadline)?;
        }
        let delay_max = self.draw(&[1, 10 * MS, 300 * MS, 8 * SECOND]);
        let delay = self.random(delay_max);
        self.run_for(delay)?;
        if upheaval == Upheaval::Transfer {
            self.suspend_moves(homes[usize::from(homes[0] == at)], 0);
        }
        Ok(())
    }

    /// Begins to move the replica at this machine to a member that has none.
    fn move_to_spare_member(&mut self, at: usize) -> Result<(), Broken> {
        let homes = self.homes_of(0);
        let spare = Vec::from_iter(self.members().map(|(at, _)| at).filter(|at| !homes.contains(at)));
        let to = self.draw(&spare);
        self.move_replica(0, homes.iter().position(|home| *home == at).ok_or("no replica")?, to)
    }

    /// The clients pause, so that the survivor has all writes.
    fn begin_recovery_from(&mut self, survivor: usize) -> Result<(), Broken> {
        self.pause_clients()?;
        if self.random(2) == 0 {
            self.check_digests()?;
        }
        let dead = Vec::from_iter(self.homes_of(0).into_iter().filter(|at| *at != survivor));
        self.cluster.verdicts.has_erred |= self.flaw_at(survivor) != Some(0);
        self.cluster.losses.permit = Permit::Lossless;
        self.kill_for_good(&dead, Death::Stopped);
        self.recover_until_done(survivor, 0)
    }

    /// A right replica misses a call of the operator and a checkpoint.
    fn let_right_replica_lag(&mut self, is_blind: bool) -> Result<(), Broken> {
        let Some(at) = self.homes_of(0).into_iter().find(|at| self.flaw_at(*at) == Some(0)) else {
            return Ok(());
        };
        self.switch_off(at);
        self.cluster.verdicts.stopped = Some(at);
        self.intervene(is_blind)?;
        self.run_for(10 * SECOND)?;
        self.switch_on(at);
        Ok(())
    }

    /// A stopped member counts as lost until the others hear it again. The operator errs if its recovery has given up the last right
    /// replica there. The right state must then be kept.
    pub(super) fn note_recovery(&mut self) {
        let homes = self.homes_of(0);
        let is_given_up = self.cluster.verdicts.stopped.is_some_and(|at| !homes.contains(&at));
        let are_all_wrong = homes.iter().all(|at| self.flaw_at(*at) > Some(0));
        if is_given_up && are_all_wrong {
            self.expect_kept_state();
        }
    }

    /// In the end the operator chooses another replica, as the refusal advises. The right state must then be kept.
    pub(super) fn note_right_replica_is_behind(&mut self) {
        self.cluster.verdicts.refused_choices += 1;
        if self.has_given_up_right_replica() {
            self.expect_kept_state();
        }
    }

    pub(super) const fn has_given_up_right_replica(&self) -> bool {
        self.cluster.verdicts.refused_choices >= REFUSED_CHOICES_MAX
    }

    /// A rebuild may count on a source that has only just been lost, as it may on one that is lost right after the call. If it has
    /// given up the last right replica for that source, the right state must be kept.
    pub(super) fn note_rebuild(&mut self) {
        let is_loss_unnoticed = self.now < self.cluster.verdicts.loss_is_unnoticed_until;
        if is_loss_unnoticed && self.homes_of(0).into_iter().all(|at| self.flaw_at(at) != Some(0)) {
            self.expect_kept_state();
        }
    }

    fn expect_kept_state(&mut self) {
        if !self.cluster.verdicts.has_erred {
            self.cluster.verdicts.has_erred = true;
            self.counts.except(Exception::RightStateNeedsRestore);
        }
    }

    /// Makes one call about shard 0. An operator who is not blind knows which replicas are right.
    fn intervene(&mut self, is_blind: bool) -> Result<(), Broken> {
        let homes = self.homes_of(0);
        let home = self.draw(&homes);
        let is_right = self.flaw_at(home) == Some(0);
        let url = self.url(home);
        let caller = self.random_machine();
        let call = match self.random(3) {
            0 if is_right || is_blind => {
                self.print(format_args!("the operator chooses {home}"));
                self.cluster.verdicts.has_erred |= !is_right;
                self.call_at(caller, |calls| calls.choose(0, url))
            }
            1 if self.flaw_at(home) > Some(0) || is_blind => {
                self.print(format_args!("the operator rebuilds {home}"));
                self.cluster.verdicts.has_erred |= self.flaw_at(home).is_none_or(|flaw| flaw == 0);
                self.call_at(caller, |calls| calls.rebuild(0, url, None))
            }
            _ => return self.check_digests(),
        };
        self.error_of(call).map(drop)
    }

    /// Does what `raftring-ctl check 0` does. The digest of a replica is its flaw.
    pub(super) fn check_digests(&mut self) -> Result<(), Broken> {
        self.check_digests_without(None)
    }

    /// The machine `missed` does not respond to the command.
    fn check_digests_without(&mut self, missed: Option<usize>) -> Result<(), Broken> {
        let progress_at = |world: &Self, at: usize| {
            let info = world.machines[at].app.member()?.registry.replica(0);
            info.running().filter(|_| info.votes()).map(|(id, view)| (id, view.progress.clone()))
        };
        let replicas =
            Vec::from_iter((0..self.machines.len()).filter_map(|at| Some((at, progress_at(self, at)?))));
        let Some(index) = replicas.iter().map(|(_, (_, progress))| progress.write_index()).max() else {
            return Ok(());
        };
        // A replica that lacks the entries before the check gets a snapshot, and so misses the check.
        let sources =
            Vec::from_iter(replicas.iter().map(|(_, (_, progress))| progress.checks.marks().source));
        self.run_for(CHECK_TIME)?;

        let mut compared = Vec::new();
        let mut samples = Vec::new();
        for ((at, (id, progress)), source) in replicas.into_iter().zip(sources) {
            let has_applied = progress.write_index() >= index && progress.checks.marks().source == source;
            let Some(flaw) = self.flaw_at(at).filter(|_| has_applied && Some(at) != missed) else { continue };
            let is_marked = progress.checks.difference().is_some();
            samples.push(Sample { id: Some(id.0), digest: flaw.to_string(), is_marked, source });
            compared.push(progress);
        }
        let is_complete = samples.len() >= self.homes_of(0).len() && self.stopped_members().is_empty();
        let rulings = tally(&samples, is_complete);
        self.print(format_args!("a check finds {samples:?}: {rulings:?}"));
        for ((progress, sample), ruling) in compared.iter().zip(&samples).zip(&rulings) {
            if let Some(source) = sample.source.filter(|_| ruling.is_vouched) {
                progress.checks.vouch(ReplicaId(source));
            }
        }
        let different = doubted_sources(&samples, &rulings).into_iter().map(ReplicaId).collect();
        let verdict = Verdict { index, different, equal: Vec::new() };
        self.store_verdict(verdict, &Vec::from_iter(samples.into_iter().zip(rulings)))
    }

    /// Adds the compared replicas to the verdict.
    fn store_verdict(&mut self, mut verdict: Verdict, replicas: &[(Sample, Ruling)]) -> Result<(), Broken> {
        let changes = |(sample, ruling): &(Sample, Ruling)| {
            ruling.is_cleared || ruling.is_outvoted && !sample.is_marked
        };
        if !replicas.iter().any(changes) {
            return Ok(());
        }
        for (sample, ruling) in replicas.iter().filter(|it| !it.0.is_marked || changes(it)) {
            let list = if ruling.is_outvoted { &mut verdict.different } else { &mut verdict.equal };
            list.extend(sample.id.map(ReplicaId));
        }
        let caller = self.random_machine();
        let call = self.edit(caller, move |reply| Edit::Judge(Judgment::new(0, verdict), reply));
        self.error_of(call).map(drop)
    }

    /// A later rebalance must delete no right state either.
    fn move_each_replica(&mut self) -> Result<(), Broken> {
        if self.cluster.shape.is_spread() && self.cluster.verdicts.has_erred {
            for at in self.homes_of(0) {
                if self.homes_of(0).contains(&at) && self.move_to_spare_member(at).is_ok() {
                    self.run_for(SECOND)?;
                    self.poll_until(Self::is_healthy)?;
                }
            }
        }
        Ok(())
    }

    fn has_right_state_on_disk(&mut self) -> Result<bool, Broken> {
        if (0..self.machines.len()).any(|at| self.flaw_at(at) == Some(0)) {
            return Ok(true);
        }
        for machine in &self.machines {
            for name in machine.dir.names().map_err(|error| error.to_string())? {
                let Some((0, id)) = replica_in(name.trim_start_matches(MOVED)) else { continue };
                let files = machine.app.state_files.get(&(0, id.0)).map(|state| state.after_crash());
                let open = || Ok(ShardList(files.unwrap_or_default(), 0));
                let state = kept_state::read(&machine.dir.child(&name), open);
                if state.is_ok_and(|ShardList(list, _)| !list.writes.is_empty() && list.flaw() == 0) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

#[test]
fn the_right_state_outlasts_any_verdict_and_choice() {
    assert_each_seed_passes(run);
}

/// Runs a case that random seeds do not reach. In it the leader of the shard has a flaw that shows in no answer. Without the rule,
/// the case must fail with the `harm`.
#[track_caller]
fn assert_needs(rule: Rule, harm: &str, shape: Shape, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    let run = |seed| {
        without_panic(|| {
            let mut counts = Counts::default();
            let mut world = healthy_cluster(seed, shape, &mut counts)?;
            world.run_until_leaders_are_even()?;
            world.cluster.verdicts.are_flaws_hidden = true;
            world.plant_flaw_at(world.homes_of(0)[0])?;
            case(&mut world)
        })
    };
    for seed in first_seeds(4) {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
        let result = without(rule, || run(seed));
        assert!(result.as_ref().is_err_and(|broken| broken.contains(harm)), "seed {seed}: {result:?}");
    }
}

/// The table has dropped the source of both copies, so neither can inherit a difference from it.
#[test]
fn a_copy_that_misses_a_check_does_not_replace_the_last_right_replica() {
    assert_needs(Rule::CopyIsSuspected, "the right replica is rebuilt", Shape::SPREAD, |world| {
        let [wrong, other, right] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        // Equal answers would make the copies count as originals. Their hashes leave the reports 30 s after the last write.
        world.pause_clients()?;
        world.run_for(30 * SECOND)?;
        for at in [other, wrong] {
            world.move_to_spare_member(at)?;
            world.run_for(SECOND)?;
            world.poll_until(World::is_healthy)?;
        }
        let copies = Vec::from_iter(world.homes_of(0).into_iter().filter(|at| world.flaw_at(*at) > Some(0)));
        let [_, missed] = copies[..] else { return Err(format!("the flaw is at {copies:?}")) };
        world.check_digests_without(Some(missed))?;

        let url = world.url(right);
        let answer = world
            .call_until_answered(|world| world.call_at(right, |calls| calls.rebuild(0, url.clone(), None)))?;
        check(answer.is_err(), || "the right replica is rebuilt from a wrong one".into())?;
        check(answer == Err(Refusal::LeaderDiffers.into()), || format!("{answer:?}"))?;
        world.follow_cures()
    });
}

#[test]
fn a_replica_whose_right_state_a_snapshot_replaces_during_the_call_is_not_chosen() {
    assert_needs(Rule::ReplacedStateIsNotChosen, "a wrong state is chosen", Shape::EVERYWHERE, |world| {
        let [_, right, behind] = world.homes_of(0)[..] else { return Err("not three replicas".into()) };
        world.switch_off(behind);
        world.run_for(20 * SECOND)?;
        world.pause_clients()?;
        world.network.shard_snapshot_time = SECOND;
        world.switch_on(behind);
        let id = MemberId(world.machines[behind].id.ok_or("no member")?);
        world.run_until(|world| world.members().all(|(_, it)| it.cluster_view.reports.hears(id)))?;
        check(world.flaw_at(behind) == Some(0), || "the snapshot is ahead of the call".into())?;

        let url = world.url(behind);
        let answer =
            world.call_until_answered(|world| world.call_at(right, |calls| calls.choose(0, url.clone())))?;
        check(world.flaw_at(behind) > Some(0), || "the call is ahead of the snapshot".into())?;
        check(answer.is_err(), || "a wrong state is chosen".into())?;
        check(answer == Err(Refusal::ReplicaIsBehind(url).into()), || format!("{answer:?}"))?;
        world.follow_cures()
    });
}

/// Each rule with a seed that notices it. The cases above and those of [`differences`](super::differences) notice further ones.
const RULES: [(Rule, u64); 3] =
    [(Rule::CopyIsNoEvidence, 18), (Rule::SourceSharesDoubt, 650), (Rule::DoubtedReplicaIsKept, 6)];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    assert_rules_are_noticed(run, &RULES);
}
