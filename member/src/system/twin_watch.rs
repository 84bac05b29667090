//! Feeds [`Twins`] with the transport's events, asks the member's own URL, and lists the clones among the problems.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::{Cores, DialError, DialRefusal, Direction, Event};

use super::hello_client::HelloClient;
use super::periodic::Periodic;
use super::shared::Shared;
use crate::cluster::twins::{Twins, is_of_twin};
use crate::error::lock;
use crate::group::ports::Input;
use crate::group::status::problem::Detail;
use crate::group::status::view::View;
use crate::{Config, Problem, StateMachine};

/// A refused member asks its own URL this often.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn note(twins: &Mutex<Twins>, event: &Event, now: Duration) {
    match event {
        Event::DialFailed { peer, error: DialError::Refused(DialRefusal::DuplicateId), .. } => {
            lock(twins).note_refusal(peer.0, now)
        }
        Event::StreamUp { peer, direction: Direction::Reader, .. } => lock(twins).note_connected(peer.0),
        Event::DuplicateId { peer, second, .. } => lock(twins).note_twin(peer.0, second.clone(), now),
        _ => {}
    }
}

pub(super) struct TwinWatch {
    twins: Arc<Mutex<Twins>>,
    client: HelloClient,
    asking: Periodic,
}

impl TwinWatch {
    pub(super) fn new(twins: Arc<Mutex<Twins>>, config: &Config, cores: &Cores) -> Self {
        Self {
            twins,
            client: HelloClient::new(config, cores),
            asking: Periodic::new("raft-twin", ASK_INTERVAL),
        }
    }

    pub(super) fn review<S: StateMachine>(&mut self, view: &mut View, shared: &Shared<S>) {
        let mut twins = lock(&self.twins);
        twins.expire(shared.began.elapsed());
        for (id, address) in twins.of_peers() {
            let Some(member) = view.membership.members.get(&id) else { continue };
            let problem = Problem::ClonedMember(member.url.clone());
            view.details.insert(problem.clone(), Detail::Refused(address.to_owned()));
            view.problems.push(problem);
        }
        if !twins.is_refused() {
            return;
        }
        view.problems.push(Problem::ClonedMember(shared.identity.url.clone()));
        if twins.is_outvoted(&view.membership) {
            shared.inbox.push_report(Input::TwinIsMember);
        } else if self.asking.is_due() {
            let client = self.client.clone();
            let inbox = Arc::clone(&shared.inbox);
            let identity = shared.identity.clone();
            let process = shared.process;
            self.asking.start(move || {
                if client.ask(&identity.url, None).is_ok_and(|hello| is_of_twin(&hello, &identity, process)) {
                    inbox.push_report(Input::TwinIsMember);
                }
            });
        }
    }
}
