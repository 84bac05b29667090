//! A running cluster changes from a network of HTTP requests to raftring with a shared secret, while a client writes.
//!
//!     cargo run -p raftring-openraft --example changeover -- [CLUSTER]
//!     cargo run -p raftring-openraft-09 --example changeover_09 -- [CLUSTER]
//!
//! Each member restarts twice: first with both networks, and then with raftring alone. `both.rs` has the code that an application
//! needs for that. The members share this process only so that one command shows it all.

mod both;
mod former;
mod http;
#[path = "../map/mod.rs"]
mod map;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::BasicNode;
use raftring::{ClusterId, Config, Cores, CoresConfig, Listen, Tls};
use tokio::sync::RwLock;
use tokio::task::JoinHandle;

use both::{Both, Disk, Machine, Network, Raft};
use former::Former;
use map::{Map, Set, Types};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A real cluster has its own secret, in a file for `Tls::from_secret_file`.
const SECRET: &str = "d6ec19b279e5f95e589c61da76583ba34e8d9ff67d312fccc992a6318c2229d0";

const PATIENCE: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The releases of the application.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Former,
    Both,
    Raftring,
}

struct Member {
    raft: Raft,
    map: Machine<Types, Map>,
    network: Option<Network<Types>>,
    http: Option<JoinHandle<()>>,
}

/// The address in the membership, which never changes. It has the port of the former network.
fn stored_address(id: u64) -> String {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    format!("127.{high}.{low}.{id}:5001")
}

fn second_port(address: &str) -> String {
    address.replace(":5001", ":5002")
}

/// Each cluster has its own name, so that it refuses the members of another one.
fn cluster_name() -> String {
    std::env::args().nth(1).unwrap_or_else(|| format!("changeover-{}", std::process::id()))
}

fn start_network(id: u64, cores: &Cores) -> Result<Network<Types>, Failure> {
    let mut config = Config::new(id, ClusterId::from_name(&cluster_name()));
    config.listen = Listen::Address(second_port(&stored_address(id)).parse()?);
    config.tls = Some(Tls::from_secret(SECRET));
    let network = Network::<Types>::start(config, cores)?;
    Ok(network.with_addresses(|_id, node| second_port(&node.addr)))
}

impl Member {
    async fn start(id: u64, release: Release, disk: Disk, cores: &Cores) -> Result<Self, Failure> {
        let settings = openraft::Config {
            heartbeat_interval: 100,
            election_timeout_min: 500,
            election_timeout_max: 1000,
            ..openraft::Config::default()
        };
        let (settings, map) = (Arc::new(settings.validate()?), Machine::open(disk.clone())?);
        let network = (release != Release::Former).then(|| start_network(id, cores)).transpose()?;
        let raft = match network.clone() {
            None => Raft::new(id, settings, Former, disk, map.clone()).await?,
            Some(new) if release == Release::Both => {
                Raft::new(id, settings, Both { former: Former, new }, disk, map.clone()).await?
            }
            Some(new) => Raft::new(id, settings, new, disk, map.clone()).await?,
        };
        network.iter().for_each(|network| network.serve(raft.clone()));
        let mut http = None;
        if release != Release::Raftring {
            http = Some(former::serve(&stored_address(id), raft.clone()).await?);
        }
        Ok(Self { raft, map, network, http })
    }

    async fn stop(self) -> Result<(), Failure> {
        self.raft.shutdown().await?;
        if let Some(network) = self.network {
            network.transport().stop().await;
        }
        if let Some(http) = self.http {
            http.abort();
            let _ = http.await;
        }
        Ok(())
    }
}

#[derive(Default)]
struct Cluster {
    members: RwLock<BTreeMap<u64, Member>>,
    /// The keys from 0 up to this one are acknowledged.
    written: AtomicU64,
    is_done: AtomicBool,
}

impl Cluster {
    /// Writes one key after another, at whichever member leads.
    async fn write(self: Arc<Self>) {
        while !self.is_done.load(Ordering::SeqCst) {
            let rafts = Vec::from_iter(self.members.read().await.values().map(|member| member.raft.clone()));
            for raft in rafts {
                let key = self.written.load(Ordering::SeqCst).to_string();
                let written = tokio::time::timeout(
                    Duration::from_secs(1),
                    raft.client_write(Set { value: key.clone(), key }),
                );
                if let Ok(Ok(_)) = written.await {
                    self.written.fetch_add(1, Ordering::SeqCst);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits until every member that runs has a new write, and all before it.
    async fn check_writes_go_on(&self) -> Result<u64, Failure> {
        let next = self.written.load(Ordering::SeqCst) + 1;
        let has_all = |member: &Member| {
            member.map.read(|map| (0..=next).all(|key| map.0.contains_key(&key.to_string())))
        };
        let wait = async {
            while !self.members.read().await.values().all(has_all) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        tokio::time::timeout(PATIENCE, wait).await?;
        Ok(next)
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let cores = Cores::start(&CoresConfig::unpinned(1))?;
    let cluster = Arc::new(Cluster::default());
    let mut disks = BTreeMap::new();
    for id in 1..=3 {
        let file = std::env::temp_dir().join(format!("changeover-{}-{id}", std::process::id()));
        disks.insert(id, Disk::create(&file, id, ClusterId::from_name(&cluster_name()))?);
        std::fs::remove_file(file)?; // the open file stays until the end of the process
        let member = Member::start(id, Release::Former, disks[&id].clone(), &cores).await?;
        cluster.members.write().await.insert(id, member);
    }
    let nodes = BTreeMap::from_iter((1..=3).map(|id| (id, BasicNode::new(stored_address(id)))));
    cluster.members.read().await[&1].raft.initialize(nodes).await?;
    let client = tokio::spawn(Arc::clone(&cluster).write());
    cluster.check_writes_go_on().await?;

    for release in [Release::Both, Release::Raftring] {
        for (&id, disk) in &disks {
            let member = cluster.members.write().await.remove(&id).ok_or("it runs")?;
            member.stop().await?;
            // The other two are a majority only if they reach each other, whatever their releases are.
            cluster.check_writes_go_on().await?;
            let member = Member::start(id, release, disk.clone(), &cores).await?;
            cluster.members.write().await.insert(id, member);
            let writes = cluster.check_writes_go_on().await?;
            println!(
                "member {id} runs the release {release:?}, and all members have the first {writes} writes"
            );
        }
    }
    cluster.is_done.store(true, Ordering::SeqCst);
    client.await?;
    for member in std::mem::take(&mut *cluster.members.write().await).into_values() {
        member.stop().await?;
    }
    Ok(())
}
