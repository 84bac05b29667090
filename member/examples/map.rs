//! A durable replicated map that takes commands from its terminal: `set sky blue`, `get sky`, `remove URL`, `status`.
//!
//! ```sh
//! cargo run --example map -- data-1 http://localhost:9001 http://localhost:9002 http://localhost:9003
//! ```
//!
//! Start the others likewise, each with its data directory and its own URL first. A fourth needs the URL of one member.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::sync::Arc;
use std::{env, process, thread};

use raftring_member::raftring::{Level, LogObserver};
use raftring_member::{Config, Entry, Error, Failure, Member, StateMachine};

#[derive(Clone, Default)]
struct Map(BTreeMap<String, String>);

impl Map {
    fn set(&mut self, line: &str) -> Option<String> {
        let (key, value) = line.split_once(' ')?;
        self.0.insert(key.to_owned(), value.to_owned())
    }
}

impl StateMachine for Map {
    /// The former value of the key.
    type Answer = Option<String>;

    fn apply(&mut self, write: Entry<'_>) -> Option<String> {
        self.set(&String::from_utf8_lossy(write.data))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|(key, value)| writeln!(to, "{key} {value}"))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut map = Self::default();
        for line in from.split(b'\n') {
            map.set(&String::from_utf8_lossy(&line?));
        }
        Ok(map)
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

fn run(member: &Member<Map>, command: &str) -> Result<Option<String>, Error> {
    match command.split_once(' ') {
        Some(("set", write)) => member.write(write).wait(),
        Some(("get", key)) => {
            let key = key.to_owned();
            member.read(move |map| map.0.get(&key).cloned()).wait()
        }
        Some(("remove", url)) => member.remove(url).wait().map(|()| None),
        _ => Ok(Some(format!("{:?}", member.status()))),
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [dir, url, others @ ..] = &arguments[..] else {
        eprintln!("give a data directory, the URL of this member, and those of others");
        process::exit(2);
    };
    let mut config = Config::new("map", url, others);
    config.observer =
        Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}")).expect("a thread"));
    let member = Member::open(dir, config, Map::default())?;
    println!("ready");

    let ended = member.ended();
    thread::spawn(move || {
        for command in io::stdin().lines().map_while(Result::ok) {
            match run(&member, &command) {
                Ok(value) => println!("{}", value.as_deref().unwrap_or("-")),
                Err(error) => println!("error: {error}"),
            }
        }
    });
    ended.wait()
}
