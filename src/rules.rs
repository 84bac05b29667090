//! The rules of admission, writing and delivery. The simulator switches each one off, and must notice that.
//!
//! Without the feature `test-support`, `Rule::holds` is the constant `true`, so a reader of the product can skip each such condition.

/// One rule, which is named where the code follows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A sender refuses a message that its receiver would discard for its type or form.
    FormIsChecked,
    /// A sender refuses a message that exceeds the receiver's limits.
    FrameMustFit,
    /// A full queue keeps room for more important messages.
    RanksReserveRoom,
    /// A group takes at most half of a queue's remaining room.
    GroupQueuesInHalf,
    /// A heartbeat that finds its queue full is merged into an earlier one.
    HeartbeatsMerge,
    /// No message is encoded before one that was queued earlier.
    QueuedGoFirst,

    /// A long run is written in parts.
    LongRunLeavesInParts,
    /// More than half a buffer is written at once.
    HalfBufferLeavesAtOnce,
    /// An engine that reads its links writes when its input has drained.
    EngineWritesWhenDrained,
    /// A core writes the first batch of its turn at once.
    FirstOfTurnLeavesAtOnce,
    /// It does the same with the first batch that answers a read.
    AnswerLeavesAtOnce,
    /// A core writes its other batches at the end of its turn.
    CoreWritesAtEndOfTurn,
    /// A thread that encodes without a pause gathers its appends.
    ThreadGathers,
    /// A thread that has stopped while it gathered does so less often.
    GathersLessAfterStop,
    /// A thread without time for its writes leaves them to the core.
    BusyThreadLeavesToCore,
    /// The single messages of a thread that competes for its CPU share the core's writes.
    SinglesShareWrites,
    /// A backlog that the core's own tasks feed is written directly.
    BacklogCatchesUp,
    /// So is its encoded tail, which returns the stream to direct writes.
    BacklogEndsDirectly,

    /// A new message is offered only after those that wait.
    WaitingGoFirst,
    /// A stream with appends or bytes that wait is not read.
    StreamIsHeld,
    /// The waiting lists of a stream that is read are limited.
    ListsAreLimited,
    /// Proposals have a waiting list of their own.
    ProposalsWaitApart,
    /// The waiting list of a group takes at most half of the remaining room.
    GroupWaitsInHalf,
    /// The messages of a peer that was removed or moved are not delivered.
    RetiredPeerDeliversNothing,
    /// An engine reads a link only after it has got what the core has read there.
    EngineReadsAfterCore,
    /// The core reads a link that an engine leaves unread.
    CoreReadsForAbsentEngine,

    /// The time for which a core has paused does not count as a silence of its peers.
    PauseIsNoSilence,
    /// A member that reads one of etcd's streams offers a link again.
    StreamRetriesLink,
    /// A link is closed only when its peer has confirmed all messages, or after a bound.
    LinkClosesInOrder,
    /// The echoes of a stopping member confirm no message.
    StoppingMemberConfirmsNothing,
    /// The urgent link between engines has credits, and so is always read.
    UrgentLinkHasCredits,
    /// A link that is not read closes when its peer is silent on the other one.
    HeldLinkFollowsSilence,
    /// A link that is not read ends with its connection.
    HeldLinkEndsWithWriter,
    /// A frame for which the process has no memory yet waits for it.
    FrameWaitsForRoom,
    /// Each peer keeps a part of the budget of all queues.
    PeersKeepPartOfBudget,
    /// An engine's messages wait for the first link to a new peer.
    MessagesWaitForFirstLink,
    /// A second connection is dialled beside a link whose data stay unacknowledged.
    StalledLinkHasTrial,
    /// That link is closed only if the second connection works.
    LinkOutlastsFailedTrial,

    /// A process that is not the current one waits for a probe of the peer's URL.
    ClaimWaitsForProbe,
    /// The time of that probe's lookup does not count as a silence of the URL.
    LookupIsNoSilence,
    /// A claim that has waited in vain for that probe displaces no process that is connected.
    UndecidedClaimIsRepeated,
    /// A probe that has connected gets more time for its answer.
    OpenProbeGetsMoreTime,
    /// A probe gets at least the time that an earlier answer has taken.
    AnswerShowsDistance,
    /// No process is admitted before the first probe has an outcome.
    FirstProbeIsAwaited,
    /// A claim that may be from a process which has exited must be repeated.
    OutdatedClaimIsRepeated,
    /// A process that has run beside the member stays refused while the URL is silent.
    TwinStaysRefused,
    /// Of two processes of which none answers at the URL, all peers keep the same.
    UndialledTwinsAreRanked,
    /// Posts are admitted only from the current process.
    PostsPassGate,
    /// An engine gets `Restarted` after the former process's messages, and before those of the new one.
    RestartIsBarrier,
    /// A handshake that has missed its deadline gets more time at the next attempt.
    HandshakeTimeGrows,
    /// The answer to a hello has its own deadline.
    HelloHasOwnDeadline,

    /// An address that has accepted a connection, and has not answered as the member, is tried after the others.
    FailedAddressGoesLast,
    /// The answer of another cluster pauses only the dials of its own address.
    BackOffIsForAddress,
    /// A new URL ends the dial of the old one.
    NewUrlEndsDial,
    /// No handshake is closed while there is room for it.
    FreeSlotsAreUsed,
    /// The limit on error responses does not apply to a member that is unknown or removed, nor to `Busy`.
    OwedResponsesAreSent,
}

#[cfg(feature = "test-support")]
thread_local! {
    static SWITCHED_OFF: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    #[cfg(not(feature = "test-support"))]
    pub(crate) const fn holds(self) -> bool {
        true
    }

    #[cfg(feature = "test-support")]
    pub(crate) fn holds(self) -> bool {
        SWITCHED_OFF.get() != Some(self)
    }

    /// Switches one rule off on this thread, and all others on.
    #[cfg(feature = "test-support")]
    pub fn switch_off(rule: Option<Self>) {
        SWITCHED_OFF.set(rule);
    }
}
