//! The environment variable that 0.6.0 (4b5b3497) has added. Change this test only by adding.

use crate::stderr::{LEVEL_VARIABLE, Verbosity};

#[test]
fn the_levels_of_the_default_logger_keep_their_names() {
    assert_eq!(LEVEL_VARIABLE, "RAFTRING_LOG");
    for (name, level) in [
        ("error", Verbosity::Error),
        ("warn", Verbosity::Warn),
        ("warning", Verbosity::Warn),
        ("", Verbosity::Notice),
        ("notice", Verbosity::Notice),
        ("info", Verbosity::Info),
        ("debug", Verbosity::Debug),
        ("DEBUG", Verbosity::Debug),
    ] {
        assert_eq!(Verbosity::named(name), Some(level), "{name:?}");
    }
}
