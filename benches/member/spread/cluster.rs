//! Starts, asks and kills the processes of the members.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::PathBuf;
use std::process::{self, Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, mem, thread};

use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::load::{Flood, Lap, Tally};
use crate::member::{Request, Settings, Shape, Standing};
use crate::state::Digest;
use crate::usage::Disk;
use crate::{REPLICAS, Result};

const WAIT_MAX: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(250);

const FILL_WRITE_BYTES: usize = 64 << 10;

pub(crate) struct Cluster {
    shape: Shape,
    running: BTreeMap<usize, Process>,
    /// Each start of a member is a new writer. Its tallies arrive when it finishes.
    tallies: Vec<Vec<Tally>>,
    /// The last writes of killed members.
    lap: Lap,
    // Dropped after the processes.
    root: TempDir,
}

struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    writer: usize,
}

impl Cluster {
    /// Returns when replicas and leaders are even.
    pub(crate) fn bootstrap(count: usize, shape: Shape) -> Result<Self> {
        let root = TempDir::new()?;
        let mut cluster =
            Self { shape, running: BTreeMap::new(), tallies: Vec::new(), lap: Lap::default(), root };
        (0..count).try_for_each(|at| cluster.spawn(at, (0..count).map(url).collect()))?;
        cluster.wait_for_replicas()?;
        cluster.wait_for_leaders()?;
        Ok(cluster)
    }

    /// Adds or restarts a member. The first request to it waits for its start.
    pub(crate) fn start(&mut self, at: usize) -> Result<()> {
        self.spawn(at, self.members().into_iter().map(url).collect())
    }

    /// Ends the member's own writes first, so that their outcomes are known. The writes of the others go on.
    pub(crate) fn kill(&mut self, at: usize) -> Result<()> {
        self.finish(at)?;
        let lap = self.ask(at, &Request::Lap)?;
        self.lap.add(lap);
        self.running.remove(&at);
        Ok(())
    }

    /// Removes these members together, whether they run or not.
    pub(crate) fn remove(&mut self, members: &[usize]) -> Result<()> {
        let (leaving, staying): (Vec<_>, Vec<_>) =
            self.members().into_iter().partition(|at| members.contains(at));
        leaving.iter().try_for_each(|at| self.finish(*at))?;
        self.ask::<()>(staying[0], &Request::Remove(members.iter().copied().map(url).collect()))?;
        leaving.iter().try_for_each(|at| self.kill(*at))
    }

    pub(crate) fn members(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    pub(crate) fn dir(&self, at: usize) -> PathBuf {
        self.root.path().join(at.to_string())
    }

    pub(crate) fn pid(&self, at: usize) -> u32 {
        self.running[&at].child.id()
    }

    pub(crate) fn ask<T: DeserializeOwned>(&mut self, at: usize, request: &Request) -> Result<T> {
        let process = self.running.get_mut(&at).ok_or("no such member")?;
        let sent = writeln!(process.input, "{}", serde_json::to_string(request)?);
        let line = sent.ok().and_then(|()| process.output.next());
        Ok(serde_json::from_str(
            &line.ok_or_else(|| format!("member {at} has exited: see its error above"))??,
        )?)
    }

    pub(crate) fn ask_all<T: DeserializeOwned>(&mut self, request: &Request) -> Result<Vec<T>> {
        self.members().into_iter().map(|at| self.ask(at, request)).collect()
    }

    /// Overwrites all states so many times.
    pub(crate) fn fill(&mut self, times: usize) -> Result<()> {
        let shards = Vec::from_iter(0..usize::from(self.shape.shards));
        let count = times * shards.len() * self.shape.state_bytes as usize / FILL_WRITE_BYTES;
        let flood = Flood { shards, bytes: FILL_WRITE_BYTES, in_flight: 16, count, time: Duration::MAX };
        self.ask::<Duration>(0, &Request::Flood(flood)).map(drop)
    }

    /// The writes of all members since the last call. It prints their errors.
    pub(crate) fn lap(&mut self) -> Result<Lap> {
        self.ask_all(&Request::Lap)?.into_iter().for_each(|lap| self.lap.add(lap));
        self.lap.errors.iter().for_each(|(error, count)| eprintln!("{count} writes have failed: {error}"));
        Ok(mem::take(&mut self.lap))
    }

    /// Waits until the members that run have all replicas in equal shares, and no directory of a former one.
    pub(crate) fn wait_for_replicas(&mut self) -> Result<()> {
        let replicas = usize::from(self.shape.shards) * usize::from(REPLICAS);
        let dirs = Vec::from_iter(self.members().into_iter().map(|at| self.dir(at)));
        self.wait_until("the replicas are not even", |all| {
            all.iter().all(|it| it.unrest.is_none())
                && is_even(&Vec::from_iter(all.iter().map(|it| it.local.len())), replicas)
                && dirs.iter().map(|dir| Disk::of(dir).replicas).sum::<u64>() == replicas as u64
        })
    }

    pub(crate) fn wait_for_leaders(&mut self) -> Result<()> {
        let shards = self.shape.shards.into();
        self.wait_until("the leaders are not even", |all| {
            is_even(&Vec::from_iter(all.iter().map(|it| it.led.len())), shards)
        })
    }

    /// Ends all writes, and compares their outcomes with each shard at each member.
    pub(crate) fn verify(&mut self) -> Result<()> {
        self.members().into_iter().try_for_each(|at| self.finish(at))?;
        let digests: Vec<Vec<Digest>> = self.ask_all(&Request::Digests)?;
        for (shard, digest) in digests[0].iter().enumerate() {
            if digests.iter().any(|others| others[shard] != *digest) {
                return Err(format!("the replicas of shard {shard} differ").into());
            }
            for (writer, tallies) in (0..).zip(&self.tallies) {
                let applied = digest.ledger.writers.get(&writer).cloned().unwrap_or_default();
                tallies[shard]
                    .check(&applied)
                    .map_err(|error| format!("shard {shard}, writer {writer}: {error}"))?;
            }
        }
        let writes: u64 = self.tallies.iter().flatten().map(|tally| tally.sent).sum();
        println!("\nAll replicas agree, and none of {writes} writes is lost or doubled.");
        Ok(())
    }

    fn spawn(&mut self, at: usize, members: Vec<String>) -> Result<()> {
        let writer = self.tallies.len();
        self.tallies.push(Vec::new());
        let settings =
            Settings { dir: self.dir(at), url: url(at), members, writer: writer as u64, shape: self.shape };
        let mut command = Command::new(env::current_exe()?);
        command.args(["member", &serde_json::to_string(&settings)?]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = child.stdin.take().ok_or("no pipe")?;
        let output = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        self.running.insert(at, Process { child, input, output, writer });
        Ok(())
    }

    fn finish(&mut self, at: usize) -> Result<()> {
        self.tallies[self.running[&at].writer] = self.ask(at, &Request::Finish)?;
        Ok(())
    }

    fn wait_until(&mut self, failure: &str, holds: impl Fn(&[Standing]) -> bool) -> Result<()> {
        let began = Instant::now();
        loop {
            let all = self.ask_all(&Request::Standing)?;
            if holds(&all) {
                return Ok(());
            }
            if began.elapsed() > WAIT_MAX {
                return Err(format!("{failure} after {WAIT_MAX:?}: {all:?}").into());
            }
            thread::sleep(POLL);
        }
    }
}

impl Drop for Cluster {
    /// Kills all at once, so that none warns of the others.
    fn drop(&mut self) {
        self.running.values_mut().for_each(|process| _ = process.child.kill());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The ports are below those that Linux gives to connections. Members at another loopback address would still connect from this one, and
/// their snapshots would share the one slot for unknown senders.
fn url(at: usize) -> String {
    format!("http://127.0.0.1:{}", 10_000 + process::id() as usize % 100 * 200 + at)
}

fn is_even(counts: &[usize], total: usize) -> bool {
    let share = total / counts.len()..=total.div_ceil(counts.len());
    counts.iter().sum::<usize>() == total && counts.iter().all(|count| share.contains(count))
}
