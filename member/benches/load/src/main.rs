//! One process of a cluster that `perf/run.sh member` or `perf/run.sh spread` measures.
//!
//! It reads a request a line, and exits at the end of its input. `member/benches/harness/src/replicated.rs` and
//! `member/benches/harness/src/spread/cluster.rs` describe its arguments, requests and responses.

mod floor;
mod member;
mod meter;
mod shards;
mod spread;

use std::error::Error;
use std::{env, io};

use raftring_member::Config;

/// The other benchmarks use this allocator too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The data directory, in the current directory.
const DATA: &str = "data";

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

fn main() -> Outcome {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match &arguments[..] {
        ["floor", number, addresses @ ..] => floor::run(number.parse()?, addresses),
        ["member", number, addresses @ ..] => member::run(initial_member(number, addresses)?),
        ["shards", kind, count, number, addresses @ ..] => {
            shards::run(kind, count.parse()?, initial_member(number, addresses)?)
        }
        ["spread", count, state_bytes, replace_after, writer, address, members @ ..] => {
            let mut config = config(address, members);
            if *replace_after != "default" {
                config.replace_after = meter::micros(replace_after)?;
            }
            spread::run(count.parse()?, state_bytes.parse()?, writer.parse()?, config)
        }
        _ => Err("this program is started by `perf/run.sh member` and `perf/run.sh spread`".into()),
    }
}

fn initial_member(number: &str, addresses: &[&str]) -> Outcome<Config> {
    let address = addresses.get(number.parse::<usize>()?).ok_or("this member has no address")?;
    Ok(config(address, addresses))
}

fn config(address: &str, members: &[&str]) -> Config {
    let members: Vec<_> = members.iter().copied().map(url).collect();
    Config::new("bench", url(address), &members)
}

fn url(address: &str) -> String {
    format!("http://{address}")
}

/// Calls `respond` with the words of each request. It prints the response.
fn serve(mut respond: impl FnMut(&[&str]) -> Outcome) -> Outcome {
    for line in io::stdin().lines() {
        respond(&line?.split(' ').collect::<Vec<_>>())?;
    }
    Ok(())
}

fn unknown<T>(request: &[&str]) -> Outcome<T> {
    Err(format!("unknown request: {}", request.join(" ")).into())
}
