//! A member with a shared secret, as an existing application starts it. `Disk` and `Machine` stand in for its own storage.
//!
//!     (umask 077; openssl rand -hex 32 >cluster.secret)
//!     cargo run -p raftring-openraft-09 --example own_storage -- create my-map 1 one.redb
//!     cargo run -p raftring-openraft-09 --example own_storage -- my-map 1 one.redb

mod map;

use std::error::Error;
use std::sync::Arc;

use openraft::Raft;
use raftring::{ClusterId, Config, Cores, CoresConfig, Level, Listen, Tls, TracingObserver};
use raftring_openraft_09::{Disk, Machine, Network, stopped};

use map::{Map, Types as TypeConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (cluster, id, file) = match &arguments[..] {
        // A start never creates the storage, so that it fails after a wrong path or with an unmounted volume.
        [command, cluster, id, file] if command == "create" => {
            return Ok(Disk::create(file, id.parse::<u64>()?, ClusterId::from_name(cluster)).map(drop)?);
        }
        [cluster, id, file] => (cluster, id.parse::<u64>()?, file),
        _ => {
            return Err(
                "give `create CLUSTER ID FILE` once for a new member, and then CLUSTER ID FILE".into()
            );
        }
    };
    let log_store = Disk::open(file, id, ClusterId::from_name(cluster))?;
    let state_machine = Machine::<TypeConfig, Map>::open(log_store.clone())?;
    let raft_config = Arc::new(openraft::Config::default());

    let mut config = Config::new(id, ClusterId::from_name(cluster)); // each cluster has its own name
    config.listen = Listen::Address("0.0.0.0:5001".parse()?);
    config.tls = Some(Tls::from_secret_file("cluster.secret"));
    config.observer = Arc::new(TracingObserver::spawn(Level::Info)?);
    let cores = Cores::start(&CoresConfig::unpinned(1))?; // one I/O thread
    let network = Network::<TypeConfig>::start(config, &cores)?;
    let raft = Raft::new(id, raft_config, network.clone(), log_store, state_machine).await?;
    network.serve(raft.clone());

    Err(format!("raft has ended: {}", stopped(&raft).await).into()) // a stopped `Raft` may still report that it leads
}
