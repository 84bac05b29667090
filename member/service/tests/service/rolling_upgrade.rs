//! A real build of the latest release beside today's: `tests/run.sh upgrades`.

use raftring_testkit::release::program;

use crate::cluster::{Cluster, PROGRAM};
use crate::operations::restart_each_under_load;

#[test]
#[ignore = "long"]
fn a_rolling_upgrade_fails_no_write() {
    let Some(released) = program("raftring-service") else { return };
    let mut cluster = Cluster::new();
    // The logs are truncated, so they cannot make up for what today's code fails to read.
    cluster.environment.push(("KV_LOG_BYTES", "1024".to_owned()));
    cluster.program.clone_from(&released);
    let mut cluster = cluster.started();
    cluster.program = PROGRAM.into();
    restart_each_under_load(&mut cluster);

    // A member goes back with its directory.
    let records = cluster.host.list(0);
    cluster.kill(0);
    cluster.program = released;
    cluster.start(&[0]);
    assert_eq!(cluster.host.list(0), records);
}
