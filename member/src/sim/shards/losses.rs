//! An operator who recovers shards, rightly and wrongly, and the checks of what that may cost.

use std::collections::BTreeSet;
use std::mem;

use super::World;
use super::run::URLS;
use super::state::ShardList;
use crate::disk::Dir as _;
use crate::shards::control::evidence::OperatorProbe;
use crate::shards::storage::kept_state;
use crate::shards::storage::names::replica_of;
use crate::shards::storage::set_aside;
use crate::shards::table::Table;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::{History, check};
use crate::sim::network::Cut;
use crate::sim::world::{FOR_EVER, SECOND};
use crate::{Error, Pending, RecoveredShard, Refusal};

/// What a recovery may do, given what has really happened to the machines.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Permit {
    /// No shard has lost its majority, so any recovery is a bug.
    #[default]
    NoRecovery,
    /// The survivors have all writes, so the histories go on.
    Lossless,
    /// Each recovered shard begins a new history.
    Lossy,
}

#[derive(Default)]
pub(super) struct Losses {
    pub(super) permit: Permit,
    pub(super) recovers_at_each_start: bool,
    /// The calls that the operator has made without a reason.
    idle_calls: Vec<Pending<RecoveredShard>>,
    /// The histories that a recovery has ended, each with its shard.
    pub(super) former_histories: Vec<(u16, History)>,
    /// The writes in the replicas that removed members have set aside.
    salvaged: BTreeSet<u64>,
}

/// The machines that have died, one that still has a replica of shard 0, and the shards without a majority.
pub(super) struct Loss {
    pub(super) dead: Vec<usize>,
    pub(super) survivor: usize,
    shards: Vec<u16>,
}

/// How the machines with the majority of a shard fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Death {
    /// The process is gone, and its host refuses connections.
    Stopped,
    /// The host does not respond either.
    Unplugged,
    DiskLost,
}

impl World<'_> {
    pub(super) fn begin_recovery(
        &mut self,
        at: usize,
        shard: u16,
        probe: Option<OperatorProbe>,
    ) -> Option<Pending<RecoveredShard>> {
        self.call_at(at, |calls| calls.recover(shard, Vec::new(), probe))
    }

    pub(super) fn recover(&mut self, at: usize, shard: u16) -> Result<Result<RecoveredShard, Error>, Broken> {
        self.call_until_answered(|world| world.begin_recovery(at, shard, None))
    }

    pub(super) fn declare_lost(&mut self, at: usize, lost: &[usize]) -> Result<Result<(), Error>, Broken> {
        let members =
            Vec::from_iter(lost.iter().filter_map(|at| self.cluster.root.membership().id_at(URLS[*at])));
        let urls = Vec::from_iter(lost.iter().map(|at| self.url(*at)));
        let answer = self
            .call_until_answered(|world| world.call_at(at, |calls| calls.declare_lost(urls.clone(), None)))?;
        let remaining =
            members.iter().filter(|id| self.cluster.root.membership().members.contains_key(id)).count();
        match answer {
            Ok(()) => check(remaining == 0, || "a member that was declared lost is still there".into())?,
            Err(Error::Refused(_)) => {
                check(remaining == members.len(), || "a refused call has removed a member".into())?
            }
            Err(_) => {}
        }
        Ok(answer)
    }

    /// Asks this member to recover a random shard, whatever the state of the cluster is.
    pub(super) fn recover_without_reason(&mut self, at: usize) {
        let shard = self.random(self.cluster.shard_count.into()) as u16;
        self.begin_needless_recovery(at, shard);
    }

    /// The call must fail, which [`Self::await_idle_recoveries`] checks.
    pub(super) fn begin_needless_recovery(&mut self, at: usize, shard: u16) {
        if let Some(call) = self.begin_recovery(at, shard, None) {
            self.cluster.losses.idle_calls.push(call);
        }
    }

    /// Returns when all those calls have failed.
    pub(super) fn await_idle_recoveries(&mut self) -> Result<(), Broken> {
        for call in mem::take(&mut self.cluster.losses.idle_calls) {
            let answer = self.await_answer(call)?;
            check(answer.is_err(), || format!("a shard that needs no recovery is recovered: {answer:?}"))?;
            self.counts.refused_recoveries += 1;
        }
        Ok(())
    }

    /// Checks a table that no member has applied before.
    pub(super) fn check_recoveries(&mut self, next: &Table) -> Result<(), Broken> {
        for (row, shard) in next.shards.iter().zip(0..) {
            if row.recoveries.last().is_none_or(|record| record.version != next.version) {
                continue;
            }
            self.counts.recoveries += 1;
            match self.cluster.losses.permit {
                Permit::NoRecovery => {
                    return Err(format!("shard {shard} is alive, and is recovered: {}", self.describe()));
                }
                Permit::Lossless => {}
                Permit::Lossy => {
                    let history = mem::take(&mut self.cluster.histories[usize::from(shard)]);
                    self.cluster.losses.former_histories.push((shard, history));
                }
            }
        }
        Ok(())
    }

    /// Cuts random pairs of members, or splits them in two, for longer than any recovery waits. The operator tries one all the time.
    pub(super) fn partition_and_try_recoveries(&mut self) -> Result<(), Broken> {
        let count = self.machines.len();
        let sides = self.random(1 << count);
        let is_split = self.random(2) == 0;
        for one in 0..count {
            for other in 0..one {
                let is_cut =
                    if is_split { sides >> one & 1 != sides >> other & 1 } else { self.random(3) == 0 };
                if is_cut {
                    self.network.cut_pair(one, other, Cut::Drops, FOR_EVER);
                }
            }
        }
        for _ in 0..30 {
            let at = self.random(count as u64) as usize;
            self.recover_without_reason(at);
            self.run_for(SECOND / 3)?;
        }
        self.repair()
    }

    /// True if the root group outlives the loss of a majority of shard 0.
    pub(super) fn can_lose_majority(&self) -> bool {
        let replicas = self.homes_of(0).len();
        replicas >= 3 && self.cluster.root.membership().members.len() >= replicas + 2
    }

    pub(super) fn lose_and_recover(&mut self) -> Result<(), Broken> {
        let loss = self.lose_majority()?;
        self.recover_from(&loss)
    }

    /// Stops the clients, and returns when all replicas have all writes. The result lets the clients go on.
    pub(super) fn pause_clients(&mut self) -> Result<u16, Broken> {
        let busy = mem::take(&mut self.cluster.busy_shards);
        self.run_for(8 * SECOND)?;
        Ok(busy)
    }

    /// The members with a majority of the replicas of shard 0 die, while the survivors have all writes.
    pub(super) fn lose_majority(&mut self) -> Result<Loss, Broken> {
        let busy = self.pause_clients()?;
        let mut dead = self.homes_of(0);
        let survivor = dead.split_off(dead.len() / 2 + 1)[0];
        let shards = self.shards_without_majority(&dead);
        let healthy = self.recover(survivor, 0)?;
        check(healthy == Err(Refusal::NotLost.into()), || {
            format!("a healthy shard is recovered: {healthy:?}")
        })?;
        for at in &dead {
            self.switch_off(*at);
        }
        self.cluster.losses.permit = Permit::Lossless;
        self.cluster.busy_shards = busy;
        Ok(Loss { dead, survivor, shards })
    }

    pub(super) fn shards_without_majority(&self, dead: &[usize]) -> Vec<u16> {
        let is_lost = |shard: &u16| {
            let homes = self.homes_of(*shard);
            2 * homes.iter().filter(|at| dead.contains(at)).count() >= homes.len()
        };
        (0..self.cluster.shard_count).filter(is_lost).collect()
    }

    /// Recovers the shards, through a power cut. Then one dead member may return with its old replicas, and the others are removed.
    pub(super) fn recover_from(&mut self, Loss { dead, survivor, shards }: &Loss) -> Result<(), Broken> {
        for &shard in shards {
            self.recover_until_done(*survivor, shard)?;
        }
        let (returning, removed) = dead.split_at(self.random(2) as usize);
        for at in returning {
            self.switch_on(*at);
        }
        self.end(*survivor, End::PowerCut);
        self.run_until_served()?;
        for at in removed {
            self.remove_until_gone(*survivor, *at)?;
        }
        self.run_until_healthy()
    }

    /// Repeats the call until the table has a recovery of this shard. An answer must agree with that table.
    pub(super) fn recover_until_done(&mut self, at: usize, shard: u16) -> Result<(), Broken> {
        let count = |world: &Self| world.cluster.root.table().shards[usize::from(shard)].recoveries.len();
        let mut answers = Vec::new();
        while count(self) == 0 {
            check(answers.len() < 5, || {
                format!("shard {shard} is not recovered: {answers:?} {}", self.describe())
            })?;
            let answer = self.recover(at, shard)?;
            let is_true = match &answer {
                Ok(_) => count(self) > 0,
                Err(Error::Refused(_)) => count(self) == 0,
                Err(_) => true,
            };
            check(is_true, || format!("the answer {answer:?} for shard {shard} is not true"))?;
            if answer.is_err() {
                self.run_for(SECOND)?;
            }
            answers.push(answer);
        }
        Ok(())
    }

    /// A random survivor of shard 0 misses writes and perhaps a move, and then the majority of that shard dies in a random way.
    pub(super) fn lose_writes_at_random(&mut self) -> Result<(), Broken> {
        let homes = self.homes_of(0);
        let survivor = homes[self.random(homes.len() as u64) as usize];
        let misses_move = self.random(2) == 0;
        let death = [Death::Stopped, Death::Unplugged, Death::DiskLost][self.random(3) as usize];
        self.lose_writes(survivor, misses_move, death)
    }

    /// The shards are recovered, and then the dead return. Each acknowledged write must be in its shard or set aside, unless disks are lost.
    pub(super) fn lose_writes(
        &mut self,
        survivor: usize,
        misses_move: bool,
        death: Death,
    ) -> Result<(), Broken> {
        let dead = self.leave_behind(survivor, misses_move)?;
        let shards = self.shards_without_majority(&dead);
        self.kill_for_good(&dead, death);
        self.switch_on(survivor);
        self.run_for(SECOND)?;

        let running = Vec::from_iter(self.members().map(|(at, _)| at));
        let caller = running[self.random(running.len() as u64) as usize];
        if death == Death::Unplugged {
            let answer = self.recover(caller, 0)?;
            check(matches!(answer, Err(Error::Refused(Refusal::MaybeCutOff(_)))), || {
                format!("silence counts as a loss: {answer:?}")
            })?;
            self.declare_lost(caller, &dead)?.map_err(|error| error.to_string())?;
        }
        for shard in shards {
            self.recover_until_done(caller, shard)?;
        }
        self.bring_back(&dead)?;
        if death != Death::DiskLost {
            self.check_nothing_is_destroyed()?;
        }
        self.run_until_healthy()
    }

    /// Switches a replica of shard 0 off while the shards go on, and then stops the clients. Returns a majority of the other replicas.
    pub(super) fn leave_behind(&mut self, behind: usize, misses_move: bool) -> Result<Vec<usize>, Broken> {
        self.hold_moves(behind)?;
        self.run_until(|world| world.cluster.root.table().shards.iter().all(|row| !row.is_moving()))?;
        self.switch_off(behind);
        let homes = self.homes_of(0);
        if misses_move {
            let rank = homes.iter().position(|at| *at != behind).ok_or("no other replica")?;
            let to =
                self.members().map(|(at, _)| at).find(|at| !homes.contains(at)).ok_or("no other member")?;
            self.move_replica(0, rank, to)?;
            self.run_until(|world| !world.cluster.root.table().shards[0].is_moving())?;
        }
        self.run_until_served()?;
        self.pause_clients()?;
        let mut others = self.homes_of(0);
        others.retain(|at| *at != behind);
        others.truncate(homes.len() / 2 + 1);
        Ok(others)
    }

    pub(super) fn kill_for_good(&mut self, dead: &[usize], death: Death) {
        self.cluster.losses.permit = Permit::Lossy;
        self.cluster.repeater.abandon_write();
        for &at in dead {
            self.machines[at].is_off = true;
            match death {
                Death::Stopped => self.end(at, End::Kill),
                Death::DiskLost => self.end(at, End::LostDisk),
                Death::Unplugged => {
                    self.end(at, End::PowerCut);
                    self.machines[at].cut_off(FOR_EVER);
                }
            }
        }
    }

    /// Starts dead machines with the disks that they have, and returns when all replicas are in place again.
    pub(super) fn bring_back(&mut self, dead: &[usize]) -> Result<(), Broken> {
        for &at in dead {
            self.machines[at].cut_off(0);
            self.switch_on(at);
        }
        self.run_for(SECOND)?;
        self.release_moves()?;
        self.run_until(Self::is_healthy)
    }

    /// Each write that was acknowledged before a recovery is in its shard, or in a replica that is set aside.
    pub(super) fn check_nothing_is_destroyed(&mut self) -> Result<(), Broken> {
        let mut found = self.cluster.losses.salvaged.clone();
        for at in 0..self.machines.len() {
            found.extend(self.read_set_aside(at)?);
            let names = set_aside::list(&self.machines[at].dir).map_err(|error| error.to_string())?;
            let reported = self.machines[at].app.member().map(|member| &member.cluster_view.health.set_aside);
            check(reported.is_none_or(|it| *it == names), || {
                format!("machine {at} does not report {names:?}")
            })?;
        }
        found.extend(self.cluster.histories.iter().flat_map(|history| &history.writes).map(|[id, ..]| *id));
        for (shard, history) in &self.cluster.losses.former_histories {
            let destroyed =
                history.writes[..history.seen].iter().filter(|[id, ..]| !found.contains(id)).count();
            check(destroyed == 0, || {
                format!("{destroyed} acknowledged writes of shard {shard} are destroyed")
            })?;
        }
        Ok(())
    }

    /// The ids of the writes in the replicas that this machine has set aside.
    fn read_set_aside(&mut self, at: usize) -> Result<Vec<u64>, Broken> {
        let machine = &self.machines[at];
        let mut ids = Vec::new();
        for name in set_aside::list(&machine.dir).map_err(|error| error.to_string())? {
            let (shard, replica) =
                name.strip_prefix("set-aside-").and_then(replica_of).ok_or("a wrong name")?;
            let files = machine
                .app
                .state_files
                .get(&(shard, replica.0))
                .map(|state| state.after_crash())
                .unwrap_or_default();
            let state = kept_state::read(&machine.dir.child(&name), || Ok(ShardList(files, 0)));
            let ShardList(list, _) = state.map_err(|failure| format!("{name}: {failure}"))?;
            ids.extend(list.writes.iter().map(|[id, ..]| *id));
            self.counts.set_aside += 1;
        }
        Ok(ids)
    }

    /// Keeps the writes that a removed member has set aside, because its machine gets an empty disk.
    pub(super) fn salvage_removed(&mut self, at: usize) -> Result<(), Broken> {
        let ids = self.read_set_aside(at)?;
        self.cluster.losses.salvaged.extend(ids);
        Ok(())
    }
}
