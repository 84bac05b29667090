//! Writes to the same shards at their leader, at a follower, and at a member without a replica. The rounds are interleaved, and each
//! figure is the median of its rounds.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::load::{Flood, Lap};
use crate::member::{Request, Shape, Standing};
use crate::{MIB, Result, percentile, print_head};

const SHAPE: Shape = Shape { shards: 64, state_bytes: MIB, replace_after: None };
const MEMBERS: usize = 4;
const ROLES: [&str; 3] = ["the leader", "a follower", "a member without a replica"];

const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);
const WRITE_BYTES: usize = 256;
const IN_FLIGHT: usize = 4096;

/// Shards in which the same members have the [`ROLES`].
#[derive(PartialEq)]
struct Cast {
    shards: Vec<usize>,
    members: [usize; 3],
}

struct Round {
    p50: Duration,
    rate: u64,
    failed: usize,
}

pub(crate) fn run() -> Result<()> {
    let mut cluster = Cluster::bootstrap(MEMBERS, SHAPE)?;
    let cast = Cast::find(&mut cluster)?;
    let [leader, _, outsider] = cast.members;
    let to = cluster.ask(leader, &Request::Echo)?;
    let pings: Lap = cluster.ask(outsider, &Request::Ping { to, bytes: WRITE_BYTES, time: ROUND })?;
    let single = cast.measure(&mut cluster, 1)?;
    let many = cast.measure(&mut cluster, IN_FLIGHT)?;

    println!("\nWrites of {WRITE_BYTES} bytes to {} shards", cast.shards.len());
    println!("A TCP round trip between two of the processes takes {:?}.", pings.percentile(50));
    print_head(&format!(
        "at | p50, 1 in flight | writes/s, {IN_FLIGHT} in flight | of the leader's | failed"
    ));
    let leader_rate = many[0].rate as f64;
    for ((role, single), Round { rate, failed, .. }) in ROLES.iter().zip(single).zip(many) {
        println!(
            "| {role} | {:?} | {rate} | {:.2} | {} |",
            single.p50,
            rate as f64 / leader_rate,
            single.failed + failed
        );
    }
    cluster.verify()
}

impl Cast {
    /// Member 0 leads, and the member that lacks most of its shards relays.
    fn find(cluster: &mut Cluster) -> Result<Self> {
        let all: Vec<Standing> = cluster.ask_all(&Request::Standing)?;
        let casts = (1..MEMBERS).map(|outsider| Self {
            shards: all[0]
                .led
                .iter()
                .filter(|it| !all[outsider].local.contains(it))
                .map(|it| usize::from(*it))
                .collect(),
            members: [0, if outsider == 1 { 2 } else { 1 }, outsider],
        });
        Ok(casts.max_by_key(|cast| cast.shards.len()).ok_or("there is only one member")?)
    }

    fn measure(&self, cluster: &mut Cluster, in_flight: usize) -> Result<[Round; 3]> {
        let shards = self.shards.clone();
        let flood =
            Request::Flood(Flood { shards, bytes: WRITE_BYTES, in_flight, count: usize::MAX, time: ROUND });
        let mut rounds = ROLES.map(|_| Vec::new());
        for role in (0..ROUNDS).flat_map(|_| 0..ROLES.len()) {
            let took: Duration = cluster.ask(self.members[role], &flood)?;
            let lap = cluster.lap()?;
            let rate = (lap.micros.len() as f64 / took.as_secs_f64()) as u64;
            rounds[role].push(Round { p50: lap.percentile(50), rate, failed: lap.failed() });
            if Self::find(cluster)? != *self {
                return Err(
                    "a leader has changed during the measurement: repeat it on a quiet machine".into()
                );
            }
        }
        Ok(rounds.map(|rounds| Round {
            p50: percentile(rounds.iter().map(|round| round.p50), 50),
            rate: percentile(rounds.iter().map(|round| round.rate), 50),
            failed: rounds.iter().map(|round| round.failed).sum(),
        }))
    }
}
