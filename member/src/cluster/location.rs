//! Whether a member with data may start at the URL in its settings.
//!
//! The member's own log may lack a [URL change](crate::group::membership::url_changes) that was requested while the member was down. So the
//! member asks the others, and believes the report with the most URL changes. The responses also reveal a member that runs from a
//! second copy of the directory, or that has changed its URL again.

use std::collections::BTreeSet;
use std::time::Duration;

use super::open::Start;
use crate::disk::Dir;
use crate::group::raft_state::StartLog;
use crate::rules::Rule;
use crate::wire::hello::{Hello, Hellos, Identity};
use crate::wire::membership::{MemberInfo, Membership};
use crate::{Config, Failure, StateMachine};

/// The time between two attempts to reach a member at the new URL of its pending URL change.
pub(crate) const REACH_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the id, the old URL and the new URL of each other member whose URL change is pending. Every member tries to reach
/// these members at their new URLs.
pub(crate) fn pending_moves(membership: &Membership, own: u64) -> Vec<(u64, String, String)> {
    let others = membership.members.iter().filter(|(id, _)| **id != own);
    others.filter_map(|(id, member)| Some((*id, member.url.clone(), member.moving_to.clone()?))).collect()
}

pub(crate) struct Location {
    /// The members after the last entry that the log knows to be committed.
    membership: Membership,
}

impl Location {
    pub(crate) fn of(log: &StartLog) -> Result<Self, Failure> {
        let mut membership = log.membership.clone();
        let commit = log.manifest.hard_state.commit;
        for entry in log.entries.tail_from(log.applied.index + 1).take_while(|entry| entry.index <= commit) {
            membership.replay(entry)?;
        }
        Ok(Self { membership })
    }

    /// The member's own URL is among these, because the original of a clone answers there.
    pub(crate) fn urls_to_ask(&self, config: &Config) -> Vec<String> {
        let urls = self.membership.members.values().flat_map(MemberInfo::urls).chain(&config.members);
        let urls = urls.chain([&config.url]);
        Vec::from_iter(BTreeSet::from_iter(urls.cloned()))
    }

    /// True if neither the log nor a response confirms that the member's URL has changed to `url`. Asking again can help, because
    /// the other members may still be starting.
    pub(crate) fn lacks_report(&self, url: &str, own: &Identity, answers: &Hellos) -> bool {
        matches!(self.check(url, own, answers), Err(Failure::OtherUrl(_)))
    }

    /// Fails unless the member may run at `config.url`. If that URL is new, it is stored in the log's manifest.
    pub(crate) fn settle<S: StateMachine, D: Dir>(
        self,
        config: &Config,
        start: &mut Start<S, D>,
        answers: &Hellos,
    ) -> Result<(), Failure> {
        let base = &mut start.log.manifest.base;
        let moves = self.check(&config.url, &base.identity, answers)?;
        if base.identity.url != config.url {
            base.identity = Identity { url: config.url.clone(), moves, ..base.identity.clone() };
            start.writer.replace_base(base.clone())?;
        }
        Ok(())
    }

    /// Fails unless the member may run at `url`. Returns the number of its URL changes.
    fn check(&self, url: &str, own: &Identity, answers: &Hellos) -> Result<u64, Failure> {
        let hellos = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let mut hellos = hellos.filter(|hello| hello.cluster == own.cluster);
        let logged = self.membership.members.get(&own.id).cloned();
        let reports = hellos.clone().filter_map(|hello| hello.urls_of(own.id)).chain(logged);
        let latest = reports.max_by_key(|report| report.moves).filter(|report| report.moves >= own.moves);
        let latest = latest.unwrap_or_else(|| MemberInfo {
            url: own.url.clone(),
            moves: own.moves,
            ..MemberInfo::default()
        });
        // A twin is this member, running at any of its URLs: this process does not listen yet. A process with an empty directory is
        // none, because it knows no members.
        let is_twin = |hello: &&Hello| latest.has_url(&hello.url) && hello.members.contains_key(&own.id);
        match hellos.find(is_twin) {
            _ if !latest.has_url(url) && own.url != url => Err(Failure::OtherUrl(latest.url)),
            _ if !Rule::MemberRunsOnce.holds() => Ok(latest.moves),
            Some(twin) => Err(Failure::Elsewhere(twin.url.clone())),
            None if !latest.has_url(url) && latest.arrived_at > own.moves => {
                Err(Failure::Elsewhere(latest.url))
            }
            None => Ok(latest.moves),
        }
    }
}
