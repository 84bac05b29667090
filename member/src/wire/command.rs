//! What the entries of the log contain.

use std::ops::Range;

use bytes::Bytes;

/// A `WriteOnce` of this client with this data is a check: each replica notes its digest there, under the write's number. No client
/// has this id, so every release refuses the write, and it changes nothing.
pub(crate) const CHECK_CLIENT: u64 = 0;
pub(crate) const CHECK_DATA: &[u8] = b"raftring: check";

/// A `WriteOnce` with one of these numbers is a submitted write. Its answer is kept, and a repetition gets that answer. Earlier
/// releases treat it like any other.
pub(crate) const SUBMIT_NUMBERS: Range<u64> = 0xf0 << 56..0xf1 << 56;

pub(crate) fn is_check(client: u64, data: &[u8]) -> bool {
    client == CHECK_CLIENT && data == CHECK_DATA
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum Kind {
    /// Never written. Protobuf omits a 0, so such a command could be empty, and look like the first entry of a leader.
    Invalid = 0,
    Write = 1,
    WriteOnce = 2,
    NewClient = 3,
    Allow = 4,
    /// A removal. The command's `number` is a [`ConfChangeResult`](super::conf_change_result::ConfChangeResult).
    Remove = 5,
    /// From here on the cluster uses the protocol in `number`, which all its members speak.
    Upgrade = 6,
    /// A [pack](super::pack) of `number` writes. Needs protocol 2.
    Pack = 7,
    /// Skips `number` write indexes: see [`gap`](crate::cluster::gap). Other members get a later snapshot, and never this entry.
    Gap = 8,
    /// Begins a URL change: the member whose id is in `client` may restart at this URL. From here on the cluster uses protocol 3.
    Move = 9,
    /// Finishes a URL change: the member whose id is in `client` runs at this URL, which replaces its former one. `number` is
    /// `Identity::moves` of that member's directory.
    Arrival = 10,
    /// Switches to the version of the application in `number`, unless the version is held. From here on the cluster uses protocol 4.
    AppUpgrade = 11,
    /// Holds the version of the application if `number` is 1, and releases it if that is 0. From here on the cluster uses protocol 4.
    AppHold = 12,
}

/// The data of an entry. A member stops at a kind that it does not know, so a new meaning needs a new kind.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Command {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    /// The data of a write or of a pack, or a URL.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
    /// The leader's clock, in microseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub(crate) time: u64,
    /// The id of the member at which the caller waits. With `start` and `call` it identifies the call.
    #[prost(fixed64, tag = "4")]
    pub(crate) member: u64,
    /// That member's incarnation: the number of its starts.
    #[prost(uint64, tag = "5")]
    pub(crate) start: u64,
    /// The sequence number of the call within that incarnation. A pack has the number of its first call.
    #[prost(uint64, tag = "6")]
    pub(crate) call: u64,
    /// The client of a `WriteOnce`, or the id of the member that a removal or a URL change is about.
    #[prost(uint64, tag = "7")]
    pub(crate) client: u64,
    /// The sequence number of a `WriteOnce`. Other kinds that use this field document their own meaning.
    #[prost(uint64, tag = "8")]
    pub(crate) number: u64,
    /// The version of the application that the leader or the caller knew. A write has the highest one so far in its log.
    #[prost(uint32, tag = "9")]
    pub(crate) app_version: u32,
}

impl Command {
    pub(crate) fn new(kind: Kind, data: impl Into<Bytes>) -> Self {
        Self { kind: kind as i32, data: data.into(), ..Self::default() }
    }

    pub(crate) fn url(&self) -> &str {
        str::from_utf8(&self.data).unwrap_or_default()
    }

    /// True for a single write of the application. A check only looks like one.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.kind(), Kind::Write | Kind::WriteOnce) && !is_check(self.client, &self.data)
    }

    pub(crate) fn is_about_members(&self) -> bool {
        matches!(
            self.kind(),
            Kind::Allow
                | Kind::Remove
                | Kind::Upgrade
                | Kind::Move
                | Kind::Arrival
                | Kind::AppUpgrade
                | Kind::AppHold
        )
    }

    /// The number of calls in the command, which is also the number of write indexes that it takes.
    pub(crate) fn count(&self) -> u64 {
        if matches!(self.kind(), Kind::Pack | Kind::Gap) { self.number } else { 1 }
    }

    pub(crate) fn calls(&self) -> Range<u64> {
        self.call..self.call.saturating_add(self.count())
    }
}
