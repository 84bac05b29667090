//! A member of the replicated map with openraft 0.9. Clients use HTTP on the member's own port.
//!
//!     cargo run -p raftring-openraft-09 --example member_09 -- create my-map 1 one.redb
//!     cargo run -p raftring-openraft-09 --example member_09 -- my-map 1 127.0.0.1:5001 one.redb
//!
//! It has the arguments, the requests and the file of the example `three_processes` for 0.10, except `POST /leader/ID`.

mod map;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::{BasicNode, ChangeMembers, LogIdOptionExt, Raft};
use raftring::{Answer, ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver, Reply, Request};
use raftring_openraft_09::{Disk, Machine, Network, stopped};

use map::{Map, Set, Types};

type Failure = Box<dyn Error + Send + Sync>;

/// How long a client waits for a leader and its response.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Member {
    network: Network<Types>,
    raft: Raft<Types>,
    map: Machine<Types, Map>,
}

fn main() -> Result<(), Failure> {
    run(&std::env::args().skip(1).collect::<Vec<_>>())
}

/// Each cluster has its own name. A cluster that has an ID already gives that instead, with the prefix `0x`.
fn cluster_id(name: &str) -> Result<ClusterId, Failure> {
    match name.strip_prefix("0x") {
        Some(digits) => Ok(digits.parse()?),
        None => Ok(ClusterId::from_name(name)),
    }
}

/// Creates the file of a new member, or runs a member until its raft ends.
#[tokio::main]
async fn run(arguments: &[String]) -> Result<(), Failure> {
    let (cluster, id, address, file) = match arguments {
        // A start never creates the file, so that it fails after a wrong path or with an unmounted volume.
        [command, cluster, id, file] if command == "create" => {
            return Ok(Disk::create(file, id.parse::<u64>()?, cluster_id(cluster)?).map(drop)?);
        }
        [cluster, id, address, file] => (cluster_id(cluster)?, id.parse::<u64>()?, address, file),
        _ => {
            return Err(
                "give `create CLUSTER ID FILE` once for a new member, and then CLUSTER ID ADDRESS FILE"
                    .into(),
            );
        }
    };
    let disk = Disk::open(file, id, cluster)?;
    let map = Machine::open(disk.clone())?;

    // The routes exist before the member whose map they serve.
    let member = Arc::new(OnceLock::<Member>::new());
    let (served, runtime) = (Arc::clone(&member), tokio::runtime::Handle::current());
    let mut config = Config::new(id, cluster);
    config.listen = Listen::url(&format!("http://{address}"))?;
    config.observer = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}"))?);
    config.routes = Some(Arc::new(move |request: Request, reply: Reply| {
        let Some(member) = served.get().cloned() else { return reply.answer(unavailable("starting".into())) };
        runtime.spawn(async move { reply.answer(member.answer(request).await.unwrap_or_else(unavailable)) });
    }));
    let cores = Cores::start(&CoresConfig::unpinned(1))?;
    let network = Network::start(config, &cores)?;

    let settings = openraft::Config {
        heartbeat_interval: 100,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        ..openraft::Config::default()
    };
    let raft = Raft::new(id, Arc::new(settings.validate()?), network.clone(), disk, map.clone()).await?;
    network.serve(raft.clone());
    let _ = member.set(Member { network, raft: raft.clone(), map });
    Err(format!("raft has ended: {}", stopped(&raft).await).into())
}

impl Member {
    async fn answer(&self, request: Request) -> Result<Answer, Failure> {
        let Self { network, raft, map } = self;
        let body = str::from_utf8(&request.body)?;
        let path: Vec<_> = request.path.split('/').skip(1).collect();
        match (&*request.method, &path[..]) {
            ("PUT", ["map", key]) => {
                let write = Set { key: (*key).to_owned(), value: body.to_owned() };
                network.write(raft, write, TIMEOUT).await?;
            }
            ("GET", ["map", key]) => {
                network.ensure_linearizable(raft, TIMEOUT).await?;
                let value = map.read(|map| map.0.get(*key).map(|value| format!("{value}\n")));
                return Ok(value.map_or_else(Answer::not_found, Answer::text));
            }
            ("GET", ["map"]) => {
                let all: String = map.read(|map| map.0.iter().map(|(k, v)| format!("{k}={v}\n")).collect());
                return Ok(Answer::text(all));
            }
            ("GET", ["status"]) => {
                let now = raft.metrics().borrow().clone();
                let leader = now.current_leader.unwrap_or_default();
                let [applied, snapshot, purged] =
                    [now.last_applied, now.snapshot, now.purged].map(|id| id.next_index());
                let status =
                    format!("leader={leader} applied={applied} snapshot={snapshot} purged={purged}\n");
                return Ok(Answer::text(status));
            }
            ("POST", ["cluster"]) => {
                let node = |member: &str| {
                    let (id, address) = member.split_once('=').ok_or("give ID=ADDRESS")?;
                    Ok::<_, Failure>((id.parse::<u64>()?, BasicNode::new(address)))
                };
                let nodes = body.split_whitespace().map(node).collect::<Result<BTreeMap<_, _>, _>>()?;
                raft.initialize(nodes).await?;
            }
            ("PUT", ["members", id]) => {
                raft.add_learner(id.parse()?, BasicNode::new(body), true).await?;
                raft.change_membership(ChangeMembers::AddVoterIds([id.parse()?].into()), false).await?;
            }
            ("DELETE", ["members", id]) => {
                raft.change_membership(ChangeMembers::RemoveVoters([id.parse()?].into()), false).await?;
            }
            ("POST", ["snapshot"]) => raft.trigger().snapshot().await?,
            ("POST", ["purge"]) => raft.trigger().purge_log(body.parse()?).await?,
            _ => return Ok(Answer::not_found()),
        }
        Ok(Answer::text("ok\n"))
    }
}

fn unavailable(error: Failure) -> Answer {
    Answer::new(503, "text/plain", format!("{error}\n")).expect("a valid answer")
}
