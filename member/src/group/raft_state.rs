//! The state that all parts of a node read. Only the node changes it: a part gets `&RaftState`, and returns an [`Action`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raft::{RawNode, StateRole};
use raftring::Plaintext;
use raftring::raftpb::ConfChangeType;

use super::contacts::Contacts;
use super::time::Now;
use super::warnings::{Warning, Warnings};
use crate::apply::progress::{Position, Progress};
use crate::group::leadership::wish::Wish;
use crate::group::storage::log::Log;
use crate::group::storage::resource_limits::{ResourceLimits, UNCOMMITTED_BYTES_MAX};
use crate::limits::{ELECTION_TICKS, limits};
use crate::rules::Rule;
use crate::snapshot::base::MemberBase;
use crate::vocabulary::Vocabulary;
use crate::wal::entries::Entries;
use crate::wal::manifest::Manifest;
use crate::wire::health::NodeHealth;
use crate::wire::membership::Membership;
use crate::{Config, Failure};

/// What a node starts from.
pub(crate) struct StartLog {
    pub(crate) manifest: Manifest<MemberBase>,
    pub(crate) entries: Entries,
    /// The last entry that the state machine has.
    pub(crate) applied: Position,
    /// The members after that entry.
    pub(crate) membership: Membership,
}

/// What a part has decided that raft must do.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Asks the owner of the [leadership](super::leadership) to move it.
    MoveLeadership(Wish),
    /// Asks for pre-votes.
    Campaign,
    /// Proposes a membership change with this context, unless another one is under way.
    Change(ConfChangeType, u64, String),
    /// Proposes the removal of a member, and takes back an `allow` of its URL.
    Remove(u64),
    /// Allows the URL of this member again.
    AllowAgain(u64),
    /// Proposes the switch to protocol 2.
    Upgrade,
    /// Proposes the switch to this version of the application.
    UpgradeApp(u16),
    /// Refuses membership changes until the last entry is applied.
    HoldChanges,
}

/// How far the log and the state machine were at a tick.
#[derive(Clone, Copy)]
pub(super) struct Indexes {
    pub(super) last: u64,
    pub(super) committed: u64,
    pub(super) applied: u64,
}

pub(crate) struct RaftState {
    pub(super) raft: RawNode<Log>,
    /// The last entry in the applier's queue. It never decreases, and lies between `progress` and raft's commit index.
    pub(super) applied: Position,
    /// The members after that entry. `contacts` has the same ids. Each view shares this value.
    pub(super) membership: Arc<Membership>,
    pub(super) contacts: Contacts,
    pub(super) progress: Arc<Progress>,
    pub(super) limits: ResourceLimits,
    warnings: Warnings,
    pub(super) vocabulary: Vocabulary,
    pub(super) plaintext: Plaintext,
    /// The highest protocol that this member speaks. The cluster uses this or a lower one.
    pub(super) protocol: u32,
    /// The highest version of the application that this member supports.
    pub(super) app_version: u16,
    /// When the current turn began.
    pub(super) now: Now,
    /// The heartbeat interval.
    pub(super) tick: Duration,
    /// The ticks since the start. Ticks that a pause has skipped do not count.
    pub(super) ticks: u64,
    /// The indexes at the ticks of the last election timeout, the latest first. There is at least one.
    history: VecDeque<Indexes>,
}

impl RaftState {
    pub(super) fn new(
        config: &Config,
        log: StartLog,
        progress: Arc<Progress>,
        volume_bytes: u64,
        now: Now,
    ) -> Result<Self, Failure> {
        let StartLog { manifest, entries, applied, membership } = log;
        let id = manifest.base.identity.id;
        let committed = manifest.hard_state.commit;
        let settings = raft::Config {
            applied: applied.index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: 1,
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            max_size_per_msg: limits().append_bytes,
            max_inflight_msgs: 512,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            ..raft::Config::new(id)
        };
        let raft =
            RawNode::new(&settings, Log::new(manifest, entries, membership.conf_state()), &config.logger);
        Ok(Self {
            raft: raft.map_err(|error| Failure::Damaged(format!("raft refuses the log ({error})")))?,
            applied,
            contacts: Contacts::new(id, &membership),
            membership: Arc::new(membership),
            progress,
            limits: ResourceLimits::whole(config.log_bytes, volume_bytes),
            warnings: Warnings::new(config.logger.clone()),
            vocabulary: config.vocabulary,
            plaintext: config.plaintext(),
            protocol: config.protocol,
            app_version: config.app_version,
            now,
            tick: config.tick(),
            ticks: 0,
            history: [Indexes { last: committed, committed, applied: applied.index }].into(),
        })
    }

    /// Adds the current indexes to the history, at the end of a tick.
    pub(super) fn record_indexes(&mut self) {
        let log = &self.raft.raft.raft_log;
        self.history.truncate(ELECTION_TICKS - 1);
        self.history.push_front(Indexes {
            last: log.last_index(),
            committed: log.committed,
            applied: self.progress.index(),
        });
    }

    pub(super) fn assert_indexes(&self) {
        let log = &self.raft.raft.raft_log;
        assert!(self.log().snapshot_index() <= self.applied.index, "the snapshot is ahead of the state");
        assert!(self.applied.index <= log.committed, "an applied entry is not committed");
        assert!(log.committed <= log.last_index(), "a committed entry is not in the log");
        assert!(log.persisted <= log.last_index(), "a persisted entry is not in the log");
    }

    /// The indexes `ticks` ticks ago, and at most an election timeout ago. During a tick, 1 means the tick before.
    pub(super) fn indexes_ago(&self, ticks: usize) -> Indexes {
        self.history[ticks.min(self.history.len()) - 1]
    }

    /// True if entries have waited for this many ticks, and none was committed meanwhile.
    pub(super) fn is_stuck_for(&self, ticks: usize) -> bool {
        let then = self.indexes_ago(ticks);
        let committed = self.raft.raft.raft_log.committed;
        then.committed == committed && then.last > committed
    }

    /// Converts a time to ticks, rounding up, for waits that do not depend on the election timeout.
    pub(super) const fn ticks_in(&self, time: Duration) -> usize {
        time.as_nanos().div_ceil(self.tick.as_nanos()) as usize
    }

    pub(super) fn warn(&self, warning: Warning, text: impl FnOnce() -> String) {
        self.warnings.log(warning, self.now.elapsed, text);
    }

    /// Refuses the URL of a member that would bypass this member's TLS.
    pub(super) fn check_scheme_of(&self, url: &str) -> Result<(), String> {
        self.vocabulary.check_scheme_of(url, self.plaintext)
    }

    pub(super) const fn logger(&self) -> &slog::Logger {
        self.warnings.logger()
    }

    pub(super) fn log(&self) -> &Log {
        self.raft.store()
    }

    pub(super) fn id(&self) -> u64 {
        self.raft.raft.id
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// At a follower, true if the last heartbeat had this flag.
    pub(super) fn leader_says(&self, flag: u64) -> bool {
        self.contacts.contact(self.raft.raft.leader_id).leader_flags & flag != 0
    }

    /// At the leader, the last entry that a member is known to have.
    pub(super) fn matched(&self, id: u64) -> u64 {
        self.raft.raft.prs().get(id).map_or(0, |progress| progress.matched)
    }

    /// At the leader, true if the state machine of another member has applied this entry, and has room for more.
    pub(super) fn has_applied(&self, id: u64, index: u64) -> bool {
        self.contacts.contact(id).health.is_some_and(|health| health.applied >= index && !health.is_behind)
    }

    /// True if a member with this health runs, is not about to stop or to be removed, and would survive its next write.
    pub(super) fn stays(&self, id: u64, health: NodeHealth) -> bool {
        let is_ending =
            health.is_disk_broken || health.is_stopping && Rule::StoppingVoterIsNotCounted.holds();
        let is_kept = self.membership.members.get(&id).is_some_and(|member| !member.is_leaving);
        self.contacts.has_reported(id) && !is_ending && is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PROTOCOL;
    use crate::snapshot::checkpoint::SnapshotMeta;
    use crate::wal::record::HardState;

    impl RaftState {
        /// Member 1 of the voters 1 to 3, whose URLs are `http://m1:1` and so on. Entry 1 is committed, and a tick has 100 ms.
        pub(in crate::group) fn follower() -> Self {
            let mut membership = Membership::bootstrap(1, "http://m1:1", &[]);
            for id in [2, 3] {
                membership.add(id, &format!("http://m{id}:1"));
                membership.promote(id);
            }
            let mut base = MemberBase::default();
            base.identity.id = 1;
            base.checkpoint.snapshot = SnapshotMeta { index: 1, term: 1, membership: membership.clone() };
            let applied = Position::of(&base.checkpoint, 0);
            let manifest = Manifest::new(base, HardState { term: 1, commit: 1, ..HardState::default() });
            let log = StartLog { manifest, entries: Entries::after(1, 1), applied, membership };
            let mut config = Config::new("shop", "http://m1:1", ["http://m2:1"]);
            config.logger = slog::Logger::root(slog::Discard, slog::o!());
            Self::new(&config, log, Arc::default(), 0, Now::default()).expect("a valid log")
        }

        /// The member of `follower` as the leader of term 2, before it has heard any other member.
        pub(in crate::group) fn leader() -> Self {
            let mut state = Self::follower();
            state.raft.raft.become_candidate();
            state.raft.raft.become_leader();
            state
        }

        /// A member that has all committed entries responds to a heartbeat.
        pub(in crate::group) fn hear(&mut self, id: u64, health: NodeHealth) {
            let mut response = raft::eraftpb::Message::default();
            response.set_msg_type(raft::eraftpb::MessageType::MsgHeartbeatResponse);
            response.from = id;
            health.write(&mut response);
            self.contacts.note_received(
                &raftring::raft_rs::from_raft_rs(response).expect("a valid message"),
                self.now,
            );
            let committed = self.raft.raft.raft_log.committed;
            if let Some(progress) = self.raft.raft.mut_prs().get_mut(id) {
                progress.matched = committed;
            }
        }

        pub(in crate::group) fn pass(&mut self, ticks: usize) {
            for _ in 0..ticks {
                self.ticks += 1;
                self.now.elapsed += self.tick;
                self.contacts.tick();
                self.record_indexes();
            }
        }
    }

    impl NodeHealth {
        /// The health of a member that has applied entry 1.
        pub(in crate::group) fn good() -> Self {
            Self { applied: 1, protocol: PROTOCOL, reads_conf_change_results: true, ..Self::default() }
        }
    }

    #[test]
    fn a_member_stays_unless_it_is_silent_ending_or_marked() {
        let mut state = RaftState::leader();
        assert!(!state.stays(2, NodeHealth::good()));
        state.hear(2, NodeHealth::good());
        assert!(state.stays(2, NodeHealth::good()));
        assert!(!state.stays(2, NodeHealth { is_stopping: true, ..NodeHealth::good() }));
        assert!(!state.stays(2, NodeHealth { is_disk_broken: true, ..NodeHealth::good() }));
        assert_eq!(Arc::make_mut(&mut state.membership).request_removal("http://m2:1"), Ok(Some(2)));
        assert!(!state.stays(2, NodeHealth::good()));
    }
}
