//! A replicated map with one process for each member. `docs/transport/openraft.md` explains it.
//!
//! ```sh
//! cargo run -p raftring-openraft --example three_processes        # starts three members, and shows how to use them
//! cargo run -p raftring-openraft --example three_processes -- 127.0.0.2          # the same on this address
//! cargo run -p raftring-openraft --example three_processes -- create my-map 1 one.redb    # creates the file of a new member
//! cargo run -p raftring-openraft --example three_processes -- my-map 1 127.0.0.1:5001 one.redb    # starts it
//! ```
//!
//! | request | effect |
//! |---|---|
//! | `PUT /map/KEY`, `GET /map/KEY` | a write or a linearizable read, at any member |
//! | `GET /map` | this member's map, which may be stale |
//! | `GET /status` | the leader's ID, or 0; the numbers of applied, snapshotted and purged entries |
//! | `POST /cluster` with `1=ADDRESS 2=ADDRESS ...` | bootstraps a cluster |
//! | `PUT /members/ID` with an address, `DELETE /members/ID` | adds or removes a voter, at the leader |
//! | `POST /snapshot`, `POST /purge` with an index | takes a snapshot, or purges the log; openraft also does both automatically |
//! | `POST /leader/ID` | transfers leadership, at the leader; 0.10 only |

mod map;
mod server;

use std::process::{Child, Command};

use raftring::ClusterId;
use raftring_openraft::Disk;

use server::Failure;

/// Starts three members, and waits until they exit.
fn start_all(host: &str) -> Result<(), Failure> {
    let cluster = format!("three_processes-{}", std::process::id());
    let folder = std::env::temp_dir().join(&cluster);
    std::fs::create_dir(&folder)?;
    let start = |id: u64| {
        let (address, file) = (format!("{host}:{}", 5000 + id), folder.join(format!("{id}.redb")));
        Disk::create(&file, id, ClusterId::from_name(&cluster))?;
        Command::new(std::env::current_exe()?).args([&cluster, &id.to_string(), &address]).arg(file).spawn()
    };
    let members = (1..=3).map(start).collect::<Result<Vec<Child>, _>>()?;
    let all = format!("1={host}:5001 2={host}:5002 3={host}:5003");
    println!(
        "curl -fsS --retry 9 --retry-connrefused -d '{all}' {host}:5001/cluster\n\
         curl -fsS --retry 9 --retry-connrefused -X PUT -d blue {host}:5002/map/sky\n\
         kill {}    # the others go on\n\
         curl -fsS --retry 9 --retry-connrefused {host}:5003/map/sky\n\
         kill {} {}",
        members[0].id(),
        members[1].id(),
        members[2].id()
    );
    let mut has_failed = false;
    for mut member in members {
        // A member that was killed by a signal has no exit code.
        has_failed |= member.wait()?.code().is_some();
    }
    std::fs::remove_dir_all(folder)?;
    if has_failed { Err("a member has failed".into()) } else { Ok(()) }
}

fn main() -> Result<(), Failure> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => start_all("127.0.0.1"),
        [host] => start_all(host),
        arguments => server::run(arguments),
    }
}
