//! The format of the history in the root group's entries and snapshots.
//!
//! Both use field numbers that a table does not have. So such an entry reads as a table of version 0, which is ignored, and a
//! snapshot without a history is only a table.

/// The longest text of an event or a condition.
const TEXT_BYTES_MAX: usize = 700;

#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum EventKind {
    /// An event of a later release is read as this one.
    Other = 0,
    Call = 1,
    MemberJoined = 2,
    MemberLeft = 3,
    MemberStarted = 4,
    MemberSilent = 5,
    MemberReturned = 6,
    ProblemBegan = 7,
    ProblemEnded = 8,
    MoveBegan = 9,
    MoveEnded = 10,
    MoveGivenUp = 11,
    CallEnded = 12,
    BackupSaved = 13,
    Outage = 14,
}

impl EventKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Other => "other",
            Self::Call => "call",
            Self::MemberJoined => "member_joined",
            Self::MemberLeft => "member_left",
            Self::MemberStarted => "member_started",
            Self::MemberSilent => "member_silent",
            Self::MemberReturned => "member_returned",
            Self::ProblemBegan => "problem_began",
            Self::ProblemEnded => "problem_ended",
            Self::MoveBegan => "move_began",
            Self::MoveEnded => "move_ended",
            Self::MoveGivenUp => "move_given_up",
            Self::CallEnded => "call_ended",
            Self::BackupSaved => "backup_saved",
            Self::Outage => "outage",
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Event {
    /// The history counts its events from 1. The number is 0 until the event is recorded.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// The wall clock of the member that has observed the event, in microseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub(crate) time: u64,
    #[prost(enumeration = "EventKind", tag = "3")]
    pub(crate) kind: i32,
    /// A hash that is equal for the events about one condition, and for the calls of one origin.
    #[prost(fixed32, tag = "4")]
    pub(crate) subject: u32,
    #[prost(string, tag = "5")]
    pub(crate) text: String,
}

impl Event {
    /// The text is shortened to one line.
    pub(crate) fn new(kind: EventKind, subject: u32, text: &str, time: u64) -> Self {
        let mut text = text.replace(char::is_control, " ");
        while text.len() > TEXT_BYTES_MAX {
            text.pop();
        }
        Self { number: 0, time, kind: kind.into(), subject, text }
    }

    /// True unless the text is one that no member would have made.
    pub(crate) fn is_valid(&self) -> bool {
        self.text.len() <= TEXT_BYTES_MAX && !self.text.contains(char::is_control)
    }
}

/// A state that has begun and will end, such as the silence of a member.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Condition {
    /// The event that will end the condition, without its time.
    #[prost(message, required, tag = "1")]
    pub(crate) end: Event,
    /// If the member with this id is removed, the condition ends without an event. It is 0 if no removal does that.
    #[prost(fixed64, tag = "2")]
    pub(crate) member: u64,
}

/// One step of the history. It has no effect if its condition is open or closed already, so it can be repeated.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Change {
    #[prost(message, optional, tag = "1")]
    pub(crate) event: Option<Event>,
    #[prost(message, optional, tag = "2")]
    pub(crate) opens: Option<Condition>,
    /// The subject of a condition.
    #[prost(fixed32, optional, tag = "3")]
    pub(crate) closes: Option<u32>,
}

/// A write to the root group.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Changes {
    #[prost(message, repeated, tag = "100")]
    pub(crate) changes: Vec<Change>,
}

/// What follows the table in a snapshot of the root group.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredHistory {
    #[prost(message, repeated, tag = "101")]
    pub(crate) events: Vec<Event>,
    #[prost(message, repeated, tag = "102")]
    pub(crate) open: Vec<Condition>,
}
