//! The data directories that releases have stored. `member/tests/stored/` describes them, and compares all of their contents.

use std::fs;

use raftring_testkit::unpack_fixture;

use crate::fixtures::{Site, has};

const MEMBER_PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// An archive, a data directory in it, the name of its cluster, and a write in its log.
const DIRECTORIES: [(&str, &str, &str, &str); 8] = [
    ("log-formats", "1", "words", "the log"),
    ("0.3.0-removal", "pending-removal/0", "upgrade", "1-588 "),
    ("0.4.0", "single/0", "upgrade", "1-43 "),
    ("0.5.0", "single/0", "upgrade", "2-31 "),
    ("0.6.0", "single/0", "upgrade", "1-35 "),
    ("0.7.0", "single/0", "upgrade", "3-35 "),
    ("0.8.0", "single/0", "upgrade", "1-44 "),
    ("0.9.0", "single/0", "upgrade", "2-33 "),
];

#[test]
fn the_directory_of_each_release_is_listed_compared_and_recovered() {
    for (archive, directory, name, write) in DIRECTORIES {
        println!("{archive}");
        let site = Site::new();
        unpack_fixture(MEMBER_PACKAGE, archive, &site.root);
        fs::rename(site.path(directory), site.path("data")).expect("it is ours");
        has(&site.expect(0, "log data"), write);
        assert_eq!(site.json(0, "compare data")["latest"], "data");
        assert_eq!(site.json(0, &format!("recover data {} --yes", site.url(1)))["name"], name);
    }
}
