//! The guide's program with a long timeout, for tests in which no write may fail on a slow machine.
//!
//! `patient_notes URL [OTHER_URLS...]` writes each line of its input, and then prints all notes.

use std::error::Error;
use std::{env, io};

use raftring_member::{Config, Entry, Member, StateMachine};
use raftring_testkit::PATIENCE;

struct Notes(String);

impl StateMachine for Notes {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.0 += &String::from_utf8_lossy(write.data);
    }

    fn save(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(self.0.as_bytes())
    }

    fn restore(self, from: &mut dyn io::BufRead) -> io::Result<Self> {
        io::read_to_string(from).map(Self)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let url = env::args().nth(1).ok_or("the URL is missing")?;
    let (_, port) = url.rsplit_once(':').ok_or("the URL has no port")?;
    let mut config = Config::new("notes", url.clone(), env::args().skip(2)).with_env()?;
    config.timeout = PATIENCE;
    let member = Member::open(format!("notes-{port}"), config, Notes(String::new()))?;
    for line in io::stdin().lines() {
        member.write(line? + ";").wait()?;
        println!("{}", member.read(|notes| notes.0.clone()).wait()?);
    }
    Ok(())
}
