use std::{env, error::Error, io, process::ExitCode, sync::Arc};
use raftring_member::raftring::{Level, LogObserver};
use raftring_member::{Config, Entry, Member, StateMachine};

struct Notes(String);
impl StateMachine for Notes {
    type Answer = ();
    fn apply(&mut self, write: Entry<'_>) { self.0 += &String::from_utf8_lossy(write.data) }
    fn save(&self, to: &mut dyn io::Write) -> io::Result<()> { to.write_all(self.0.as_bytes()) }
    fn restore(self, from: &mut dyn io::BufRead) -> io::Result<Self> { io::read_to_string(from).map(Self) }
}

fn main() -> ExitCode {
    run().inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> Result<(), Box<dyn Error>> {
    let port = env::args().nth(1).ok_or("give this member's port, then those of the others")?;
    let url = |port: String| format!("http://localhost:{port}");
    let mut config = Config::new("notes", url(port.clone()), env::args().skip(2).map(url));
    config.observer = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}"))?);
    let member = Member::open(format!("notes-{port}"), config, Notes(String::new()))?; // at every start
    for line in io::stdin().lines() {
        member.write(line? + ";").wait()?; // or `.await`; then it is on the disks of a majority
        println!("{}", member.read(|notes| notes.0.clone()).wait()?); // linearizable, at any member
    }
    Ok(())
}
