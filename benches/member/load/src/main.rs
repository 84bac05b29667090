//! One process of a cluster that `perf/run.sh member` measures: `raftring-member-load member|floor NUMBER ADDRESS...`,
//! or `raftring-member-load shards member|database SHARDS NUMBER ADDRESS...`.
//!
//! `perf/src/member/cluster.rs` describes its requests and responses.

mod floor;
mod member;
mod meter;
#[cfg(feature = "shards")]
mod shards;

use std::error::Error;
use std::time::Duration;
use std::{env, io};

use meter::Meter;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The measured system, as one of its processes sees it.
trait System {
    fn leads(&self) -> bool;
    /// The bytes of all writes that this process has applied.
    fn applied(&self) -> u64;
    /// Keeps `in_flight` calls open until the meter stops: writes of `data`, or reads.
    fn load(&mut self, in_flight: usize, data: Option<&[u8]>, meter: &mut Meter) -> Outcome;
    /// Keeps `in_flight` reads open, while another thread writes 256 bytes at a time.
    fn read_beside_writer(&mut self, _in_flight: usize, _: &mut Meter) -> Outcome {
        Err("this system has no reads".into())
    }
}

fn main() -> Outcome {
    let arguments: Vec<String> = env::args().collect();
    match &arguments[..] {
        [_, name, number, all @ ..] if name == "member" => serve(member::start(number.parse()?, all)?),
        [_, name, number, all @ ..] if name == "floor" => serve(floor::start(number.parse()?, all)?),
        #[cfg(feature = "shards")]
        [_, name, kind, count, number, all @ ..] if name == "shards" => {
            shards::run(kind, count.parse()?, number.parse()?, all)
        }
        _ => Err("this program is started by `perf/run.sh member`".into()),
    }
}

fn serve(mut system: impl System) -> Outcome {
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["status"] => println!("leads={} applied={}", system.leads(), system.applied()),
            [mode @ ("write" | "read" | "read+write"), in_flight, size, warmup, duration] => {
                let [warmup, duration] = [warmup.parse()?, duration.parse()?].map(Duration::from_micros);
                let data = vec![7; size.parse()?];
                let mut meter = Meter::start(warmup, duration)?;
                match mode {
                    "read+write" => system.read_beside_writer(in_flight.parse()?, &mut meter)?,
                    _ => system.load(in_flight.parse()?, (mode == "write").then_some(&data), &mut meter)?,
                }
            }
            _ => return Err(format!("unknown request: {line}").into()),
        }
    }
    Ok(())
}
