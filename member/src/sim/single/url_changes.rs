//! The operator changes the URLs of members, and makes mistakes at it.

use std::cell::RefCell;

use raftring::Tls;

use super::scenarios::assert_needs;
use super::{FAULTS_END, MACHINES, Machine, Process, World};
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::{Kinds, List, check};
use crate::sim::operator::{begin, poll};
use crate::sim::world::SECOND;
use crate::wire::version::PROTOCOL_OF_PACKS;
use crate::{Error, Pending, Refusal};

/// A URL change that the operator has ordered.
pub(super) struct Move {
    /// The member, and its new URL.
    id: u64,
    url: String,
    call: Pending<()>,
}

/// The host tells the machines apart, because their URL changes affect only the scheme and the port.
pub(super) fn host(url: &str) -> &str {
    url.split(':').nth(1).expect("a host")
}

impl World<'_> {
    pub(super) fn order_move(&mut self, at: usize, about: usize, url: &str) -> Pending<()> {
        let (reply, pending) = begin();
        self.input(at, Input::ConfChange(ConfChangeRequest::Move(url.to_owned()), self.url(about), reply));
        pending
    }

    /// The URL of a machine with another port.
    pub(super) fn fresh_url(&mut self, at: usize) -> String {
        let port = 2 + self.next_number() % 60_000;
        format!("http:{}:{port}", host(&self.url(at)))
    }

    /// The last URL change must be complete. Otherwise a lost disk could leave a member at a URL that no machine has.
    pub(super) fn begin_move(&mut self, at: usize) {
        let has_arrived = |it: &&Process| it.view().membership.url_of(it.identity.id) == it.identity.url;
        if let Some(id) = self.machines[at].process.as_ref().filter(has_arrived).map(|it| it.identity.id) {
            let url = self.fresh_url(at);
            let operator = self.random(MACHINES as u64) as usize;
            let call = self.order_move(operator, at, &url);
            self.machines[at].app.moving = Some(Move { id, url, call });
        }
    }

    /// Restarts the member at its new URL if the call has succeeded, and sometimes without knowing that.
    pub(super) fn continue_move(&mut self, at: usize) {
        // The operator reads the warning of a member whose URL change was replaced before it was reached.
        let stranded = self.machines[at].process.as_ref().and_then(|Process { identity, io, .. }| {
            let member = io.0.borrow().view.membership.members.get(&identity.id)?.clone();
            (member.moves > identity.moves && !member.has_url(&identity.url)).then_some(member.url)
        });
        if let Some(url) =
            stranded.filter(|_| self.cluster.may_move_back && !self.is_broken(at) && self.random(20) == 0)
        {
            self.restart_at(at, &url);
        }
        let Some(answer) = self.machines[at].app.moving.as_mut().and_then(|it| poll(&mut it.call)) else {
            return;
        };
        let Move { id, url, .. } = self.machines[at].app.moving.take().expect("it has an answer");
        let has_data =
            |process: &Process| process.identity.id == id && process.view().membership.has_joined(id);
        let may_restart = self.machines[at].process.as_ref().is_some_and(has_data) && !self.is_broken(at);
        if may_restart && self.now < FAULTS_END && (answer.is_ok() || self.random(3) == 0) {
            self.counts.url_changes += u64::from(answer.is_ok());
            self.restart_at(at, &url);
        }
    }

    /// A delayed URL change can replace a later one after its member has restarted. If that member also loses its disk, the machine
    /// joins as a further member, because no member has its URL. Only the operator knows that the former one is gone.
    pub(super) fn remove_abandoned_member(&mut self) {
        let Some(leader) = self.leader() else { return };
        let members = self.process(leader).view().membership.members.clone();
        for (id, member) in members {
            if !self.machines.iter().any(|it| it.id == Some(id) || member.has_url(&it.config.url)) {
                self.print(format_args!("no machine has a URL of {member:?}"));
                self.input(leader, Input::ConfChange(ConfChangeRequest::Remove, member.url, begin().0));
            }
        }
    }

    /// Also changes the lists of all machines.
    pub(super) fn restart_at(&mut self, at: usize, url: &str) {
        let former = self.url(at);
        url.clone_into(&mut self.machines[at].config.url);
        for other in 0..MACHINES {
            let Machine { config, discovery, .. } = &mut self.machines[other];
            for it in config.members.iter_mut().filter(|it| **it == former) {
                url.clone_into(it);
            }
            config.members.sort();
            if other == at || discovery.is_some() {
                self.end(other, End::Kill);
            }
        }
    }

    /// Returns as soon as the call has its answer.
    fn move_to(&mut self, at: usize, about: usize, url: &str) -> Result<Result<(), Error>, Broken> {
        let call = RefCell::new((self.order_move(at, about, url), None));
        self.run_until(|_| {
            let (call, answer) = &mut *call.borrow_mut();
            *answer = poll(call);
            answer.is_some()
        })?;
        Ok(call.into_inner().1.expect("it has ended the run"))
    }

    /// The URLs of a member, as the leader knows them.
    fn urls_of(&mut self, id: u64) -> Vec<String> {
        let leader = self.leader().expect("a leader");
        self.process(leader).view().membership.members[&id].urls().cloned().collect()
    }
}

/// The machine that is no member.
const SPARE: usize = MACHINES - 1;

/// Runs a scenario with three voters, which are passed with the leader first.
fn with_three(
    seed: u64,
    scenario: impl Fn(&mut World<'_>, [usize; 3]) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 10, &mut counts);
    for machine in &mut world.machines {
        machine.config.require_allow = false;
    }
    for machine in &mut world.machines {
        machine.app.state = List::new(Kinds::default());
    }
    world.machines[SPARE].is_off = true;
    world.run_until(|world| world.settled_voters() == 3)?;
    world.run_for(FAULTS_END)?;
    let leader = world.leader().ok_or("no leader")?;
    scenario(&mut world, [0, 1, 2].map(|offset| (leader + offset) % 3))
}

fn always(scenario: impl Fn(&mut World<'_>, [usize; 3]) -> Result<(), Broken>) {
    for seed in 0..4 {
        assert_eq!(with_three(seed, &scenario), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_cluster_goes_to_https_once_all_members_have_certificates() {
    always(|world, [leader, follower, _]| {
        let secure = |world: &World<'_>, at| world.url(at).replace("http:", "https:");
        let answer = world.move_to(follower, follower, &secure(world, follower))?;
        assert!(matches!(answer, Err(Error::Refused(Refusal::NoCertificate(_)))), "{answer:?}");
        assert_eq!(world.process(leader).view().membership.protocol(), PROTOCOL_OF_PACKS);
        for at in 0..SPARE {
            world.machines[at].config.tls = Some(Tls::new("certificate", "key", "authority"));
            world.end(at, End::Kill);
            world.run_for(5 * SECOND)?;
        }
        for at in 0..SPARE {
            let id = world.process(at).identity.id;
            let url = secure(world, at);
            assert_eq!(world.move_to(follower, at, &url)?, Ok(()));
            world.restart_at(at, &url);
            world.run_for(5 * SECOND)?;
            assert_eq!((world.process(at).identity.id, world.urls_of(id)), (id, vec![url]));
        }
        world.assert_serves(follower);
        Ok(())
    });
}

#[test]
fn a_mistyped_move_harms_no_member_and_is_replaced_or_taken_back() {
    always(|world, [leader, follower, target]| {
        let id = world.process(target).identity.id;
        let own = world.url(target);
        assert_eq!(world.move_to(follower, target, &world.url(leader))?, Err(Refusal::UrlInUse.into()));
        assert_eq!(world.move_to(follower, SPARE, "http://typo:1")?, Err(Refusal::NotAMember.into()));
        assert_eq!(world.move_to(follower, target, "http://typo:1")?, Ok(()));
        assert_eq!(world.move_to(leader, follower, "http://typo:1")?, Err(Refusal::UrlInUse.into()));
        world.end(target, End::PowerCut);
        world.run_for(5 * SECOND)?;
        world.assert_serves(target);
        assert_eq!(world.move_to(target, target, "http://typo:2")?, Ok(()));
        assert_eq!(world.urls_of(id), [&own, "http://typo:2"]);
        assert_eq!(world.move_to(leader, target, &own)?, Ok(()));
        assert_eq!(world.urls_of(id), [own]);
        Ok(())
    });
}

#[test]
fn a_member_moves_while_it_is_down_and_finds_others_that_have_moved_meanwhile() {
    always(|world, [leader, follower, target]| {
        let id = world.process(target).identity.id;
        world.switch_off(target);
        for at in [target, leader, follower] {
            let url = world.fresh_url(at);
            assert_eq!(world.move_to(leader, at, &url)?, Ok(()));
            world.run_for(SECOND)?;
            world.restart_at(at, &url);
            world.run_for(7 * SECOND)?;
        }
        world.switch_on(target);
        world.run_for(5 * SECOND)?;
        assert_eq!(world.urls_of(id), [world.url(target)]);
        world.assert_serves(target);
        Ok(())
    });
}

#[test]
fn a_move_that_overtakes_an_arrival_does_not_stop_the_member() {
    always(|world, [leader, _, target]| {
        let id = world.process(target).identity.id;
        let [first, second] = [(); 2].map(|()| world.fresh_url(target));
        assert_eq!(world.move_to(leader, target, &first)?, Ok(()));
        world.restart_at(target, &first);
        world.run_until(|world| world.machines[target].process.is_some())?;
        assert_eq!(world.move_to(leader, target, &second)?, Ok(()));
        world.run_for(7 * SECOND)?;
        world.assert_serves(target);
        world.restart_at(target, &second);
        world.run_for(7 * SECOND)?;
        assert_eq!(world.urls_of(id), [second]);
        Ok(())
    });
}

#[test]
fn a_member_that_cannot_be_dialled_at_its_new_url_is_not_counted_and_can_return() {
    assert_needs(Rule::NewUrlIsReached, "is counted", |seed| {
        with_three(seed, |world, [leader, _, target]| {
            let old = world.url(target);
            let new = world.fresh_url(target);
            assert_eq!(world.move_to(leader, target, &new)?, Ok(()));
            world.machines[target].refuses_dials = true;
            world.restart_at(target, &new);
            world.run_for(7 * SECOND)?;
            check(world.processes().all(|(_, it)| !it.view().can_lose_voter), || "it is counted".into())?;
            world.machines[target].refuses_dials = false;
            world.restart_at(target, &old);
            world.run_for(7 * SECOND)?;
            check(world.processes().filter(|(_, it)| it.view().can_lose_voter).count() == 3, || {
                "it is not back".into()
            })
        })
    });
}

#[test]
fn an_empty_directory_at_the_new_url_does_not_replace_a_member_that_it_has_found_running() {
    always(|world, [leader, _, target]| {
        let id = world.process(target).identity.id;
        assert_eq!(world.move_to(leader, target, &world.url(SPARE))?, Ok(()));
        world.run_for(SECOND)?;
        world.switch_on(SPARE);
        world.run_for(4 * SECOND)?;
        world.switch_off(target);
        world.run_for(5 * SECOND)?;
        world.switch_on(target);
        world.run_for(4 * SECOND)?;
        assert!(world.process(target).identity.id == id && world.machines[SPARE].discovery.is_some());
        Ok(())
    });
}

#[test]
fn an_empty_directory_at_the_new_url_replaces_the_member() {
    always(|world, [leader, _, target]| {
        let url = world.fresh_url(target);
        assert_eq!(world.move_to(leader, target, &url)?, Ok(()));
        world.restart_at(target, &url);
        world.end(target, End::LostDisk);
        world.run_until(|world| world.processes().count() == 3 && world.settled_voters() == 3)
    });
}

#[test]
fn a_move_to_https_is_refused_while_a_member_has_no_certificate() {
    assert_needs(Rule::AllCanFollowMove, "is not refused", |seed| {
        with_three(seed, |world, [_, follower, _]| {
            let secure = world.url(follower).replace("http:", "https:");
            let answer = world.move_to(follower, follower, &secure)?;
            let is_refused = matches!(answer, Err(Error::Refused(Refusal::NoCertificate(_))));
            check(is_refused, || format!("the move is not refused: {answer:?}"))
        })
    });
}

/// Only the member that has answered can tell the one with the new URL, and neither can commit anything alone.
#[test]
fn a_move_that_has_succeeded_survives_a_power_cut_of_all_members() {
    assert_needs(Rule::MoveIsDurable, "does not recover", |seed| {
        with_three(seed, |world, [leader, follower, target]| {
            world.switch_off(target);
            let url = world.fresh_url(target);
            assert_eq!(world.move_to(leader, target, &url)?, Ok(()));
            world.end(leader, End::PowerCut);
            world.switch_off(follower);
            world.restart_at(target, &url);
            world.switch_on(target);
            let first = world.next_number();
            world.run_until(|world| world.cluster.last_acknowledged > first)
        })
    });
}

#[test]
fn of_two_copies_of_a_directory_only_one_runs() {
    assert_needs(Rule::MemberRunsOnce, "runs twice", |seed| {
        with_three(seed, |world, [leader, _, target]| {
            let id = world.process(target).identity.id;
            let url = world.url(SPARE);
            assert_eq!(world.move_to(leader, target, &url)?, Ok(()));
            let copy = |world: &mut World<'_>| {
                world.machines[SPARE].dir.disk = world.machines[target].dir.disk.after_power_cut(seed)
            };
            copy(world);
            world.cluster.may_have_copy = true;
            world.switch_on(SPARE);
            world.run_for(5 * SECOND)?;
            world.switch_off(target);
            copy(world);
            world.run_for(5 * SECOND)?;
            assert_eq!(world.urls_of(id), [url]);
            world.switch_on(target);
            world.run_for(5 * SECOND)?;
            world.assert_serves(SPARE);
            Ok(())
        })
    });
}
