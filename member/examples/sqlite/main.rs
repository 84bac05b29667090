//! A replicated queue of jobs in SQLite that takes commands from its terminal: `add BODY`, `take`, `count`.
//!
//! ```sh
//! cargo run --example sqlite -- data-1 http://localhost:9001 http://localhost:9002 http://localhost:9003
//! ```
//!
//! Start the others likewise, each with its data directory and its own URL first. A member stops at the end of its input.

mod queue;

use std::error::Error;
use std::{env, io, process, thread};

use queue::{Answer, Queue};
use raftring_member::{Config, Failure, Member};

fn run(member: &Member<Queue>, command: String) -> Result<String, Box<dyn Error>> {
    if command == "count" {
        return Ok(member.read(Queue::count).wait()??.to_string());
    }
    Ok(match member.write(command).wait()? {
        Answer::Added(id) => format!("job {id}"),
        Answer::Taken(Some(body)) => String::from_utf8_lossy(&body).into_owned(),
        Answer::Taken(None) => "-".to_owned(),
        Answer::Invalid => "the commands are `add BODY`, `take` and `count`".to_owned(),
    })
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [dir, url, others @ ..] = &arguments[..] else {
        eprintln!("give a data directory, the URL of this member, and those of others");
        process::exit(2);
    };
    let member = Member::open_with(dir, Config::new("queue", url, others), Queue::open)?;
    println!("ready");

    let commands = member.clone();
    thread::spawn(move || {
        for command in io::stdin().lines().map_while(Result::ok) {
            println!("{}", run(&commands, command).unwrap_or_else(|error| format!("error: {error}")));
        }
        drop(commands.stop());
    });
    let mut seen = member.status();
    while let Ok(status) = member.changed(&seen).wait() {
        eprintln!(
            "leader: {}; voters: {}",
            status.leader.as_deref().unwrap_or("none"),
            status.voters.join(" ")
        );
        seen = status;
    }
    member.ended().wait()
}
