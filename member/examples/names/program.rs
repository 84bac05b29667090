use std::{collections::BTreeSet, env, error::Error, io};
use raftring_member::{Config, Entry, Layout, Sharded, Shards, StateMachine};

#[derive(Default)]
struct Names(BTreeSet<Vec<u8>>);
impl StateMachine for Names {
    type Answer = Vec<u8>;
    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> { if self.0.insert(write.data.into()) { "added" } else { "taken" }.into() }
    fn save(&self, to: &mut dyn io::Write) -> io::Result<()> { Ok(serde_json::to_writer(to, &self.0)?) }
    fn restore(self, from: &mut dyn io::BufRead) -> io::Result<Self> { Ok(Self(serde_json::from_reader(from)?)) }
}
impl Sharded for Names {
    fn query(&self, name: &[u8]) -> Vec<u8> { if self.0.contains(name) { "taken" } else { "free" }.into() }
}

fn main() -> Result<(), Box<dyn Error>> {
    let own = env::args().nth(1).ok_or("usage: names PORT_OR_URL [OTHERS...]")?;
    let port = own.rsplit(':').next().unwrap_or_default();
    let url = |arg: String| if arg.contains(':') { arg } else { format!("http://localhost:{arg}") };
    let config = Config::new("names", url(own.clone()), env::args().skip(2).map(url)).with_env()?;
    let shards = Shards::open(format!("names-{port}"), config, Layout::spread(16, 3), |_shard, _dir| Ok(Names::default()))?;
    for line in io::stdin().lines() {
        let line = line?;
        let answer = match line.strip_prefix('?') {
            Some(name) => shards.of(name).query(name), // linearizable, at any member
            None => shards.of(&line).write(&*line),    // persisted on a majority, and applied
        };
        println!("{line}: {}", answer.wait().map_or_else(|error| error.to_string(), |it| String::from_utf8_lossy(&it).into()));
    }
    Ok(())
}
