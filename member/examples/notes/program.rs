use std::{env, error::Error, io};
use raftring_member::{Config, Entry, Member, StateMachine};

struct Notes(String);
impl StateMachine for Notes {
    type Answer = ();
    fn apply(&mut self, write: Entry<'_>) { self.0 += &String::from_utf8_lossy(write.data) }
    fn save(&self, to: &mut dyn io::Write) -> io::Result<()> { to.write_all(self.0.as_bytes()) }
    fn restore(self, from: &mut dyn io::BufRead) -> io::Result<Self> { io::read_to_string(from).map(Self) }
}

fn main() -> Result<(), Box<dyn Error>> {
    let own = env::args().nth(1).ok_or("usage: notes PORT_OR_URL [OTHERS...]")?;
    let port = own.rsplit(':').next().unwrap_or_default();
    let url = |arg: String| if arg.contains(':') { arg } else { format!("http://localhost:{arg}") };
    let config = Config::new("notes", url(own.clone()), env::args().skip(2).map(url)).with_env()?; // token, certificates
    let member = Member::open(format!("notes-{port}"), config, Notes(String::new()))?; // bootstraps, joins or restarts
    for line in io::stdin().lines() {
        member.write(line? + ";").wait()?; // or `.await`: persisted on a majority, and applied here
        println!("{}", member.read(|notes| notes.0.clone()).wait()?); // linearizable, at any member
    }
    Ok(())
}
