//! A cluster with spread shards, whose members write, join and leave.
//!
//! A process runs as `PROGRAM spread SHARDS STATE_BYTES REPLACE_AFTER_US|default WRITER ADDRESS MEMBER_ADDRESS...`. Lists
//! in responses have commas.
//!
//! | request | response |
//! |---|---|
//! | `status` | `id=N leads_root=BOOL local=SHARDS led=SHARDS ready=BOOL about=TEXT` |
//! | `traffic ID...` | `messages=N bytes=N`, which it has sent to these members |
//! | `remove ADDRESS...` | `removed` |
//! | `flood IN_FLIGHT SIZE COUNT DURATION_US SHARD...` | `elapsed_ns=N`, when it has reached the count or the duration |
//! | `pace PER_SECOND SIZE` | `pacing`; it then writes to all shards in turn |
//! | `lap` | `failed=N micros=LATENCIES` of its writes since the last lap |
//! | `finish` | `sent=N tallies=WORD`, when its paced writes have ended. The word has the outcomes of its writes |
//! | `verify WORD...`, with the word of each writer | a digest of each shard. It exits if a write is lost or doubled |
//! | `echo` | `address=ADDRESS`, at which it echoes one TCP connection |
//! | `ping ADDRESS SIZE DURATION_US` | as for `lap`, with the round trips to that echo |

use std::collections::BTreeMap;
use std::io::Write;
use std::mem;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::{REPLICAS, SpreadArgs, percentile};
use crate::cluster::{Cluster, Response, Settings, is_even};
use crate::usage::Disk;
use raftring_perf::measure::scratch::Scratch;
use raftring_perf::output::Output;

const SETTINGS: Settings =
    Settings { timeout: Duration::from_secs(300), poll_pause: Duration::from_millis(250), shows_logs: true };

const FILL_WRITE_BYTES: u64 = 64 << 10;
const FILL_IN_FLIGHT: usize = 16;
const FILL_DURATION_MAX: Duration = Duration::from_secs(3600);

/// What all members of a cluster share.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) shards: usize,
    pub(super) state_bytes: u64,
    pub(super) replace_after: Option<Duration>,
}

pub(super) struct SpreadCluster {
    pub(super) processes: Cluster,
    shape: Shape,
    /// Each start of a member is a new writer. This has the latest writer of each member.
    writers: BTreeMap<usize, usize>,
    /// Each writer reports its outcomes when it finishes.
    outcomes: Vec<Outcomes>,
    /// The last writes of killed members.
    lap: Lap,
    _scratch: Scratch,
}

#[derive(Default)]
struct Outcomes {
    sent: u64,
    tallies: String,
}

#[derive(Debug)]
pub(super) struct Status {
    pub(super) id: u64,
    pub(super) leads_root: bool,
    pub(super) local: Vec<usize>,
    pub(super) led: Vec<usize>,
    /// The health of the shards, if one lacks a leader or a replica, or has to move.
    unrest: Option<String>,
}

/// A member writes to these shards in turn, as fast as they respond, until it reaches the count or the duration.
pub(super) struct Flood<'a> {
    pub(super) shards: &'a [usize],
    pub(super) in_flight: usize,
    pub(super) size: u64,
    pub(super) count: u64,
    pub(super) duration: Duration,
}

/// The writes that completed in some period.
#[derive(Default)]
pub(super) struct Lap {
    pub(super) micros: Vec<u32>,
    pub(super) failed: usize,
}

impl SpreadCluster {
    /// Returns when replicas and leaders are even.
    pub(super) fn bootstrap(args: &SpreadArgs, members: usize, shape: Shape) -> Result<Self> {
        let scratch = Scratch::new(&args.dir)?;
        let program = args
            .program
            .as_ref()
            .context("there is no program: run `perf/run.sh spread`, which builds it")?;
        let mut cluster = Self {
            processes: Cluster::new(program, members, scratch.path().join("cluster"), SETTINGS)?,
            shape,
            writers: BTreeMap::new(),
            outcomes: Vec::new(),
            lap: Lap::default(),
            _scratch: scratch,
        };
        for member in 0..members {
            cluster.start_with(member, 0..members)?;
        }
        cluster.wait_for_replicas()?;
        cluster.wait_for_leaders()?;
        Ok(cluster)
    }

    /// Adds or restarts a member.
    pub(super) fn start(&mut self, member: usize) -> Result<()> {
        self.processes.add_address(member)?;
        self.start_with(member, self.processes.members())
    }

    /// Ends the member's own writes first, so that their outcomes are known. The writes of the others go on.
    pub(super) fn kill(&mut self, member: usize) -> Result<()> {
        self.finish(member)?;
        self.lap.add(&self.processes.ask(member, "lap")?)?;
        self.processes.kill(member);
        Ok(())
    }

    /// Removes these members together, whether they run or not. Member 0 must stay.
    pub(super) fn remove(&mut self, members: &[usize]) -> Result<()> {
        let mut running = self.processes.members();
        running.retain(|member| members.contains(member));
        for member in &running {
            self.finish(*member)?;
        }
        let addresses = self.processes.addresses(members.iter().copied());
        self.processes.ask(0, &format!("remove {addresses}"))?.expect("removed")?;
        running.into_iter().try_for_each(|member| self.kill(member))
    }

    pub(super) fn data_dir(&self, member: usize) -> PathBuf {
        self.processes.dir(member).join("data")
    }

    pub(super) fn disks(&self) -> Vec<Disk> {
        self.processes.members().into_iter().map(|member| Disk::of(&self.data_dir(member))).collect()
    }

    pub(super) fn statuses(&self) -> Result<Vec<Status>> {
        self.processes.ask_all("status")?.iter().map(Status::parse).collect()
    }

    /// Returns how long the writes took.
    pub(super) fn flood(&self, member: usize, flood: &Flood<'_>) -> Result<Duration> {
        let Flood { shards, in_flight, size, count, duration } = flood;
        let shards = shards.iter().map(usize::to_string).collect::<Vec<_>>().join(" ");
        let request = format!("flood {in_flight} {size} {count} {} {shards}", duration.as_micros());
        self.processes.send(member, &request);
        Ok(Duration::from_nanos(self.processes.receive(member, *duration)?.field("elapsed_ns")?))
    }

    /// Overwrites all states `times` times.
    pub(super) fn fill(&self, times: u64) -> Result<()> {
        let flood = Flood {
            shards: &Vec::from_iter(0..self.shape.shards),
            in_flight: FILL_IN_FLIGHT,
            size: FILL_WRITE_BYTES,
            count: times * self.shape.shards as u64 * self.shape.state_bytes / FILL_WRITE_BYTES,
            duration: FILL_DURATION_MAX,
        };
        self.flood(0, &flood).map(drop)
    }

    /// Makes the member write at a fixed rate until it is killed or removed, or the cluster is verified.
    pub(super) fn pace(&self, member: usize, per_second: usize, size: u64) -> Result<()> {
        self.processes.ask(member, &format!("pace {per_second} {size}"))?.expect("pacing")
    }

    /// The writes of all members since the last call. The members log their errors.
    pub(super) fn lap(&mut self) -> Result<Lap> {
        for response in self.processes.ask_all("lap")? {
            self.lap.add(&response)?;
        }
        Ok(mem::take(&mut self.lap))
    }

    /// Waits until the members that run have all replicas in equal shares, and no directory of a former one.
    pub(super) fn wait_for_replicas(&self) -> Result<()> {
        let replicas = self.shape.shards * REPLICAS;
        self.wait_until("the replicas are not even", |statuses| {
            statuses.iter().all(|status| status.unrest.is_none())
                && is_even(statuses.iter().map(|status| status.local.len()), replicas)
                && self.disks().iter().map(|disk| disk.replicas).sum::<u64>() == replicas as u64
        })
    }

    pub(super) fn wait_for_leaders(&self) -> Result<()> {
        self.wait_until("the leaders are not even", |statuses| {
            is_even(statuses.iter().map(|status| status.led.len()), self.shape.shards)
        })
    }

    /// Ends all writes, and compares their outcomes with each shard at each member.
    pub(super) fn verify(&mut self, out: &mut Output) -> Result<()> {
        for member in self.processes.members() {
            self.finish(member)?;
        }
        let tallies: Vec<_> = self.outcomes.iter().map(|outcomes| outcomes.tallies.as_str()).collect();
        let responses = self.processes.ask_all(&format!("verify {}", tallies.join(" ")))?;
        for other in &responses[1..] {
            let mut digests = responses[0].0.split(' ').zip(other.0.split(' '));
            if let Some(shard) = digests.position(|(first, other)| first != other) {
                bail!("the replicas of shard {shard} differ");
            }
        }
        let writes: u64 = self.outcomes.iter().map(|outcomes| outcomes.sent).sum();
        Ok(writeln!(out, "\nAll replicas agree, and none of {writes} writes is lost or doubled.")?)
    }

    fn start_with(&mut self, member: usize, members: impl IntoIterator<Item = usize>) -> Result<()> {
        let writer = self.outcomes.len();
        self.outcomes.push(Outcomes::default());
        self.writers.insert(member, writer);
        let Shape { shards, state_bytes, replace_after } = self.shape;
        let replace_after =
            replace_after.map_or_else(|| "default".to_owned(), |it| it.as_micros().to_string());
        let addresses = self.processes.addresses([member].into_iter().chain(members));
        self.processes
            .start(member, &format!("spread {shards} {state_bytes} {replace_after} {writer} {addresses}"))
    }

    fn finish(&mut self, member: usize) -> Result<()> {
        let response = self.processes.ask(member, "finish")?;
        self.outcomes[self.writers[&member]] =
            Outcomes { sent: response.field("sent")?, tallies: response.field("tallies")? };
        Ok(())
    }

    fn wait_until(&self, failure: &str, holds: impl Fn(&Vec<Status>) -> bool) -> Result<()> {
        self.processes.wait_until(failure, || self.statuses(), holds).map(drop)
    }
}

impl Status {
    fn parse(response: &Response) -> Result<Self> {
        Ok(Self {
            id: response.field("id")?,
            leads_root: response.field("leads_root")?,
            local: response.list("local")?,
            led: response.list("led")?,
            unrest: if response.field("ready")? { None } else { response.about() },
        })
    }
}

impl Lap {
    pub(super) fn add(&mut self, response: &Response) -> Result<()> {
        self.micros.extend(response.list::<u32>("micros")?);
        self.failed += response.field::<usize>("failed")?;
        Ok(())
    }

    pub(super) fn percentile(&self, percent: usize) -> Duration {
        Duration::from_micros(percentile(self.micros.iter().copied(), percent).into())
    }
}
