//! What the entries of the log contain.

use std::ops::Range;

use bytes::Bytes;

#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum Kind {
    /// Never written, so that no command is empty like the first entry of a leader.
    Invalid = 0,
    Write = 1,
    WriteOnce = 2,
    NewClient = 3,
    Allow = 4,
    /// Its `number` is a [verdict](super::verdict).
    Remove = 5,
    /// From here on the cluster uses the protocol in `number`, which all its members speak.
    Upgrade = 6,
    /// As many writes as `number` says: see [`pack`](super::pack). Needs protocol 2.
    Pack = 7,
    /// Skips as many indexes as `number` says: see [`gap`](crate::cluster::gap). Other members get a later snapshot, and never this entry.
    Gap = 8,
    /// The member whose id is in `client` may restart at this URL. From here on the cluster uses protocol 3.
    Move = 9,
    /// That member runs at this URL, which replaces its former one. `number` is `Identity::moves` of its directory.
    Arrival = 10,
}

/// The data of an entry. A member stops at a kind that it does not know, so a new meaning needs a new kind.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Command {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    /// A write, or a URL.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
    /// The leader's clock, in microseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub(crate) time: u64,
    /// Who waits for it: a member, which of its starts, and which call of that start.
    #[prost(fixed64, tag = "4")]
    pub(crate) member: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) start: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) call: u64,
    /// The client of a `WriteOnce`.
    #[prost(uint64, tag = "7")]
    pub(crate) client: u64,
    /// The sequence number of a `WriteOnce`. Each other kind that uses it says what it means.
    #[prost(uint64, tag = "8")]
    pub(crate) number: u64,
}

impl Command {
    pub(crate) fn new(kind: Kind, data: impl Into<Bytes>) -> Self {
        Self { kind: kind as i32, data: data.into(), ..Self::default() }
    }

    pub(crate) fn url(&self) -> &str {
        str::from_utf8(&self.data).unwrap_or_default()
    }

    pub(crate) fn is_about_members(&self) -> bool {
        matches!(self.kind(), Kind::Allow | Kind::Remove | Kind::Upgrade | Kind::Move | Kind::Arrival)
    }

    /// How many calls it has, and how many indexes it takes.
    pub(crate) fn count(&self) -> u64 {
        if matches!(self.kind(), Kind::Pack | Kind::Gap) { self.number } else { 1 }
    }

    pub(crate) fn calls(&self) -> Range<u64> {
        self.call..self.call.saturating_add(self.count())
    }
}
