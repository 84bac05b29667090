//! To which members a member compresses.

/// To which members a member compresses its entries and snapshots. It needs the feature `zstd` at both ends.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Compression {
    /// To none. With the feature, the member still accepts what the others compress.
    #[default]
    Off,
    /// To all members, except those that are known to be in this member's [zone](crate::Config::zone).
    BetweenZones,
    /// To all members.
    All,
}

impl Compression {
    const NAMES: [(&str, Self); 3] = [("off", Self::Off), ("zones", Self::BetweenZones), ("all", Self::All)];

    /// Reads the value of `RAFTRING_COMPRESSION`.
    pub(crate) fn named(text: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, it)| it)
    }
}

#[cfg(test)]
mod tests {
    use super::Compression;
    use crate::Config;

    #[test]
    fn the_kinds_of_compression_keep_their_names() {
        for (name, compression) in [
            ("off", Compression::Off),
            ("zones", Compression::BetweenZones),
            ("all", Compression::All),
            ("ALL", Compression::All),
        ] {
            assert_eq!(Compression::named(name), Some(compression), "{name:?}");
        }
    }

    #[test]
    fn compression_is_off_by_default() {
        assert_eq!(Config::new("shop", "http://a:1", ["http://a:1"]).compression, Compression::Off);
        assert_eq!(Compression::default(), Compression::Off);
    }
}
