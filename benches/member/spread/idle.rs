//! What an idle member sends and uses as the cluster grows, with the same number of replicas at each member.
//!
//! Messages are all that it sends on its links: those of Raft, requests, responses and link heartbeats. Bytes are without framing and TCP.

use std::thread;
use std::time::{Duration, Instant};

use raftring_member::{MEMBERS_MAX, SHARDS_MAX};

use crate::cluster::Cluster;
use crate::member::{Request, Shape, Standing};
use crate::usage::Usage;
use crate::{MIB, REPLICAS, Result, percentile, print_head};

pub(crate) const MEMBERS: [usize; 3] = [6, 12, 24];

/// So the largest cluster has the most shards.
const SHARDS_PER_MEMBER: usize = SHARDS_MAX as usize / MEMBERS_MAX;

const WARM_UP: Duration = Duration::from_secs(2);
const MEASURED: Duration = Duration::from_secs(10);

struct Sample {
    time: Instant,
    messages: u64,
    bytes: u64,
    usage: Usage,
}

pub(crate) fn run(counts: &[usize]) -> Result<()> {
    if !counts.iter().all(|count| (REPLICAS.into()..=MEMBERS_MAX).contains(count)) {
        return Err(format!("give {REPLICAS} to {MEMBERS_MAX} members").into());
    }
    println!("\nIdle members with {} replicas each", SHARDS_PER_MEMBER * usize::from(REPLICAS));
    print_head("members | member | messages/s | bytes/s | CPU, ms/s | memory, MiB | threads | descriptors");
    counts.iter().copied().try_for_each(measure)
}

fn measure(count: usize) -> Result<()> {
    let shape = Shape { shards: (count * SHARDS_PER_MEMBER) as u16, state_bytes: 0, replace_after: None };
    let mut cluster = Cluster::bootstrap(count, shape)?;
    thread::sleep(WARM_UP);
    let all: Vec<Standing> = cluster.ask_all(&Request::Standing)?;
    let traffic = Request::Traffic(all.iter().map(|it| it.id).collect());
    let mut sample = |at| {
        let [messages, bytes] = cluster.ask(at, &traffic)?;
        Ok(Sample { time: Instant::now(), messages, bytes, usage: Usage::of(cluster.pid(at))? })
    };
    let before = (0..count).map(&mut sample).collect::<Result<Vec<_>>>()?;
    thread::sleep(MEASURED);
    let after = (0..count).map(&mut sample).collect::<Result<Vec<_>>>()?;

    for (name, leads_root) in [("the median", false), ("the root group's leader", true)] {
        let members = || (0..count).filter(|at| all[*at].leads_root == leads_root);
        let level = |of: fn(&Usage) -> u64| percentile(members().map(|at| of(&after[at].usage)), 50);
        let rate = |of: fn(&Sample) -> u64| {
            let millis = |at: usize| (after[at].time - before[at].time).as_millis() as u64;
            percentile(
                members().map(|at| of(&after[at]).saturating_sub(of(&before[at])) * 1000 / millis(at)),
                50,
            )
        };
        println!(
            "| {count} | {name} | {} | {} | {:.0} | {} | {} | {} |",
            rate(|it| it.messages),
            rate(|it| it.bytes),
            rate(|it| it.usage.cpu.as_micros() as u64) as f64 / 1000.0,
            level(|it| it.memory / MIB),
            level(|it| it.threads),
            level(|it| it.descriptors)
        );
    }
    Ok(())
}
