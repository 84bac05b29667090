//! The flags of `raftring-perf member`.

use std::fmt;
use std::path::{self, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::RangedU64ValueParser;

use crate::quantity::{count, duration, size_in_memory};

/// The system that the others are compared with, and the one without reads.
pub(super) const OWN: &str = "member";
pub(super) const FLOOR: &str = "floor";

/// What the programs have queues for.
const IN_FLIGHT_MAX: usize = 16_384;
const SIZE_MAX: usize = 1 << 20;

/// The flags of `member`.
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// Numbers of members. [default: 3,5,9]
    #[arg(long, value_delimiter = ',', value_parser = RangedU64ValueParser::<usize>::new().range(1..=15))]
    members: Vec<usize>,
    /// Writes in flight and their size, such as 128x256 or 128x16KiB, or reads in flight, such as 128xread. 1xread+write
    /// reads beside one writer of 256 bytes.
    ///
    /// The default is 1x256,16x256,128x256,4096x256,4096x16,128x16KiB,1xread,128xread,1xread+write, and 1x256,128x256 with
    /// more than three members.
    #[arg(long, value_delimiter = ',', value_parser = load)]
    loads: Vec<Load>,
    /// Only these of member, dragonboat, hashicorp, floor and the commits of --commit.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<String>,
    /// Also measure the raftring-member of this commit, such as 03b039b. `perf/run.sh` builds it.
    #[arg(long, value_delimiter = ',')]
    commit: Vec<String>,
    /// Each round starts new clusters, and runs every load on every system. [default: 5]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: Option<usize>,
    /// Duration of each measurement. A tenth is added as warm-up. [default: 3s]
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
    /// Other defaults: three members, one round of 1 s.
    #[arg(long)]
    quick: bool,
    /// Where the data directories are created: on the disk to measure.
    #[arg(long, default_value = ".")]
    pub(super) dir: PathBuf,
    /// NAME=PATH of a system and its program. `perf/run.sh` passes these.
    #[arg(long = "program", hide = true, value_parser = system)]
    programs: Vec<System>,
    /// The profile with which `perf/run.sh` has built the programs.
    #[arg(long, hide = true, default_value = "")]
    pub(super) build: String,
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

#[derive(Clone, Debug)]
pub(super) struct System {
    pub(super) name: String,
    pub(super) program: PathBuf,
    /// The program's first argument: the name, or [`OWN`] for a commit.
    pub(super) kind: String,
}

impl MemberArgs {
    pub(super) fn members(&self) -> &[usize] {
        match &self.members[..] {
            [] if self.quick => &[3],
            [] => &[3, 5, 9],
            given => given,
        }
    }

    pub(super) fn loads(&self, members: usize) -> Vec<Load> {
        let writes = |(in_flight, size)| Load { in_flight, size: Some(size), has_writer: false };
        let reads = |(in_flight, has_writer)| Load { in_flight, size: None, has_writer };
        if !self.loads.is_empty() {
            self.loads.clone()
        } else if members > 3 {
            [(1, 256), (128, 256)].map(writes).into()
        } else {
            let all = [(1, 256), (16, 256), (128, 256), (4096, 256), (4096, 16), (128, 16 << 10)].map(writes);
            all.into_iter().chain([(1, false), (128, false), (1, true)].map(reads)).collect()
        }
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
        for commit in all.iter_mut().filter(|system| self.commit.contains(&system.name)) {
            commit.kind = OWN.to_owned();
        }
        all.sort_by_key(|system| (system.name != OWN, system.kind != OWN, system.name == FLOOR));
        let names: Vec<_> = all.iter().map(|system| system.name.clone()).collect();
        if names.is_empty() {
            bail!("there is no program to measure: run `perf/run.sh member`, which builds them");
        }
        if let Some(name) = self.systems.iter().chain(&self.commit).find(|name| !names.contains(name)) {
            bail!("there is no program for {name}: choose from {}", names.join(", "));
        }
        let is_selected =
            |name| self.systems.is_empty() || self.systems.contains(name) || self.commit.contains(name);
        Ok(all.iter().filter(|system| is_selected(&system.name)).cloned().collect())
    }
}

impl Load {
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

fn load(text: &str) -> Result<Load, String> {
    let (in_flight, size) =
        text.split_once('x').ok_or("write a load such as 128x256, 128x16KiB or 128xread")?;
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
    // It runs in another directory.
    let program = path::absolute(program).map_err(|error| error.to_string())?;
    Ok(System { name: name.to_owned(), program, kind: name.to_owned() })
}
