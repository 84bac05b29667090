//! Writes to the same shards at their leader, at a follower, and at a member without a replica. The rounds are interleaved, and each
//! figure is the median of its rounds.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::cluster::{Flood, Lap, Shape, SpreadCluster};
use super::{SpreadArgs, percentile, print_head, print_row};
use crate::usage::MIB;
use raftring_perf::output::Output;

const SHARDS: usize = 64;
const MEMBERS: usize = 4;
const ROLES: [&str; 3] = ["the leader", "a follower", "a member without a replica"];

const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);
const WRITE_BYTES: u64 = 256;
const IN_FLIGHT: usize = 4096;

/// Shards in which the same members have the [`ROLES`].
#[derive(PartialEq)]
struct Roles {
    shards: Vec<usize>,
    members: [usize; 3],
}

struct Round {
    p50: Duration,
    rate: u64,
    failed: usize,
}

pub(super) fn run(args: &SpreadArgs, out: &mut Output) -> Result<()> {
    let shape = Shape { shards: args.shards(SHARDS), state_bytes: MIB, replace_after: None };
    let duration = args.time(ROUND);
    let mut cluster = SpreadCluster::bootstrap(args, MEMBERS, shape)?;
    let roles = Roles::find(&cluster)?;
    let round_trip = roles.round_trip(&cluster, duration)?;
    let single = roles.measure(&mut cluster, 1, duration)?;
    let many = roles.measure(&mut cluster, IN_FLIGHT, duration)?;

    writeln!(out, "\nWrites of {WRITE_BYTES} bytes to {} shards", roles.shards.len())?;
    writeln!(out, "A TCP round trip between two of the processes takes {round_trip:?}.")?;
    print_head(
        out,
        &["at", "p50, 1 in flight", &format!("writes/s, {IN_FLIGHT} in flight"), "of the leader's", "failed"],
    )?;
    let leader_rate = many[0].rate as f64;
    for ((role, single), Round { rate, failed, .. }) in ROLES.iter().zip(single).zip(many) {
        let share = format!("{:.2}", rate as f64 / leader_rate);
        print_row(out, &[role, &format!("{:?}", single.p50), &rate, &share, &(single.failed + failed)])?;
    }
    cluster.verify(out)
}

impl Roles {
    /// Member 0 leads, and the member that lacks most of its shards relays.
    fn find(cluster: &SpreadCluster) -> Result<Self> {
        let all = cluster.statuses()?;
        let choices = (1..MEMBERS).map(|outsider| Self {
            shards: all[0].led.iter().copied().filter(|shard| !all[outsider].local.contains(shard)).collect(),
            members: [0, if outsider == 1 { 2 } else { 1 }, outsider],
        });
        choices.max_by_key(|roles| roles.shards.len()).context("there is only one member")
    }

    /// The median time of a plain TCP round trip from the member without a replica to the leader.
    fn round_trip(&self, cluster: &SpreadCluster, duration: Duration) -> Result<Duration> {
        let [leader, _, outsider] = self.members;
        let address: String = cluster.processes.ask(leader, "echo")?.field("address")?;
        let request = format!("ping {address} {WRITE_BYTES} {}", duration.as_micros());
        let mut pings = Lap::default();
        pings.add(&cluster.processes.ask(outsider, &request)?)?;
        Ok(pings.percentile(50))
    }

    fn measure(
        &self,
        cluster: &mut SpreadCluster,
        in_flight: usize,
        duration: Duration,
    ) -> Result<[Round; 3]> {
        let flood = Flood { shards: &self.shards, in_flight, size: WRITE_BYTES, count: u64::MAX, duration };
        let mut rounds = ROLES.map(|_| Vec::new());
        for role in (0..ROUNDS).flat_map(|_| 0..ROLES.len()) {
            let took = cluster.flood(self.members[role], &flood)?;
            let lap = cluster.lap()?;
            let rate = (lap.micros.len() as f64 / took.as_secs_f64()) as u64;
            rounds[role].push(Round { p50: lap.percentile(50), rate, failed: lap.failed });
            ensure!(
                Self::find(cluster)? == *self,
                "a leader has changed during the measurement: repeat it on a quiet machine"
            );
        }
        Ok(rounds.map(|rounds| Round {
            p50: percentile(rounds.iter().map(|round| round.p50), 50),
            rate: percentile(rounds.iter().map(|round| round.rate), 50),
            failed: rounds.iter().map(|round| round.failed).sum(),
        }))
    }
}
