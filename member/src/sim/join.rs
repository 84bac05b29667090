//! Starts processes, and runs `Location`, `Discovery`, `Admission` and the announcements as `system/join.rs` does. Also the transport's dials.

use std::time::Duration;

use raft::StateRole;

use super::faults::End;
use super::history::{Counts, List};
use super::process::Process;
use super::scenarios::SECOND;
use super::world::{Event, MACHINES, MS, World};
use super::{Broken, SimDir, without};
use crate::cluster::admission::Admission;
use crate::cluster::discovery::{ANNOUNCE_INTERVAL, Decision, Discovery, announced_urls};
use crate::cluster::location::Location;
use crate::cluster::open::{self, Start};
use crate::cluster::recover::recover_in;
use crate::group::ports::Input;
use crate::limits::PROTOCOL;
use crate::rules::Rule;
use crate::wire::command::Kind;
use crate::wire::hello::{self, Hello, Hellos};
use crate::{Config, Failure, StateMachine as _};

const PAUSE: u64 = 100 * MS;

/// The transport's longest pause between two dials, and its pause after another cluster has refused one.
const DIAL_INTERVAL: u64 = SECOND;
const REFUSED_DIAL_INTERVAL: u64 = 10 * SECOND;

impl World<'_> {
    pub(super) fn start(&mut self, at: usize) -> Result<(), Failure> {
        self.soon(MS, at, Event::Ask);
        let (now, is_switch_unknown) = (self.elapsed(), self.random(2) == 0);
        let machine = &mut self.machines[at];
        machine.was_started = true;
        machine.state.fails = machine.fails;
        match open::read_log(&machine.dir, &machine.config, machine.state.reopen().applied())? {
            Some(log) => {
                let mut start = Start::resume(&machine.dir, &machine.config, log, machine.state.reopen())?;
                let (config, location) = (machine.config.clone(), Location::of(&start.log)?);
                let answers = self.ask_all(at, &location.urls_to_ask(&config), None);
                location.settle(&config, &mut start, &answers)?;
                let identity = &start.log.manifest.base.identity;
                if self
                    .processes()
                    .any(|(_, it)| (it.identity.cluster, it.identity.id) == (identity.cluster, identity.id))
                {
                    return Err(Failure::Start("a member runs twice".to_owned()));
                }
                self.run_process(at, start, None)?;
            }
            None => {
                // The member that answers may not have applied the switch of the protocol yet.
                let protocol = if is_switch_unknown { PROTOCOL } else { machine.config.protocol };
                machine.discovery =
                    Some(Discovery::new(Config { protocol, ..machine.config.clone() }, true, now));
            }
        }
        Ok(())
    }

    fn run_process(
        &mut self,
        at: usize,
        start: Start<List, SimDir>,
        found: Option<Hello>,
    ) -> Result<(), Failure> {
        let now = self.elapsed();
        let machine = &mut self.machines[at];
        let process = Process::start(&machine.config, &machine.dir, start, machine.clocks(self.now))?;
        machine.admission = Some(Admission::new(process.identity.clone(), found, now));
        machine.process = Some(process);
        machine.dir.left_by_snapshot.take();
        self.soon(MS, at, Event::Timer);
        Ok(())
    }

    pub(super) fn ask(&mut self, at: usize) -> Result<(), Failure> {
        self.schedule(self.now + PAUSE, at, Event::Ask);
        if self.machines[at].discovery.is_some() {
            return self.find_cluster(at);
        }
        (0..MACHINES).filter(|other| *other != at).for_each(|other| self.dial(at, other));
        self.reach_moving(at);
        self.machines[at].admission.take().map_or(Ok(()), |admission| self.become_voter(at, admission))
    }

    fn find_cluster(&mut self, at: usize) -> Result<(), Failure> {
        let machine = &self.machines[at];
        let (config, dir, state) = (machine.config.clone(), machine.dir.clone(), machine.state.reopen());
        let answers = self.ask_all(at, &config.members, None);
        if let Some(url) = self.machines[at].discovery.as_ref().and_then(|it| it.doubted_url(&answers))
            && let Some(hello) = self.ask_one(at, &url, None)
        {
            self.machines[at].discovery.iter_mut().for_each(|it| it.note_doubted(&hello));
        }
        let mut discovery = self.machines[at].discovery.take().expect("it is new");
        let (cluster, id) = (self.random(u64::MAX), self.random(u64::MAX));
        match discovery.decide(&answers, self.elapsed())? {
            Decision::Bootstrap => {
                self.run_process(at, Start::bootstrap(&dir, &config, cluster, id, state)?, None)?
            }
            Decision::Join(hello) => {
                self.run_process(at, Start::join(&dir, &config, hello.cluster, id, state)?, Some(hello))?;
            }
            Decision::Wait(_) => self.machines[at].discovery = Some(discovery),
        }
        Ok(())
    }

    fn become_voter(&mut self, at: usize, mut admission: Admission) -> Result<(), Failure> {
        let (config, view) = (self.machines[at].config.clone(), self.process(at).view().clone());
        let applied = view.progress.index();
        if admission.is_done(&view, applied) {
            for url in announced_urls(&view.membership) {
                self.machine_at(url).into_iter().for_each(|to| self.soon(MS, at, Event::Announce(to)));
            }
            return Ok(());
        }
        let awaited = self.ask_all(at, &Admission::awaited(&view), None);
        admission.go_on(&config, &view, applied, false, &awaited, self.elapsed())?;
        if admission.contacts(&view).is_some() {
            let form = hello::join_form(&config, &self.process(at).identity);
            let answers = self.ask_all(at, &admission.urls_to_ask(&config), Some(&form));
            for hello in answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
                if hello.needs > config.protocol && self.random(20) == 0 {
                    // The operator has read the warning.
                    return Err(Failure::Format(String::new()));
                }
                if config.require_allow && self.random(8) == 0 {
                    self.order(self.machine_at(&hello.url).expect("it has answered"), Kind::Allow, at);
                }
            }
            admission.note_responses(answers);
        }
        self.machines[at].admission = Some(admission);
        Ok(())
    }

    pub(super) fn announce(&mut self, at: usize, to: usize) {
        let url = self.url(to);
        if announced_urls(&self.process(at).view().membership).contains(&url) {
            self.ask_one(at, &url, Some(&hello::announcement(&self.machines[at].config)));
            self.schedule(self.now + ANNOUNCE_INTERVAL.as_micros() as u64, at, Event::Announce(to));
        }
    }

    /// A new member refuses the dial of a member that has a peer at its URL. A removed member learns of its removal when it dials a
    /// member, or when a leader notifies it at its URL.
    fn dial(&mut self, at: usize, other: usize) {
        let (own, machine) = (self.machines[at].process.as_ref().expect("it runs"), &self.machines[other]);
        let (id, view) = (own.identity.id, own.view());
        let contacts = self.machines[at].admission.as_ref().and_then(|admission| admission.contacts(&view));
        let has_peer = view.membership.id_at(&machine.config.url).is_some()
            || contacts.is_some_and(|contacts| contacts.values().any(|url| *url == machine.config.url));
        let is_removed = machine.process.as_ref().is_some_and(|process| {
            let other = process.view();
            let dials = contacts.is_some() || view.membership.members.contains_key(&process.identity.id);
            let is_notified =
                other.role == StateRole::Leader && other.membership.departed.iter().any(|it| it.id == id);
            other.membership.removed.contains(&id) && dials || is_notified
        });
        let is_due = has_peer && self.now >= own.next_dials[other];
        drop(view);
        if is_removed && self.passes(other, at) {
            self.input(at, Input::Removed);
        }
        if is_due {
            let (is_refused, now) =
                (self.machines[other].discovery.is_some() && self.passes(at, other), self.elapsed());
            self.machines[other].discovery.iter_mut().filter(|_| is_refused).for_each(|it| it.note_dial(now));
            self.process(at).next_dials[other] =
                self.now + if is_refused { REFUSED_DIAL_INTERVAL } else { DIAL_INTERVAL };
        }
    }

    fn ask_all<'a>(
        &mut self,
        at: usize,
        urls: impl IntoIterator<Item = &'a String>,
        form: Option<&str>,
    ) -> Hellos {
        let own = self.url(at);
        let others = urls.into_iter().filter(|url| **url != own);
        others.map(|url| (url.clone(), self.ask_one(at, url, form).ok_or_else(String::new))).collect()
    }

    /// A request takes no time, and it or its response may be lost.
    fn ask_one(&mut self, at: usize, url: &str, form: Option<&str>) -> Option<Hello> {
        let (to, now) = (self.machine_at(url).filter(|to| self.passes(at, *to))?, self.elapsed());
        let (machine, form) = (&mut self.machines[to], form.unwrap_or_default());
        let hello = if let Some(discovery) = &mut machine.discovery {
            discovery.note_form(form, now);
            Hello::of_new(&machine.config)
        } else {
            let process = machine.process.as_ref()?;
            Hello::of_member(&machine.config, &process.identity, &process.view().membership)
        };
        if let Some(joiner) = hello::read_join_form(form, hello.cluster) {
            self.input(to, Input::Join(joiner));
        }
        self.passes(to, at).then_some(hello)
    }

    /// Of two machines with one URL in their settings, the URL leads to the first.
    fn machine_at(&self, url: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.config.url == url)
    }

    const fn elapsed(&self) -> Duration {
        Duration::from_micros(self.now)
    }
}

/// The member that has joined later. No other lists it.
const UNLISTED: usize = MACHINES - 1;

/// The initial members lose their disks, and start at the same time. They must wait until the operator adds the unlisted member to
/// their lists.
fn initial_members_start_empty(seed: u64, recovers: bool) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    world.run_for(SECOND)?;
    for at in 0..UNLISTED {
        world.machines[at].is_off = true;
        world.end(at, End::LostDisk);
    }
    if recovers {
        let count = world.process(UNLISTED).applier.as_ref().map_or(0, |it| it.state.writes.len());
        world.end(UNLISTED, End::Kill);
        let (origin, machine) = (world.begin_cluster(count), &world.machines[UNLISTED]);
        let recovered =
            recover_in(&machine.dir, machine.config.url.clone(), origin, machine.config.log_bytes);
        drop(recovered.map_err(|failure| failure.to_string())?);
        world.may_be_alone = true;
    }
    // The dials have another phase in each run.
    world.run_for(4 * SECOND + seed * 230 * MS)?;
    for at in 0..UNLISTED {
        world.machines[at].is_off = false;
        world.soon(MS, at, Event::Start);
    }
    world.run_for(40 * SECOND)?;
    assert!((0..UNLISTED).all(|at| world.machines[at].discovery.is_some()), "{}", world.describe());
    if !recovers {
        return Ok(());
    }
    for at in 0..UNLISTED {
        let url = world.url(UNLISTED);
        world.machines[at].config.members.insert(0, url);
        world.end(at, End::Kill);
    }
    world.run_until_all_serve()
}

/// A process starts with a copy of a member's settings. Then that member is down for a while.
fn settings_are_copied(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.machines.iter_mut().for_each(|machine| machine.config.require_allow = false);
    world.machines[UNLISTED].is_off = true;
    world.run_until(|world| world.settled_voters() == UNLISTED)?;
    world.machines[UNLISTED].config = world.machines[1].config.clone();
    world.switch_on(UNLISTED);
    world.run_for(3 * SECOND)?;
    world.switch_off(1);
    world.run_for(8 * SECOND)?;
    world.switch_on(1);
    world.run_for(5 * SECOND)
}

/// All runs pass with the rule, and one fails in this way without it.
#[track_caller]
pub(super) fn assert_needs(rule: Rule, expected: &str, scenario: impl Fn(u64) -> Result<(), Broken>) {
    (0..4).for_each(|seed| assert_eq!(scenario(seed), Ok(()), "seed {seed}"));
    let broken = (0..4).find_map(|seed| without(rule, || scenario(seed)).err());
    assert!(broken.as_ref().is_some_and(|broken| broken.contains(expected)), "{rule:?}: {broken:?}");
}

#[test]
fn the_dials_of_an_unlisted_member_prevent_a_second_cluster() {
    for rule in [Rule::NewMemberListens, Rule::BootstrapWaitsForSilence] {
        assert_needs(rule, "second cluster", |seed| initial_members_start_empty(seed, false));
    }
}

#[test]
fn the_announcements_of_a_recovered_member_prevent_a_second_cluster() {
    assert_needs(Rule::RecoveryIsAnnounced, "second cluster", |seed| initial_members_start_empty(seed, true));
}

#[test]
fn a_copy_of_its_settings_does_not_replace_a_member_that_restarts() {
    assert_needs(Rule::TakenUrlIsNotUsed, &Failure::Removed.to_string(), settings_are_copied);
}
