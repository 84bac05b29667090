//! What an idle member sends and uses as the cluster grows, with the same number of replicas at each member.
//!
//! Messages are all that it sends on its links: those of Raft, requests, responses and link heartbeats. Bytes are without framing and TCP.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::cluster::{Shape, SpreadCluster};
use super::{MEMBERS_MAX, REPLICAS, SpreadArgs, percentile, print_head, print_row};
use crate::args::SHARDS_MAX;
use crate::usage::{MIB, Usage};
use raftring_perf::machine::cpu_ns_of;
use raftring_perf::output::Output;

pub(super) const MEMBERS: [usize; 3] = [6, 12, 24];

/// The largest cluster has the most shards that raftring-member allows.
const SHARDS_PER_MEMBER: usize = SHARDS_MAX as usize / MEMBERS_MAX;

const WARM_UP: Duration = Duration::from_secs(2);
const MEASURED: Duration = Duration::from_secs(10);

struct Sample {
    time: Instant,
    messages: u64,
    bytes: u64,
    cpu_us: u64,
    usage: Usage,
}

pub(super) fn run(args: &SpreadArgs, counts: &[usize], out: &mut Output) -> Result<()> {
    writeln!(out, "\nIdle members with {} replicas each", args.shards(SHARDS_PER_MEMBER) * REPLICAS)?;
    print_head(
        out,
        &["members", "member", "messages/s", "bytes/s", "CPU, ms/s", "memory, MiB", "threads", "descriptors"],
    )?;
    counts.iter().try_for_each(|count| measure(args, *count, out))
}

fn measure(args: &SpreadArgs, count: usize, out: &mut Output) -> Result<()> {
    let shape = Shape { shards: count * args.shards(SHARDS_PER_MEMBER), state_bytes: 0, replace_after: None };
    let cluster = SpreadCluster::bootstrap(args, count, shape)?;
    thread::sleep(args.time(WARM_UP));
    let statuses = cluster.statuses()?;
    let ids = Vec::from_iter(statuses.iter().map(|status| status.id.to_string())).join(" ");
    let sample = |member| {
        let traffic = cluster.processes.ask(member, &format!("traffic {ids}"))?;
        let pid = cluster.processes.pid(member);
        Ok(Sample {
            time: Instant::now(),
            messages: traffic.field("messages")?,
            bytes: traffic.field("bytes")?,
            cpu_us: cpu_ns_of(pid) / 1000,
            usage: Usage::of(pid)?,
        })
    };
    let before = (0..count).map(sample).collect::<Result<Vec<_>>>()?;
    thread::sleep(args.time(MEASURED));
    let after = (0..count).map(sample).collect::<Result<Vec<_>>>()?;

    for (name, leads_root) in [("the median", false), ("the root group's leader", true)] {
        let members = || (0..count).filter(|at| statuses[*at].leads_root == leads_root);
        let level = |of: fn(&Usage) -> u64| percentile(members().map(|at| of(&after[at].usage)), 50);
        let rate = |of: fn(&Sample) -> u64| {
            let millis = |at: usize| (after[at].time - before[at].time).as_millis() as u64;
            percentile(
                members().map(|at| of(&after[at]).saturating_sub(of(&before[at])) * 1000 / millis(at)),
                50,
            )
        };
        print_row(
            out,
            &[
                &count,
                &name,
                &rate(|it| it.messages),
                &rate(|it| it.bytes),
                &format!("{:.0}", rate(|it| it.cpu_us) as f64 / 1000.0),
                &level(|it| it.memory / MIB),
                &level(|it| it.threads),
                &level(|it| it.descriptors),
            ],
        )?;
    }
    Ok(())
}
