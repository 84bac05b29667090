//! The exit codes of an unknown outcome and of an outdated member. The tests of the JSON check those of the other results.

use crate::expect::check_error;
use crate::faults::{Proxied, is_order, response};
use crate::fixtures::has;
use crate::mocks::Mocks;

#[test]
fn an_unknown_outcome_has_its_own_exit_code() {
    let proxied = Proxied::start();
    proxied.inject(|request, bytes| {
        if is_order(request) {
            *bytes = response(200, r#"{"state": "unknown"}"#);
        }
    });
    check_error(&proxied.site, 4, &format!("allow {}", proxied.site.url(1)), "unknown");
}

#[test]
fn each_command_is_refused_while_a_member_before_0_9_responds() {
    let mocks = Mocks::of_releases(["0.9.0", "0.10.0", "0.8.0"]);
    let site = &mocks.site;
    for command in ["status", "check 0", "hold-version", "recover-shard 1 --yes", "wait --can-lose-voter"] {
        let text = site.expect(3, command);
        has(&text, &format!("{} runs a release of raftring before 0.9.0", site.url(2)));
        has(&text, "first upgrade all members to 0.9.0, or stop them all");
    }
    assert_eq!(mocks.order_count(), 0);
}
