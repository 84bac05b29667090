//! Starts processes, and runs `Location`, `Discovery`, `Admission` and the announcements as `system/join.rs` does. Also the transport's dials.

use raft::StateRole;

use super::SimDir;
use super::cluster::Cluster;
use super::pings::MeterEvent;
use super::process::Process;
use super::world::{Event, MS, SECOND, World};
use crate::cluster::admission::Admission;
use crate::cluster::discovery::{ANNOUNCE_INTERVAL, Decision, Discovery, announced_urls};
use crate::cluster::location::{Location, pending_moves};
use crate::cluster::open::{self, Start};
use crate::group::ports::Input;
use crate::wire::hello::{self, Hello, Hellos};
use crate::{Failure, StateMachine as _};

const PAUSE: u64 = 100 * MS;

/// The transport's longest pause between two dials, and its pause after another cluster has refused one.
const DIAL_INTERVAL: u64 = SECOND;
const REFUSED_DIAL_INTERVAL: u64 = 10 * SECOND;

impl<C: Cluster> World<'_, C> {
    pub(super) fn start(&mut self, at: usize) -> Result<(), Failure> {
        self.soon(MS, at, Event::Ask);
        let now = self.elapsed();
        self.machines[at].was_started = true;
        self.machines[at].is_up = true;
        C::open(self, at)?;
        let machine = &mut self.machines[at];
        let dir = machine.group_dir();
        let state = C::new_state(machine);
        match open::read_log(&dir, &machine.config, state.applied())? {
            Some(log) => {
                let config = machine.config.clone();
                let mut start = Start::resume(&dir, &config, log, state)?;
                let location = Location::of(&start.log)?;
                let ask = |url: String| (url.clone(), self.ask_one(at, &url, None).ok_or_else(String::new));
                let answers = Hellos::from_iter(location.urls_to_ask(&config).into_iter().map(ask));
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
            None => machine.discovery = Some(Discovery::new(machine.config.clone(), true, now)),
        }
        Ok(())
    }

    fn run_process(
        &mut self,
        at: usize,
        start: Start<C::State, SimDir>,
        found: Option<Hello>,
    ) -> Result<(), Failure> {
        let now = self.elapsed();
        let machine = &mut self.machines[at];
        let process = Process::start(
            &machine.config,
            &machine.group_dir(),
            start,
            C::meter(machine),
            machine.clocks(self.now),
        )?;
        machine.admission = Some(Admission::new(process.identity.clone(), found, now));
        machine.id = Some(process.identity.id);
        machine.process = Some(process);
        machine.dir.left_by_snapshot.take();
        C::note_turn(self, at);
        self.soon(MS, at, Event::Timer);
        self.soon(MS, at, Event::Meter(MeterEvent::Tick));
        Ok(())
    }

    pub(super) fn ask(&mut self, at: usize) -> Result<(), Failure> {
        self.schedule(self.now + PAUSE, at, Event::Ask);
        if self.machines[at].discovery.is_some() {
            return self.find_cluster(at);
        }
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            self.dial(at, other);
        }
        self.reach_moving(at);
        self.machines[at].admission.take().map_or(Ok(()), |admission| self.become_voter(at, admission))
    }

    fn find_cluster(&mut self, at: usize) -> Result<(), Failure> {
        let machine = &self.machines[at];
        let config = machine.config.clone();
        let dir = machine.group_dir();
        let state = C::new_state(machine);
        let answers = self.ask_all(at, &config.members, None);
        let doubted =
            self.machines[at].discovery.as_ref().and_then(|discovery| discovery.doubted_url(&answers));
        let hello = doubted.and_then(|url| self.ask_one(at, &url, None));
        let mut discovery = self.machines[at].discovery.take().expect("the process has no cluster");
        if let Some(hello) = hello {
            discovery.note_doubted(&hello);
        }
        let cluster = self.random(u64::MAX);
        let id = self.random(u64::MAX);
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
        let config = self.machines[at].config.clone();
        let view = self.process(at).view().clone();
        let applied = view.progress.index();
        if admission.is_done(&view, applied) {
            for url in announced_urls(&view.membership) {
                if let Some(to) = self.machine_at(url) {
                    self.soon(MS, at, Event::Announce(to));
                }
            }
            C::note_admitted(self, at);
            return Ok(());
        }
        let awaited = self.ask_all(at, &Admission::awaited(&view), None);
        admission.go_on(&config, &view, applied, false, &awaited, self.elapsed())?;
        if admission.contacts(&view).is_some() {
            let form = hello::join_form(&config, &self.process(at).identity);
            let answers = self.ask_all(at, &admission.urls_to_ask(&config), Some(&form));
            for hello in answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
                if config.require_allow && self.random(8) == 0 {
                    drop(self.allow(self.machine_at(&hello.url).expect("the member has answered"), at));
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
        let own = self.machines[at].process.as_ref().expect("the process runs");
        let machine = &self.machines[other];
        let id = own.identity.id;
        let view = own.view();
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
        let is_due = has_peer && own.next_dials.get(&other).is_none_or(|time| self.now >= *time);
        drop(view);
        if is_removed && self.passes(other, at) {
            self.input(at, Input::Removed);
        }
        if is_due {
            let is_refused = self.machines[other].discovery.is_some() && self.passes(at, other);
            let now = self.elapsed();
            if is_refused && let Some(discovery) = &mut self.machines[other].discovery {
                discovery.note_dial(now);
            }
            let next_dial = self.now + if is_refused { REFUSED_DIAL_INTERVAL } else { DIAL_INTERVAL };
            self.process(at).next_dials.insert(other, next_dial);
        }
    }

    /// Tells the members that run at a new URL that this one has reached them, as `system/notices.rs` does.
    fn reach_moving(&mut self, at: usize) {
        let own = self.process(at).identity.id;
        let moves = pending_moves(&self.process(at).view().membership, own);
        for (id, _, url) in moves {
            let found = self
                .processes()
                .find(|(_, it)| it.identity.id == id && it.identity.url == url)
                .map(|(to, _)| to);
            if let Some(to) = found.filter(|to| !self.machines[*to].refuses_dials && self.passes(at, *to)) {
                self.input(to, Input::Reached);
            }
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
        let to = self.machine_at(url).filter(|to| self.passes(at, *to))?;
        let now = self.elapsed();
        let form = form.unwrap_or_default();
        let machine = &mut self.machines[to];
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

    /// If two machines have the same URL in their settings, it leads to the first one.
    pub(super) fn machine_at(&self, url: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.config.url == url)
    }
}
