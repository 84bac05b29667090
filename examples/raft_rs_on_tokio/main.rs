//! raft-rs in your own loop on tokio. Members join through a seed, and then one moves to another port, and is removed.
//!
//!     cargo run --example raft_rs_on_tokio

mod engine;
mod store;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::time::Duration;

use raftring::endpoints::GetOptions;
use raftring::errors::AskError;
use raftring::{ClusterId, Config, InputSender, Listen, Peers, TokioInputs};
use tokio::{sync::oneshot, task::JoinHandle, time::sleep};

use crate::engine::{Command, Engine};
use crate::store::{State, Store};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

struct Member {
    url: String,
    peers: Peers,
    commands: InputSender<Command>,
    task: JoinHandle<Outcome<Store>>,
}

impl Member {
    /// Starts a member on a new port. Without a seed it begins a new cluster.
    async fn start(id: u64, seed: Option<(&str, Store)>) -> Outcome<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}", listener.local_addr()?);
        let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
        let mut config = Config::new(id, ClusterId::from_name(&cluster));
        config.listen = Listen::Listener(listener);
        config.peer_urls = vec![url.clone()];
        let (peers, inputs) = TokioInputs::start(config).await?;
        let (seed, store) = match seed {
            Some((seed, store)) => (Some(seed), store),
            None => (None, Store::of_first_member(id, url.clone())?),
        };
        let settings = raft::Config { applied: store.applied, pre_vote: true, ..raft::Config::new(id) };
        let mut node = raft::RawNode::new(&settings, store, &slog::Logger::root(slog::Discard, slog::o!()))?;
        if seed.is_none() {
            node.campaign()?;
        }
        let engine = Engine { node, peers: peers.clone(), refused_by: BTreeSet::new() };
        engine.update_peers()?;
        let member = Self { url, peers, commands: inputs.sender(), task: tokio::spawn(engine.run(inputs)) };
        if let Some(seed) = seed {
            member.join(id, seed).await?;
        }
        Ok(member)
    }

    async fn join(&self, id: u64, seed: &str) -> Outcome {
        let question = postcard::to_vec(&(id, &self.url))?;
        let answer = loop {
            match raftring::ask(seed, question.clone(), &GetOptions::default()).await {
                Err(AskError::Declined) => sleep(RETRY_INTERVAL).await,
                answer => break answer?,
            }
        };
        let urls: BTreeMap<u64, String> = postcard::from_bytes(&answer)?;
        for (peer, url) in urls.into_iter().filter(|(peer, _)| *peer != id) {
            self.peers.add_peer(peer, [url])?;
        }
        Ok(())
    }

    /// Repeats a command until this member's state shows its effect.
    async fn commit(
        &self,
        command: impl Fn() -> Command,
        is_done: impl Fn(&State) -> bool,
    ) -> Outcome<State> {
        loop {
            self.commands.send(command()).await?;
            sleep(RETRY_INTERVAL).await;
            let (client, state) = oneshot::channel();
            self.commands.send(Command::Read(client)).await?;
            let state = state.await?;
            if is_done(&state) {
                return Ok(state);
            }
        }
    }

    async fn insert(&self, word: &str) -> Outcome {
        let state = self.commit(|| Command::Insert(word.into()), |state| state.words.contains(word)).await?;
        println!("member {} has {:?}, with {:?}", self.peers.id(), state.words, state.urls);
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let one = Member::start(1, None).await?;
    one.insert("alone").await?;
    let two = Member::start(2, Some((&one.url, Store::default()))).await?;
    let three = Member::start(3, Some((&two.url, Store::default()))).await?;
    three.insert("joined").await?;

    three.peers.stop().await;
    let three = Member::start(3, Some((&one.url, three.task.await??))).await?;
    three.insert("moved").await?;

    one.commit(|| Command::Remove(3), |state| state.removed.contains(&3)).await?;
    three.task.await??;
    println!("member 3 has learned of its removal");
    two.insert("left").await
}
