//! A new version of the application: its rollout, the way back, and the switch.

use super::World;
use super::cases::SHARDS;
use super::moves::assert_needs;
use super::run::Shape;
use crate::Pending;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::shards::calls::relay::ShardCall;
use crate::shards::worker::traffic::ShardEvent;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::operator::begin;
use crate::sim::world::SECOND;
use crate::wire::relay::RelayedCall;

impl World<'_> {
    pub(super) fn hold_version(&mut self, at: usize, is_held: bool) -> Pending<()> {
        let (reply, pending) = begin();
        self.input(at, Input::HoldAppVersion(is_held, reply));
        pending
    }

    fn set_hold(&mut self, is_held: bool) -> Result<(), Broken> {
        let call = self.hold_version(0, is_held);
        self.answer_of(call)?.map_err(|error| error.to_string())
    }

    fn restart_with(&mut self, at: usize, version: u16) -> Result<(), Broken> {
        self.machines[at].config.app_version = version;
        if self.machines[at].is_off {
            return Ok(());
        }
        self.end(at, End::Kill);
        self.run_until_healthy()
    }

    /// Holds the version, and gives all machines a program with this version.
    pub(super) fn roll_out_held(&mut self, version: u16) -> Result<(), Broken> {
        self.set_hold(true)?;
        for at in 0..self.machines.len() {
            self.machines[at].config.app_version = version;
            if !self.machines[at].is_off {
                self.end(at, End::Kill);
            }
        }
        self.run_until_healthy()
    }

    fn version(&self) -> u32 {
        self.processes().map(|(_, process)| process.view().membership.app_version).max().unwrap_or(0)
    }

    /// Returns when each shard has applied a write with version 1.
    fn switch(&mut self) -> Result<(), Broken> {
        self.roll_out_held(1)?;
        self.set_hold(false)?;
        self.poll_until(|world| {
            world.cluster.histories.iter().all(|history| history.versions.contains_key(&1))
        })
    }
}

#[test]
#[ignore = "long"]
fn the_cluster_switches_when_the_last_member_has_the_new_program() {
    assert_needs(&[Rule::AllSupportAppVersion, Rule::CallerStampsAppVersion], Shape::EVERYWHERE, |world| {
        let last = (world.leader().ok_or("no leader")? + 1) % 3;
        for at in [(last + 1) % 3, (last + 2) % 3] {
            world.restart_with(at, 2)?;
            let call = world.transfer(at, at);
            drop(world.answer_of(call)?);
            world.run_for(2 * SECOND)?;
        }
        check(world.version() == 0, || "it switches without the last member".into())?;
        world.restart_with(last, 1)?;
        world.poll_until(|world| world.version() == 1)?;
        world.run_until_served()?;
        check(world.cluster.histories.iter().all(|it| it.versions.keys().eq(&[0, 1])), || {
            "a shard stays".into()
        })
    });
}

#[test]
#[ignore = "long"]
fn a_held_version_can_be_rolled_back() {
    assert_needs(&[Rule::HeldAppVersionStays], Shape::SPREAD, |world| {
        world.roll_out_held(1)?;
        world.run_for(3 * SECOND)?;
        world.restart_with(0, 0)?;
        world.set_hold(false)?;
        world.run_for(3 * SECOND)?;
        check(world.version() == 0, || "it switches".into())
    });
}

#[test]
#[ignore = "long"]
fn an_older_program_neither_restarts_nor_joins_after_the_switch() {
    for (at, end) in [(0, End::PowerCut), (0, End::LostDisk)] {
        assert_needs(&[Rule::OlderProgramIsRefused], Shape::EVERYWHERE, |world| {
            world.switch()?;
            world.machines[at].config.app_version = 0;
            world.end(at, end);
            let ended = world.run_for(10 * SECOND);
            check(ended.as_ref().is_err_and(|failure| failure.contains("has switched to version 1")), || {
                format!("{ended:?}")
            })
        });
    }
}

#[test]
#[ignore = "long"]
fn the_write_of_a_member_that_has_missed_the_switch_has_one_version_at_all_replicas() {
    assert_needs(&[Rule::AppVersionIsInSnapshot], Shape::EVERYWHERE, |world| {
        world.switch()?;
        world.pause_clients()?;
        let shard = SHARDS - 1;
        let backup = world.back_up(0, shard);
        drop(world.answer_of(backup)?);
        world.end(0, End::Kill);
        world.poll_until(World::is_healthy)?;

        let data = world.next_number().to_le_bytes().to_vec().into();
        let (reply, write) = begin();
        let call = ShardCall::new(RelayedCall { data, ..RelayedCall::default() }, false, None, reply);
        world.router(0).push(shard, ShardEvent::Call(call));
        world.wake_receivers(0);
        world.answer_of(write)?.map(drop).map_err(|error| error.to_string())
    });
}
