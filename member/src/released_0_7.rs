//! The values of `RAFTRING_COMPRESSION`, which 0.7.0 (576d24ff) has added. Change this test only by adding.

use crate::Compression;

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
