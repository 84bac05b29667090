//! The JSON field that 0.7.0 has added. Change this test only by adding.

use raftring_testkit::released_json::TEXT;
use serde_json::json;

use crate::released_0_4::check;
use crate::released_0_6::Mocks;

#[test]
fn the_status_has_a_verdict() {
    check(&Mocks::start().site, 7, "status", &json!({"verdict": TEXT}));
}
