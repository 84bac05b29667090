//! The flags of `perf/run.sh member`.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fmt};

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::RangedU64ValueParser;

use raftring_perf::quantity::{count, duration, size_in_memory};

/// The system that the others are compared with, and the one without reads.
pub(super) const OWN: &str = "member";
pub(super) const FLOOR: &str = "floor";

/// Beside [`OWN`], the only system with shards.
pub(super) const DRAGONBOAT: &str = "dragonboat";

/// hashicorp/raft.
pub(super) const HASHICORP: &str = "hashicorp";

/// The limit of raftring-member.
pub(super) const SHARDS_MAX: u64 = 1024;

/// What the programs have queues for.
const IN_FLIGHT_MAX: usize = 16_384;
const SIZE_MAX: usize = 1 << 20;

/// The flags of `member`.
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// Numbers of members. [default: 3,5,9, and 3 with --shards]
    #[arg(long, value_delimiter = ',', value_parser = RangedU64ValueParser::<usize>::new().range(1..=15))]
    members: Vec<usize>,
    /// Numbers of shards, such as 16,256. Each member has a replica of each shard, and leads an equal part of them.
    #[arg(long, value_delimiter = ',', value_parser = RangedU64ValueParser::<usize>::new().range(1..=SHARDS_MAX))]
    pub(super) shards: Vec<usize>,
    /// Writes in flight and their size, such as 128x256 or 128x16KiB, or reads in flight, such as 128xread. 1xread+write
    /// reads beside one writer of 256 bytes.
    ///
    /// The default is 1x256,16x256,128x256,4096x256,4096x16,128x16KiB,1xread,128xread,1xread+write, and 1x256,128x256 with
    /// more than three members.
    ///
    /// With --shards the writes are divided among the shards, and each gets at least one. There are no reads, but these loads: idle
    /// (CPU time and memory), fill (200 MB of writes before the next loads), restart (of all members), kill (the pause after each of 20
    /// kills), and disk (bytes written, with states in files). The default is idle,1x256,4096x16,fill,4096x256,restart,kill,disk.
    #[arg(long, value_delimiter = ',', value_parser = step)]
    loads: Vec<Step>,
    /// Only these of member, dragonboat, hashicorp and floor.
    #[arg(long, value_delimiter = ',')]
    pub(super) systems: Vec<String>,
    /// Each round starts new clusters, and runs every load on every system. [default: 5]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: Option<usize>,
    /// Duration of each measurement. A tenth is added as warm-up. [default: 3s]
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
    /// Other defaults: three members, one round of 1 s, three kills.
    #[arg(long)]
    quick: bool,
    /// Where the data directories are created: on the disk to measure.
    #[arg(long, default_value_os_t = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| ".".into()).into())]
    pub(super) dir: PathBuf,
    /// NAME=PATH of a system and its program, for a run without `perf/run.sh`.
    #[arg(long = "program", hide = true, value_parser = system)]
    pub(super) programs: Vec<System>,
}

/// Calls that one thread in the leader's process keeps open.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Load {
    pub(super) in_flight: usize,
    /// The bytes of a write; `None` for linearizable reads.
    pub(super) size: Option<usize>,
    /// Another thread keeps one write open, which is not measured.
    pub(super) has_writer: bool,
}

/// A value of `--loads`. All but the calls need shards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Calls(Load),
    Idle,
    Fill,
    Restart,
    Kill,
    Disk,
}

#[derive(Clone, Debug)]
pub(super) struct System {
    /// It is also the program's first argument.
    pub(super) name: String,
    pub(super) program: PathBuf,
}

impl MemberArgs {
    /// Refuses flags that do not go together.
    pub(super) fn check(&self) -> Result<()> {
        if self.shards.is_empty() {
            if let Some(step) = self.loads.iter().find(|step| step.load().is_none()) {
                bail!("the load {step} needs shards: add --shards 16");
            }
        } else if self.loads.iter().filter_map(|step| step.load()).any(|load| load.size.is_none()) {
            bail!("reads are not measured with shards: give writes such as 4096x256, or leave out --shards");
        } else if self.steps(1) == [Step::Fill] {
            bail!("the load fill measures nothing: add a load after it, as in fill,4096x256");
        } else if self.steps(1).contains(&Step::Kill) && self.members().iter().any(|members| *members < 3) {
            bail!("fewer than 3 members do not survive a kill: give more --members, or --loads without kill");
        }
        Ok(())
    }

    pub(super) fn members(&self) -> &[usize] {
        match &self.members[..] {
            [] if self.quick || !self.shards.is_empty() => &[3],
            [] => &[3, 5, 9],
            given => given,
        }
    }

    pub(super) fn loads(&self, members: usize) -> Vec<Load> {
        let writes = |(in_flight, size)| Load { in_flight, size: Some(size), has_writer: false };
        let reads = |(in_flight, has_writer)| Load { in_flight, size: None, has_writer };
        if !self.loads.is_empty() {
            self.loads.iter().filter_map(|step| step.load()).collect()
        } else if members > 3 {
            [(1, 256), (128, 256)].map(writes).into()
        } else {
            let all = [(1, 256), (16, 256), (128, 256), (4096, 256), (4096, 16), (128, 16 << 10)].map(writes);
            all.into_iter().chain([(1, false), (128, false), (1, true)].map(reads)).collect()
        }
    }

    /// The loads with so many shards.
    pub(super) fn steps(&self, shards: usize) -> Vec<Step> {
        let writes = |in_flight, size| Step::Calls(Load { in_flight, size: Some(size), has_writer: false });
        let all = [
            Step::Idle,
            writes(1, 256),
            writes(4096, 16),
            Step::Fill,
            writes(4096, 256),
            Step::Restart,
            Step::Kill,
            Step::Disk,
        ];
        let mut steps = Vec::new();
        for &step in if self.loads.is_empty() { &all[..] } else { &self.loads } {
            let step = step.load().map_or(step, |load| Step::Calls(load.spread_over(shards)));
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
        steps
    }

    pub(super) const fn kills(&self) -> usize {
        if self.quick { 3 } else { 20 }
    }

    pub(super) fn rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 5 })
    }

    pub(super) fn duration(&self) -> Duration {
        self.duration.unwrap_or_else(|| Duration::from_secs(if self.quick { 1 } else { 3 }))
    }

    /// The selected systems in the order of the table.
    pub(super) fn systems(&self) -> Result<Vec<System>> {
        let mut all = self.programs.clone();
        all.retain(|system| self.shards.is_empty() || [OWN, DRAGONBOAT].contains(&system.name.as_str()));
        all.sort_by_key(|system| (system.name != OWN, system.name == FLOOR));
        let names: Vec<_> = all.iter().map(|system| system.name.clone()).collect();
        if names.is_empty() {
            bail!("there is no program to measure: run `perf/run.sh member`, which builds them");
        }
        if let Some(name) = self.systems.iter().find(|name| !names.contains(name)) {
            bail!("there is no program for {name}: choose from {}", names.join(", "));
        }
        let is_selected = |name| self.systems.is_empty() || self.systems.contains(name);
        Ok(all.iter().filter(|system| is_selected(&system.name)).cloned().collect())
    }
}

impl Step {
    pub(super) const fn load(self) -> Option<Load> {
        if let Self::Calls(load) = self { Some(load) } else { None }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Calls(load) => return load.fmt(f),
            Self::Idle => "idle",
            Self::Fill => "fill",
            Self::Restart => "restart",
            Self::Kill => "kill",
            Self::Disk => "disk",
        })
    }
}

impl Load {
    /// Rounds the calls down to the same number for each shard, but not to none.
    pub(super) fn spread_over(self, shards: usize) -> Self {
        Self { in_flight: (self.in_flight / shards).max(1) * shards, ..self }
    }

    pub(super) fn mode(self) -> &'static str {
        match self.size {
            Some(_) => "write",
            None if self.has_writer => "read+write",
            None => "read",
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.size {
            Some(size) if size % 1024 == 0 => write!(f, "{} x {} KiB", self.in_flight, size >> 10),
            Some(size) => write!(f, "{} x {size} B", self.in_flight),
            None => write!(f, "{} x {}", self.in_flight, self.mode()),
        }
    }
}

fn step(text: &str) -> Result<Step, String> {
    let named = [Step::Idle, Step::Fill, Step::Restart, Step::Kill, Step::Disk]
        .into_iter()
        .find(|step| step.to_string() == text);
    named.map_or_else(|| load(text).map(Step::Calls), Ok)
}

fn load(text: &str) -> Result<Load, String> {
    let (in_flight, size) = text.split_once('x').ok_or(
        "write a load such as 128x256, 128x16KiB or 128xread, or with --shards idle, fill, restart, kill or disk",
    )?;
    let has_writer = size == "read+write";
    let size = if size == "read" || has_writer { None } else { Some(size_in_memory(size)?) };
    let in_flight = count(in_flight)?;
    if !(1..=IN_FLIGHT_MAX).contains(&in_flight) || size.is_some_and(|size| !(1..=SIZE_MAX).contains(&size)) {
        return Err(format!("give 1 to {IN_FLIGHT_MAX} calls in flight, and 1 to {SIZE_MAX} bytes a write"));
    }
    Ok(Load { in_flight, size, has_writer })
}

fn system(text: &str) -> Result<System, String> {
    let (name, program) = text.split_once('=').ok_or("write NAME=PATH")?;
    Ok(System { name: name.to_owned(), program: program.into() })
}
