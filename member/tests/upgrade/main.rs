//! Members of a release and today's in one cluster, under writes at every member: `tests/run.sh upgrades old_upgrades`.

mod before_0_7;
mod cluster;
mod operations;
mod output;
mod released_0_7;
mod rolling;
mod with_0_8;

use raftring_testkit::example;
use raftring_testkit::release::{Build, V0_2, V0_3, V0_4};

/// The build of a release, and today's build of the same server.
fn builds(commit: &str) -> Option<(Build, Build)> {
    let old = Build::released("member", commit)?;
    let server = if [V0_2, V0_3, V0_4].contains(&commit) { "upgrade_server" } else { "released_server" };
    Some((old, Build::todays(example(server))))
}
