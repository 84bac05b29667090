//! The rules that keep a member safe and serving. The simulator or a unit test switches each one off, and must notice that.
//!
//! Outside the tests `Rule::holds` is the constant `true`, so a reader of the product can skip each such condition.

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rule {
    /// Every log begins with a snapshot that names the members.
    LogBeginsWithSnapshot,
    /// No write is accepted until all initial members vote.
    InitialMembersAreCounted,
    /// A cluster is bootstrapped only if all members of the list answer that they are new.
    AllAreNew,
    /// A cluster is bootstrapped only if all initial members have the same list.
    ListsAreEqual,
    /// A member listens for members outside its list before it bootstraps a cluster.
    NewMemberListens,
    /// A member bootstraps no cluster while members of an existing cluster connect to it.
    BootstrapWaitsForSilence,
    /// A recovered member announces itself at the URLs of the former members.
    RecoveryIsAnnounced,
    /// A new member does not join after it has found another member at its URL.
    TakenUrlIsNotUsed,
    /// A member with an empty data directory has a new id.
    IdsAreNew,
    /// A member votes only after it has caught up.
    LearnerCatchesUp,
    /// A member is replaced only if it is silent.
    OnlySilentIsReplaced,
    /// A snapshot is sent only to a member that it names.
    SnapshotNamesReceiver,
    /// A leader accepts a batch of writes once.
    BatchIsAcceptedOnce,
    /// A leader accepts only batches of its own term.
    BatchBelongsToTerm,
    /// A write is sent to another leader only after an entry of a later term was applied.
    LossIsCertain,
    /// A write that a received snapshot may contain is not sent again.
    SkippedIsUnknown,
    /// A read is confirmed only by a request that was sent after it had arrived.
    ReadHasLaterRequest,
    /// A read waits for the entry at its read index.
    ReadWaitsForIndex,
    /// A read round needs responses from a majority of the voters.
    RoundNeedsMajority,
    /// A follower responds to a read round only in the term of that round.
    RoundNeedsSameTerm,
    /// A leader begins no read round until it has committed an entry of its term.
    RoundNeedsCommitInTerm,
    /// A leader confirms a follower's reads without a round only if the two are a majority of the voters.
    PairIsMajority,
    /// A follower commits up to a read index that has overtaken its entry, when that entry arrives.
    ReadIndexIsCommitted,
    /// The term and the commit index are published for read rounds before a message or the applier reveals them.
    StateIsPublishedFirst,
    /// The state machine gets writes, reads and snapshot requests in one order.
    WorkIsInOrder,
    /// A copy that has changed is no snapshot, and writes that a restored state has are not applied again.
    NoWriteIsInSnapshotTwice,
    /// The last write of each client is in the snapshot.
    ClientsAreInSnapshot,
    /// A write to the log is synced.
    LogIsSynced,
    /// A write to the log shares no block with an earlier one.
    FrameOwnsItsBlocks,
    /// The name of a segment is synced before the log goes on in it.
    SegmentHasItsName,
    /// The log is truncated without a snapshot only after the state machine has synced.
    StateIsSynced,
    /// A new file is synced before it gets its name.
    FileIsSynced,
    /// The directory is synced after a new file has got its name.
    DirectoryIsSynced,
    /// Old snapshots and segments are removed only after the manifest no longer refers to them.
    OldFilesGoLast,
    /// A snapshot file that the log does not name is not used.
    OnlyNamedFileCounts,
    /// A member stops after a disk error.
    ErrorStopsMember,
    /// The next start writes the last frame of the log again, because its sync may have failed.
    LastFrameIsRewritten,
    /// A member whose state machine is far behind accepts no more entries.
    LogIsBounded,
    /// A learner becomes a voter only after its state machine has caught up.
    LearnerHasApplied,
    /// A batch that is still on its way to the leader is not sent again.
    SlowBatchIsNotResent,
    /// An append that is still on its way to a follower is not sent again.
    SlowAppendIsNotResent,
    /// A leader that accepts no more writes, or provides no snapshot, transfers its leadership.
    StalledLeaderTransfers,
    /// After a slow read of old entries, the next one is larger.
    SlowReadsGrow,
    /// A late leader also sends the entries that follow its snapshot, before it yields.
    CatchUpEndsBeforeYield,
    /// A snapshot whose file is missing or damaged is taken again.
    LostSnapshotIsReplaced,
    /// A leader does not stamp writes with a clock that is far from the majority's.
    ClockIsChecked,
    /// The timestamps of writes keep advancing after the clocks have stepped back.
    TimeAdvances,
    /// A cluster switches to a protocol only when all its members speak it.
    AllSpeakProtocol,
    /// A fenced write is not proposed to the leader of a later term.
    FencedWriteKeepsItsTerm,
    /// A read replica never becomes a voter.
    ReplicaIsNotPromoted,
    /// A member that is asked to stop first answers its calls.
    StopFinishesCalls,
    /// A snapshot that fails does not stop the member.
    FailedSnapshotIsDiscarded,
    /// A snapshot leaves room for the log.
    SnapshotKeepsReserve,
    /// A state that syncs keeps a snapshot file only while another member needs it.
    UnneededSnapshotIsRemoved,
    /// A removal is proposed when it is requested, or refused.
    RemovalIsDecidedAtOnce,
    /// A member does not start from a directory whose restore has not succeeded.
    UnfinishedRestoreIsRefused,
    /// A restored or recovered cluster gives no index and no term out again.
    IdentifiersJump,
    /// A segment that is shorter than its frames say is refused.
    SegmentHasItsSize,
    /// A member stops when a leader lacks an entry that it has committed.
    CommittedTermsAreCompared,
    /// A voter that has announced its stop does not count for `can_lose_voter`.
    StoppingVoterIsNotCounted,
    /// The status of a member whose raft thread hangs does not stay healthy.
    OldViewExpires,
    /// A URL change to https begins only if all members that are known to run have a certificate.
    AllCanFollowMove,
    /// A member that has applied a URL change still knows of the change at its next start.
    MoveIsDurable,
    /// A member does not start while it runs at its other URL, or at a URL that a finished URL change has replaced.
    MemberRunsOnce,
    /// A member keeps its old URL until another one has reached it at the new one.
    NewUrlIsReached,
    /// What a shard sends, applies or reports waits until the records before it are durable in the journal.
    OutputsWaitForJournal,
    /// The acks of a shard's follower wait until their entries are durable in the journal.
    AcksWaitForJournal,
    /// The node of a shard gets a turn after an fsync that lets it commit, apply or acknowledge an entry.
    FsyncGetsItsTurn,
    /// The node of a shard gets a turn after a response to a read round.
    ReadRoundGetsItsTurn,
    /// The journal is recycled only where the shards' own logs have its records.
    JournalIsRecycledLast,
    /// Records that replace entries of a shard's own log reach that log before its next checkpoint.
    ReplacementIsFlushed,
    /// A start installs the snapshots that only the journal names.
    InstallIsReplayed,
    /// A start refuses a shard's own log that lacks records which the journal has already recycled.
    OwnLogIsChecked,
    /// The old records of a shard are moved to its own log, so that no shard pins the journal.
    OldRecordsAreFlushed,
    /// The room for the records that only the journal has is set aside.
    WriteBufferKeepsItsRoom,
    /// A checkpoint fails like a snapshot if the log's manifest would have no room for it.
    CheckpointMustFit,
    /// The shards share one budget for their entries in memory.
    BudgetIsShared,
    /// Only a few shards at a time take and send snapshots for other members.
    SnapshotsAreRationed,
    /// A shard drops the appends that arrive while a received snapshot is on its way to its node.
    NoAppendOvertakesSnapshot,
    /// The leaders at a member whose journal hangs transfer their leadership.
    HungJournalYields,
    /// The leadership returns only to a replica that has kept up for a while.
    PreferredReplicaWaits,
    /// A member is removed only after all shards have removed its replicas.
    ReplicasLeaveFirst,
    /// A leaving member that the root group needs for its majority does not hold up the removal of other members.
    SpareMemberLeavesFirst,
    /// A change of a shard's replicas counts for the table only when a majority of the replicas has applied the change.
    ChangeIsSettled,
    /// A replica is deleted only when a table that is newer than the replica no longer lists it.
    OnlyDroppedReplicaIsDeleted,
    /// A replica that was deleted is not created again, whatever an old table says.
    DeletedReplicaStaysDeleted,
    /// A start removes the directory of a replica whose creation was interrupted.
    UnlistedReplicaIsRemoved,
    /// A start replays only the records of the present replica of a shard.
    RecordsNameTheirReplica,
    /// The name of a new replica's directory is synced before the journal's manifest lists that replica.
    ReplicaDirectoryIsSynced,
    /// A replica move is cancelled if its target is silent or unhealthy.
    StuckMoveIsCancelled,
    /// A replica that is moved away stays a voter until its calls are answered.
    RetiredReplicaFinishesCalls,
    /// A member that has given up its spread replicas is removed only after it has answered its calls.
    RemovedMemberFinishesCalls,
    /// A member that stops responds to relayed calls until the others know its successors.
    StopWaitsForRelays,
    /// After a start, a spread replica accepts no calls until it has heard of a leader.
    CallsAwaitLeader,
    /// No replica is replaced while many members are silent.
    PartitionMovesNothing,
    /// A relayed write whose response is lost is not sent again.
    LostRelayIsUnknown,
    /// The writes of a member to a shard wait either at its replica or in its relay.
    WritesTakeOneWay,
    /// A retired replica that still believes that it leads keeps the relay from sending writes to its successor.
    DeposedLeaderHoldsRelay,
    /// A member counts as lost only if no monitor reaches it. The monitors are the members that the deciding member hears.
    AllMonitorsAreAsked,
    /// The monitors must be a majority of the root group's voters.
    MonitorsAreMajority,
    /// A member that the operator has reached does not count as lost.
    OperatorIsMonitor,
    /// A member counts as silent or stopped only after several election timeouts.
    OutageMustLast,
    /// A silent member may be cut off, so it counts as lost only if the operator declares that.
    SilenceIsNoLoss,
    /// A shard whose running replicas could elect a leader is not recovered.
    RunningMajorityIsKept,
    /// A recovery takes the voters also from a replica that is removed, whose report may be the only one since that removal.
    RemovedReplicaKnowsVoters,
    /// A recovery counts the table's replicas if the reports still have a voter that the table has dropped.
    TableOutdatesVoters,
    /// A recovery counts a replica that is still starting, and does not take it for lost.
    StartingReplicaCounts,
    /// A recovery does not begin while its survivor has a full disk, or is cut off from the root group's leader.
    SurvivorCanFinish,
    /// The survivor of a recovery removes all other replicas that it knows, and not only those in the table.
    RecoveryRemovesAllOthers,
    /// A replica that a recovery has retired accepts no messages.
    RecoveryIsolatesOthers,
    /// A replica that a recovery has retired is set aside if it has entries that the survivor lacked.
    LaterReplicaIsSetAside,
    /// A dropped replica is deleted only while its member hears a leader that goes on without it.
    DroppedReplicaAwaitsLeader,
    /// A removal whose caller has not seen the table with its proposal is not refused.
    SkippedTableMayHaveEffect,
    /// A leader that is far slower than another voter, or that reaches fewer members, transfers its leadership.
    ImpairedLeaderYields,
    /// The leadership does not return to a preferred replica that is impaired.
    ImpairedMemberStaysFollower,
    /// A member behind a broken link takes the health of the shards from a member that hears more.
    CutOffMemberAsksOthers,
    /// A shard whose majority is on full disks refuses writes, and still takes membership changes.
    FullShardTakesChanges,
    /// A shard whose majority is on full disks takes the writes that free space.
    FullShardFreesSpace,
    /// A member refuses writes early enough to keep the room for one snapshot.
    FullDiskKeepsSnapshotRoom,
    /// Replicas move away from a disk that is filling.
    FillingDiskIsEvacuated,
    /// Outside a repair, a new replica leaves room for the margin that its own state adds to the disk.
    NewReplicaRaisesMargin,
    /// The replicas of a member whose disk hangs, or that is impaired and lags, are replaced like those of a silent member.
    FailingMemberIsReplaced,
    /// Other members are preferred to an impaired one as the target of a replica move.
    ImpairedMemberIsAvoided,
    /// A link that carries reports counts as broken if one end cannot dial the other.
    UndialableLinkIsBroken,
    /// The loss of a link's bulk stream after a stall makes the link count as broken, if its urgent stream works.
    LostBulkStreamBreaksLink,
    /// An impaired leader whose appends do not arrive in time gives up its leadership all the same.
    StuckLeaderForcesTransfer,
    /// A state machine that applies nothing is named, and its backups are refused.
    HungStateIsNoticed,
    /// A dropped replica stays open until its stalled state machine makes progress or counts as hung.
    DroppedReplicaShowsHang,
    /// A member that was late goes on reporting its delay for a while, and for longer each time.
    LateMemberStaysSuspect,
    /// A member that has just started does not count as quicker than one that has measured its waits for far longer.
    NewMemberIsNoQuicker,
    /// A leader stays if its delay has come with the leadership.
    InheritedDelayIsExcused,
    /// A wait that a follower has too, as for its disk, does not count as one that has come with the leadership.
    SlowDiskIsNotInherited,
    /// A long pause of the process does not count as a wait that has come with the leadership.
    LongPauseIsNotInherited,
    /// An inherited delay excuses a leader only while it is measured, and not while it is merely remembered.
    ExcuseEndsWithLoad,
    /// The waits on a link no longer count once the steady fault of its other end is over.
    EndedFaultOfOtherIsForgotten,
    /// The time of a write in `apply` counts even if no tick falls into it.
    ApplyIsTimed,
    /// The time of a query counts for the delay of a member with spread shards.
    QueryIsTimed,
    /// A member that is suspect already is compared with members that have just started, too.
    SuspectYieldsToNewMember,
    /// The waits on a link do not count while a snapshot leaves or reaches one of its ends.
    OwnSnapshotIsNoFault,
    /// The entries that still wait when a replica has just caught up do not count as its member's delay.
    BacklogIsNoFault,
    /// A voter's distance from the others does not count against its higher priority.
    PriorityOutranksDistance,
    /// The time that the reports of a distant voter travel does not count as its lag.
    DistantVoterKeepsUp,
    /// A link counts as broken if it is silent or far slower than a detour.
    LateLinkIsBroken,
    /// A link is only as late as the quicker of its two streams.
    QuickerStreamCounts,
    /// Followers ignore a leader that can send only a trickle, and elect another one.
    TricklingLeaderIsIgnored,
    /// A suspect follower that has no leader gives the other voters time to elect one of them.
    SuspectStandsBack,
    /// A member that keeps shards under-replicated for long is named.
    LaggingMemberIsNamed,
    /// A replica move that makes progress is not given up.
    ProgressExtendsMove,
    /// A replica move outlasts a brief stall of its target's disk.
    BriefStallKeepsMove,
    /// A snapshot that is saved for a follower whose transfers keep failing is no progress.
    FutileSaveIsNoProgress,
    /// Other members are preferred to the target of a stalled replica move.
    StalledTargetIsAvoided,
    /// A member whose table is outdated names no replica move as stalled.
    OutdatedTableNamesNoStall,
    /// A shard that needs a retired replica for its majority is still repaired.
    BlockedRemovalAllowsRepair,
    /// A replica responds to a replica that it learns of only from a message.
    SenderIsLearned,
    /// A suspension of moves begins and ends by the clock of a majority.
    SuspensionUsesClusterClock,
    /// A leader has only as many uncommitted bytes as its followers commit in a short time.
    UncommittedEntriesFollowRate,
    /// A write that has waited behind other writes for most of its timeout is refused.
    LateWriteIsRefused,
    /// A write does not overtake an earlier write that waits for the root group.
    ParkedWriteKeepsItsPlace,
    /// A replica stops when its directory is deleted.
    DeletedReplicaIsNoticed,
    /// A replica that cannot be opened, or whose files are damaged, stops only itself.
    ReplicaFailsAlone,
    /// The journal's records of a damaged own log are kept in a file.
    DamagedLogKeepsRecords,
    /// A member gets no replica of a shard that has failed there.
    FailedShardIsBarred,
    /// The calls of a shard whose majority has failed are refused with that cause.
    FailedShardIsNamed,
    /// A replica is rebuilt only while the other replicas are a majority.
    RebuildNeedsMajority,
    /// The directory of a replica that is rebuilt is kept.
    RebuiltReplicaIsKept,
    /// The cluster switches to a version of the application only when all members support it.
    AllSupportAppVersion,
    /// The cluster does not switch while an operator holds its version.
    HeldAppVersionStays,
    /// A program applies no write and no snapshot of a later version.
    OlderProgramIsRefused,
    /// A snapshot has the version of its last write.
    AppVersionIsInSnapshot,
    /// A write has at least the version that its caller has seen.
    CallerStampsAppVersion,
    /// The replicas of a shard compare the hashes of their answers.
    AnswersAreCompared,
    /// A leader whose state differs transfers its leadership.
    DifferentReplicaYields,
    /// A replica whose state differs sends no snapshot.
    DifferentReplicaIsNoSource,
    /// A replica's own log remembers that its state differs.
    DifferenceIsDurable,
    /// The answers of a replica that differs do not count in a comparison.
    DifferentReplicaHasNoSay,
    /// A new copy adds no weight to the replica from which it may have been made.
    CopyHasNoSay,
    /// A copy that may have been made from a replica that differs counts as different too.
    CopyIsSuspected,
    /// A copy adds no weight to the digest of its source until a check has vouched for it.
    CopyIsNoEvidence,
    /// A replica installs no snapshot of one that differs, and a copy counts as different once its source does.
    DoubtTravelsWithState,
    /// A source that misses a check differs if its copy is outvoted there.
    SourceSharesDoubt,
    /// A replica that its shard had at a verdict, a choice or a recovery is never deleted.
    DoubtedReplicaIsKept,
    /// A rebalance moves no further replica of a shard while its last copy may have a difference that is not found yet.
    RebalanceAwaitsComparison,
    /// A replica that differs answers no read, no write and no backup from its state.
    DifferentReplicaGivesNoAnswer,
    /// A replica that differs relays the calls of its member.
    DifferentReplicaRelays,
    /// While replicas differ, no rebuild or removal takes one away unless another one may be copied.
    LastSourceStays,
    /// A shard is not said to lack a source while its new leader has not heard the other replicas.
    MissingSourceMustLast,
    /// A new replica that differs does not replace the last one that may be copied.
    MoveKeepsLastSource,
    /// A choice is refused if a snapshot replaces the state of its replica while the call waits.
    ReplacedStateIsNotChosen,
    /// A recovery prefers a replica that does not differ.
    SurvivorIsTrusted,
    /// A shard removes the replica of a lost member before it promotes another one.
    LostVoterLeavesFirst,
    /// A query gets the time with which the shard's leader would stamp a write.
    QueryUsesLeadersClock,
    /// Rows of a shared database are deleted only after the journal's manifest has released their replica.
    OnlyReleasedRowsAreDeleted,
    /// The rows of a kept replica stay until its directory has its state.
    KeptReplicaKeepsRows,
    /// No snapshot replaces a state that differs.
    DifferentStateIsNotReplaced,
    /// A snapshot has the kept answers.
    AnswersAreInSnapshot,
    /// A submitted write is not refused after an attempt with an unknown outcome.
    UnknownAttemptCounts,
    /// A leader transfers its leadership to a healthy voter with a higher priority.
    LeadershipFollowsPriority,
    /// After a stop or a failure of the leader, the voter with the highest priority is the first to campaign.
    SuccessorFollowsPriority,
    /// A follower is ready only when it has applied its leader's commit index, and not merely its own.
    ReadinessNeedsLeadersCommit,
    /// A member that is leaving gets no leadership by its priority.
    LeavingMemberLosesPriority,
}

#[cfg(test)]
thread_local! {
    pub(crate) static SWITCHED_OFF: std::cell::RefCell<Vec<Rule>> = const { std::cell::RefCell::new(Vec::new()) };
}

impl Rule {
    #[cfg(not(test))]
    pub(crate) const fn holds(self) -> bool {
        true
    }

    #[cfg(test)]
    pub(crate) fn holds(self) -> bool {
        SWITCHED_OFF.with_borrow(|rules| !rules.contains(&self))
    }
}

/// **A deliberate bug**, which runs only while the simulator has switched the rule off. No product build has it.
macro_rules! mutant {
    ($rule:ident, $wrong:block) => {
        if !$crate::rules::Rule::$rule.holds() $wrong
    };
}
pub(crate) use mutant;
