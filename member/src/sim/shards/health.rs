//! What a cluster must come to when it is left alone.

use std::mem;

use super::process::Member;
use super::run::URLS;
use super::{Machine, PATIENCE, World};
use crate::MoveObstacle;
use crate::disk::Dir as _;
use crate::shards::storage::files::is_of_shard;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::operator::POLL;
use crate::test_support::volume_bytes;
use crate::wire::ids::MemberId;

impl World<'_> {
    /// Until each member that runs has served a new write and a new read in each shard.
    pub(super) fn run_until_served(&mut self) -> Result<(), Broken> {
        self.run_until_others_serve(None)
    }

    pub(super) fn run_until_others_serve(&mut self, excused: Option<usize>) -> Result<(), Broken> {
        let first = self.next_number();
        let busy = mem::replace(&mut self.cluster.busy_shards, self.cluster.shard_count);
        let has_served =
            |machine: &Machine| machine.app.served.as_flattened().iter().all(|number| *number > first);
        self.run_until(|world| {
            world
                .machines
                .iter()
                .enumerate()
                .all(|(at, it)| it.is_off || Some(at) == excused || has_served(it))
        })?;
        self.cluster.busy_shards = busy;
        Ok(())
    }

    /// Until all machines that are switched on are members, serve, and report no trouble.
    pub(super) fn run_until_healthy(&mut self) -> Result<(), Broken> {
        self.run_until_served()?;
        check(self.cluster.early_answers.is_empty(), || {
            format!("answered writes are lost: {:?}", self.cluster.early_answers)
        })?;
        self.run_until(|world| world.is_healthy() && world.problems().is_empty())?;
        self.poll_until(|world| world.members().all(|(at, _)| world.has_no_garbage(at)))
    }

    /// The operator follows the health whenever it rightly asks for room.
    pub(super) fn enlarge_outgrown_volumes(&mut self) {
        if self.has_outgrown_volumes() {
            self.print(format_args!("the operator enlarges the volumes"));
            self.enlarge_volumes();
        }
    }

    /// True if the health asks for room because a state has grown, and not because a case has crowded a volume. A new replica
    /// needs several times the size of its state.
    fn has_outgrown_volumes(&self) -> bool {
        let lacks_room = |member: &Member| {
            let is_large = |shard| member.registry.replica(shard).state_bytes() > volume_bytes() / 8;
            member.cluster_view.health.obstacle == Some(MoveObstacle::NoRoom)
                && (0..self.cluster.shard_count).any(is_large)
        };
        self.members().any(|(_, member)| lacks_room(member))
            && self.machines.iter().all(|machine| machine.dir.capacity.get().is_none())
    }

    /// Like `run_until`, for a condition that is too costly to check after each event.
    pub(super) fn poll_until(&mut self, is_over: impl Fn(&Self) -> bool) -> Result<(), Broken> {
        let deadline = self.now + PATIENCE;
        while !is_over(self) {
            check(self.now < deadline, || {
                format!("it does not happen: {:?} {}", self.problems(), self.describe())
            })?;
            self.run_for(POLL)?;
        }
        Ok(())
    }

    pub(super) fn is_healthy(&self) -> bool {
        let count = self.cluster.root.membership().members.len();
        let table = self.cluster.root.table();
        let is_healthy = |machine: &Machine| {
            machine.app.member().is_some_and(|member| {
                let health = &member.cluster_view.health;
                let lists = [&health.leaderless, &health.under_replicated, &health.failed, &health.moving];
                let own = table
                    .shards
                    .iter()
                    .filter(|row| row.listed().any(|it| it.home == MemberId(member.id)))
                    .count();
                let directories =
                    || machine.dir.names().expect("names").iter().filter(|it| is_of_shard(it)).count();
                lists.iter().all(|it| it.is_empty())
                    && member.start_wait.is_none()
                    && member.awaited == 0
                    && member.cluster_view.unready.is_none()
                    && health.moves_left == 0
                    && member.cluster_view.can_lose_voter == (count >= 3)
                    && (health.local.len(), directories()) == (own, own)
            })
        };
        table.leaving.is_empty() && self.machines.iter().all(|machine| machine.is_off || is_healthy(machine))
    }

    /// How many shards each machine leads.
    pub(super) fn led(&self) -> [u16; URLS.len()] {
        let led = |machine: &Machine| Some(machine.app.member()?.cluster_view.health.led);
        std::array::from_fn(|at| self.machines.get(at).and_then(led).unwrap_or(0))
    }

    pub(super) fn run_until_leaders_are_even(&mut self) -> Result<(), Broken> {
        let busy = mem::take(&mut self.cluster.busy_shards);
        self.run_until(|world| {
            let members = world.cluster.root.membership().members.len() as u16;
            let led = world.members().map(|(at, _)| world.led()[at]);
            // A member can lead only the shards that it has.
            let slack = u16::from(world.is_spread());
            let share = (world.cluster.shard_count / members).saturating_sub(slack)
                ..=world.cluster.shard_count.div_ceil(members) + slack;
            led.clone().sum::<u16>() == world.cluster.shard_count
                && led.clone().all(|led| share.contains(&led))
        })?;
        self.cluster.busy_shards = busy;
        Ok(())
    }

    /// The machines with the replicas that the table wants for a shard.
    pub(super) fn homes_of(&self, shard: u16) -> Vec<usize> {
        let replicas = self.cluster.root.table().row(shard).into_iter().flat_map(|row| &row.replicas);
        replicas
            .filter_map(|replica| self.machines.iter().position(|it| it.id == Some(replica.home.0)))
            .collect()
    }
}
