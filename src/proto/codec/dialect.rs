//! Which unset fields are written.

/// How a release of etcd encodes its messages ("Which fields are written" in [the protocol](crate::manual::protocol)). Every release can
/// decode all of them, so the choice matters only if bytes are compared.
///
/// ```text
///                                V3_4   V3_6   V3_7   Full
///   scalars of Message, Entry     all    all    set    all
///   Message.snapshot              all    set    set    set
///   scalars in a snapshot         all    all    set    set
///   Message.vote                  none   all    set    set
///   Message.responses             none   set    set    set
///   bytes fields                  set    set    set    set
///
///   all: written even if unset, as zero     set: written if set, zero or not     none: omitted
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Dialect {
    /// etcd 3.4 and 3.5 (dialect A): gogoproto, with a snapshot in every message.
    V3_4,
    /// etcd 3.6 (dialect B): gogoproto, the snapshot optional, a vote in every message.
    V3_6,
    /// etcd 3.7 and later (dialect C): exactly the fields that are set.
    V3_7,
    /// Like [`Dialect::V3_7`], but with all scalars of messages and entries, for readers that expect them.
    #[default]
    Full,
}

impl Dialect {
    /// All dialects, for tests.
    pub const ALL: [Self; 4] = [Self::V3_4, Self::V3_6, Self::V3_7, Self::Full];

    pub(super) const fn fills_message(self) -> bool {
        !matches!(self, Self::V3_7)
    }

    pub(super) const fn fills_snapshot(self) -> bool {
        matches!(self, Self::V3_4 | Self::V3_6)
    }
}
