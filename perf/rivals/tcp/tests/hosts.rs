//! A comparison with followers on two other hosts, which are network namespaces.

use std::path::Path;
use std::process::Command;

use raftring_perf::saved;
use raftring_testkit::{Need, skip};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts.sh");

fn isolated(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", program]);
    command
}

/// cargo builds `raftring-perf` beside the baselines if the tests of both packages run.
#[test]
fn every_program_has_followers_on_other_hosts() {
    if !isolated("ip")
        .args(["link", "add", "type", "veth"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return skip(Need::NetworkNamespaces, "no network namespaces here (they need root and iproute2)");
    }
    let programs = Path::new(env!("CARGO_BIN_EXE_tcp-tuned")).parent().expect("it is in a directory");
    let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join("hosts");
    for (rivals, load) in [
        (&["tcp-tokio", "tcp-tuned"][..], "load --rate max --window 16"),
        (&["tcp-tokio"], "push --tls --host thread"),
    ] {
        let mut compare = isolated(SCRIPT);
        compare.args([programs, &results]).args(["--rounds", "1"]);
        rivals.iter().for_each(|rival| _ = compare.arg("--rival").arg(programs.join(rival)));
        compare.arg("--").args(load.split(' ')).args(["--warmup", "0", "--duration", "200ms"]);
        let output = compare.args(["--followers", "5,10.0.2.2:7000-7127,10.0.3.2:7000-7127"]).output();
        let output = output.expect("it starts");
        assert!(output.status.success(), "{load}: {}", String::from_utf8_lossy(&output.stderr));
        let runs = saved::read(&results).expect("they are saved");
        assert_eq!(runs.len(), 1 + rivals.len());
        for run in runs.iter().map(|run| &run.result) {
            assert!(run.followers == 5 && run.remote_cpu_ns_per_msg.is_some() && run.dropped == 0, "{run}");
            assert!(run.samples > Some(0) || run.tls, "{run}");
        }
    }
}
