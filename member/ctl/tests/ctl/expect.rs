//! Checks the exit code and the JSON of a command.

use raftring_testkit::json::{TEXT, assert_has_fields};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::fixtures::Site;

/// Checks the exit code and the JSON of a command.
#[track_caller]
pub(crate) fn check(site: &Site, code: i32, arguments: &str, expected: &Value) {
    assert_has_fields(&site.json(code, arguments), expected);
}

#[track_caller]
pub(crate) fn check_error(site: &Site, code: i32, arguments: &str, error: &str) {
    check(site, code, arguments, &json!({"error": error, "message": TEXT}));
}

/// Repeats a command until it exits with this code. On a busy machine it may first be refused, or find the cluster unhealthy.
#[track_caller]
pub(crate) fn until_exit(site: &Site, code: i32, arguments: &str) -> Value {
    wait_for(arguments, || {
        let run = site.run(&format!("{arguments} --json"));
        assert!([Some(code), Some(3), Some(7)].contains(&run.code), "{arguments}: {run:?}");
        (run.code == Some(code)).then(|| run.json())
    })
}

#[track_caller]
pub(crate) fn check_done(site: &Site, arguments: &str, expected: &Value) {
    assert_has_fields(&until_exit(site, 0, arguments), expected);
}

/// Waits until no replica moves. A member that stops without a majority would wait for its last change of the table.
#[track_caller]
pub(crate) fn settle(site: &Site) {
    until_exit(site, 0, "wait --balanced");
}
