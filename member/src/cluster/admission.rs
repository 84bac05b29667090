//! What a member that has a cluster waits for before `Member::open` returns: its own vote, and the votes of all initial members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::progress::{Patience, WAIT_MAX};
use crate::group::status::view::View;
use crate::wire::hello::{Hello, Hellos, Identity};
use crate::wire::version::check_app_version;
use crate::{Config, Failure, url};

/// The limit instead of `WAIT_MAX` while a member waits for its state: its leader may have to take a large snapshot first, and
/// its state machine must restore that snapshot.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(3_600);

pub(crate) struct Admission {
    identity: Identity,
    /// Set for good once the member is seen without a vote. The member then also waits for its state machine to catch up, because
    /// the leader promotes a learner that is still a little behind.
    is_joining: bool,
    /// The commit index when a joining member was first seen with its vote. The state machine must reach this index.
    committed_at_vote: Option<u64>,
    /// The response with the most members and URL changes, from the last round that had a response. The first
    /// snapshot supersedes it.
    others: Hello,
    /// The state at the last round. Each change renews `patience`.
    progress: JoinProgress,
    patience: Patience,
}

#[derive(PartialEq)]
struct JoinProgress {
    /// The limit of the wait, which depends on what the member waits for.
    limit: Duration,
    committed: u64,
    applied: u64,
}

impl Admission {
    /// `found` is the member through which this one joins, if its data directory was empty.
    pub(crate) fn new(identity: Identity, found: Option<Hello>, now: Duration) -> Self {
        Self {
            identity,
            is_joining: found.is_some(),
            committed_at_vote: None,
            others: found.unwrap_or_default(),
            progress: JoinProgress { limit: WAIT_MAX, committed: 0, applied: 0 },
            patience: Patience::new(WAIT_MAX, now),
        }
    }

    /// True if this member has joined and all initial members vote. The state machine may still lag.
    pub(crate) fn is_admitted(&self, view: &View) -> bool {
        view.has_started && view.membership.has_joined(self.identity.id) && view.membership.is_bootstrapped()
    }

    /// True once `Member::open` may return. `applied` is the last entry that the state machine has applied.
    pub(crate) fn is_done(&mut self, view: &View, applied: u64) -> bool {
        self.is_joining |= view.has_started && !view.membership.has_joined(self.identity.id);
        if !self.is_admitted(view) {
            return false;
        }
        if !self.is_joining {
            return true;
        }
        let committed_at_vote = *self.committed_at_vote.get_or_insert(view.committed);
        applied >= committed_at_vote
    }

    /// Returns the members to connect to until the first snapshot arrives. Until then this member knows them only from responses.
    pub(crate) fn contacts(&self, view: &View) -> Option<&BTreeMap<u64, String>> {
        (view.has_started && view.membership.members.is_empty()).then_some(&self.others.members)
    }

    /// Returns the URLs at which this member asks to join. They include the targets of pending URL changes, because all other
    /// members may change their URLs before one of them admits this member.
    pub(crate) fn urls_to_ask(&self, config: &Config) -> Vec<String> {
        let pending = self.others.moves.values().filter_map(|(_, _, moving_to)| moving_to.as_ref());
        let urls = self.others.members.values().chain(pending).chain(&config.members);
        Vec::from_iter(BTreeSet::from_iter(urls.cloned()))
    }

    /// Handles the responses to the requests to join.
    pub(crate) fn note_responses(&mut self, answers: Hellos) {
        let hellos = answers.into_iter().filter_map(|(_, answer)| answer.ok());
        let known =
            hellos.filter(|hello| hello.cluster == self.identity.cluster && !hello.members.is_empty());
        let moves =
            |hello: &Hello| hello.moves.values().fold(0_u64, |sum, (count, ..)| sum.saturating_add(*count));
        if let Some(best) = known.max_by_key(|hello| (hello.members.len(), moves(hello))) {
            self.others = best;
        }
    }

    /// Returns the URLs of the initial members that have not asked to join. After a restore they may be in a separate cluster.
    pub(crate) fn awaited(View { membership, .. }: &View) -> Vec<String> {
        let is_awaited = |url: &&String| !membership.is_bootstrapped() && membership.id_at(url).is_none();
        membership.allowed.iter().filter(is_awaited).cloned().collect()
    }

    fn lacks_tls_of_cluster(&self, own_url: &str) -> bool {
        let members = &self.others.members;
        !url::is_secure(own_url) && !members.is_empty() && members.values().all(|other| url::is_secure(other))
    }

    /// Returns what the member waits for, or fails if it has waited for too long. `awaited` has the responses of the members that
    /// [`Self::awaited`] has returned.
    pub(crate) fn go_on(
        &mut self,
        config: &Config,
        view: &View,
        applied: u64,
        receives_snapshot: bool,
        awaited: &Hellos,
        now: Duration,
    ) -> Result<String, Failure> {
        check_app_version(self.others.app_version, config.app_version)?;
        let url = &config.url;
        let membership = &view.membership;
        let is_foreign = |hello: &Hello| hello.cluster != self.identity.cluster && !hello.members.is_empty();
        let describe = |url: &String| match awaited.iter().find(|(asked, _)| asked == url) {
            None => format!("{url} has not caught up (see its log)"),
            Some((_, Ok(hello))) if is_foreign(hello) => format!(
                "{url} belongs to another cluster, whose data may be newer (a backup is restored at one member only: empty \
                 this member's directory to join that cluster, or that member's to discard its data)"
            ),
            Some((_, Ok(_))) => format!("{url} runs, and has not asked to join (see its log)"),
            Some((_, Err(error))) => format!("{url} does not answer ({error})"),
        };
        let is_applying = view.is_restoring || applied < view.committed;
        let has_leader = view.leader != raft::INVALID_ID;
        let reason = if is_applying {
            format!("its state machine is at entry {applied} of {}", view.committed)
        } else if !membership.is_bootstrapped() {
            let missing: Vec<_> = membership.allowed.iter().map(describe).collect();
            format!("not all initial members vote: {}", missing.join(", "))
        } else if has_leader {
            format!("it waits for the leader's state: see the leader's log, and check that it reaches {url}")
        } else if self.lacks_tls_of_cluster(url) {
            "no leader has admitted it, and all members have TLS: give this member an https:// URL too"
                .to_owned()
        } else if config.votes {
            let has_shards = config.shards > 0;
            let allow = config
                .vocabulary
                .name_or("allow", if has_shards { "`Shards::allow`" } else { "`Member::allow`" });
            let last_resort = if has_shards {
                "restore a backup".to_owned()
            } else {
                format!("see {}", config.vocabulary.name("recover"))
            };
            format!(
                "no leader has admitted it: check that a majority runs with its data and reaches {url}, and call \
                 {allow} if the cluster requires it. If most disks are lost, {last_resort}"
            )
        } else {
            let allow = config.vocabulary.name_or("allow", "`Member::allow`");
            format!(
                "no leader has admitted this read replica: check that a majority runs and reaches {url}, and \
                 call {allow} if the cluster requires it"
            )
        };
        let needs_state = is_applying || has_leader && membership.is_bootstrapped();
        let limit = if needs_state { SNAPSHOT_WAIT_MAX } else { WAIT_MAX };
        let progress = JoinProgress { limit, committed: view.committed, applied };
        if progress != self.progress || receives_snapshot {
            self.progress = progress;
            self.patience = Patience::new(limit, now);
        }
        self.patience.go_on(config, &reason, now)?;
        Ok(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::membership::Membership;

    const URLS: [&str; 2] = ["http://a:1", "http://b:1"];

    fn config() -> Config {
        let mut config = Config::new("shop", URLS[0], URLS);
        config.logger = slog::Logger::root(slog::Discard, slog::o!());
        config
    }

    fn admission(found: Option<Hello>) -> Admission {
        Admission::new(Identity { cluster: 5, id: 1, ..Identity::default() }, found, Duration::ZERO)
    }

    fn view(membership: Membership, committed: u64) -> View {
        View { membership: membership.into(), committed, has_started: true, ..View::default() }
    }

    fn hello(cluster: u64, members: u64) -> Hello {
        Hello {
            cluster,
            members: (0..members).map(|id| (id, URLS[1].to_owned())).collect(),
            ..Hello::default()
        }
    }

    #[test]
    fn only_a_member_that_joins_waits_for_the_entries_that_were_committed_at_its_vote() {
        let voting = |committed| view(Membership::bootstrap(1, URLS[0], &[]), committed);
        assert!(admission(None).is_done(&voting(9), 0));
        let mut joining = admission(None);
        assert!(!joining.is_done(&view(Membership::default(), 0), 0));
        assert!(!joining.is_done(&voting(9), 8));
        assert!(joining.is_done(&voting(20), 9));
    }

    #[test]
    fn contacts_come_from_the_own_cluster_until_the_first_snapshot() {
        let mut admission = admission(Some(hello(5, 1)));
        let empty = view(Membership::default(), 0);
        for (hellos, known) in [([hello(6, 4), hello(5, 0)], 1), ([hello(5, 3), hello(5, 2)], 3)] {
            admission.note_responses(hellos.map(|hello| (String::new(), Ok(hello))).into());
            assert_eq!(admission.contacts(&empty).map(BTreeMap::len), Some(known));
        }
        assert_eq!(admission.contacts(&view(Membership::bootstrap(2, URLS[1], &[]), 1)), None);
    }

    #[test]
    fn a_member_that_joins_also_asks_where_the_others_are_moving() {
        let mut admission = admission(Some(hello(5, 1)));
        let new = "http://c:1";
        let moving = Hello { moves: [(0, (1, 0, Some(new.to_owned())))].into(), ..hello(5, 1) };
        admission.note_responses([moving, hello(5, 1)].map(|hello| (String::new(), Ok(hello))).into());
        admission.note_responses(vec![(URLS[1].to_owned(), Err("it has moved".to_owned()))]);
        assert_eq!(admission.urls_to_ask(&config()), [URLS[0], URLS[1], new]);
    }

    #[test]
    fn an_initial_member_in_another_cluster_is_named() {
        let config = config();
        let mut admission = admission(None);
        let view = view(Membership::bootstrap(1, URLS[0], &config.members), 1);
        let awaited: Hellos =
            Admission::awaited(&view).into_iter().map(|url| (url, Ok(hello(6, 1)))).collect();
        assert!(!admission.is_done(&view, 1));
        let reason = admission.go_on(&config, &view, 1, false, &awaited, Duration::ZERO).expect("it waits");
        assert!(reason.contains("vote: http://b:1 belongs to another cluster"), "{reason}");
    }

    #[test]
    fn progress_renews_the_wait_and_a_leader_extends_it() {
        let config = config();
        let mut admission = admission(None);
        let mut goes_on = |leader, receives_snapshot, now| {
            let view = View { leader, ..view(Membership::default(), 0) };
            admission.go_on(&config, &view, 0, receives_snapshot, &Vec::new(), now).is_ok()
        };
        assert!(goes_on(0, false, WAIT_MAX / 2) && !goes_on(0, false, WAIT_MAX));
        assert!(goes_on(0, true, WAIT_MAX) && !goes_on(0, false, 2 * WAIT_MAX));
        assert!(goes_on(2, false, 2 * WAIT_MAX) && goes_on(2, false, SNAPSHOT_WAIT_MAX));
        assert!(!goes_on(2, false, 2 * WAIT_MAX + SNAPSHOT_WAIT_MAX));
    }
}
