//! What both servers have in common: the flags that `perf/rivals/go-writes` passes, and its two requests. As in
//! `raft_server`, axum serves them on two threads.

use std::env;
use std::error::Error;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use axum::serve::ListenerExt as _;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

/// A result with any error.
pub type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// A member of a replicated map.
pub trait Server: Clone + Send + Sync + 'static {
    /// Returns when the write is on the disks of a majority, and applied here.
    fn set(&self, key: String, value: String) -> impl Future<Output = Outcome> + Send;
    /// The load generator looks for the leader.
    fn is_leader(&self) -> bool;
}

/// The flags of etcd that these servers use.
pub struct Flags {
    /// The data directory.
    pub folder: String,
    /// The peer URL of this member.
    pub url: String,
    /// The peer URLs of all members, in the same order at each.
    pub urls: Vec<String>,
    client_url: String,
}

impl Flags {
    /// Reads them from the command line.
    pub fn read() -> Outcome<Self> {
        let flag =
            |name| env::args().skip_while(|flag| flag != name).nth(1).ok_or_else(|| format!("give {name}"));
        let members = flag("--initial-cluster")?;
        Ok(Self {
            folder: flag("--data-dir")?,
            url: flag("--listen-peer-urls")?,
            urls: members.split(',').filter_map(|member| Some(member.split_once('=')?.1.into())).collect(),
            client_url: flag("--listen-client-urls")?,
        })
    }
}

/// A runtime with two threads.
pub fn runtime() -> Outcome<Runtime> {
    Ok(Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// Serves clients until the process is killed.
pub async fn serve<S: Server>(flags: &Flags, server: S) -> Outcome {
    let router = Router::new().route("/kv/{*key}", put(set::<S>)).route("/status", get(status::<S>));
    let listener = TcpListener::bind(flags.client_url.trim_start_matches("http://")).await?;
    let listener = listener.tap_io(|stream| _ = stream.set_nodelay(true));
    Ok(tokio::spawn(axum::serve(listener, router.with_state(server)).into_future()).await??)
}

async fn set<S: Server>(
    State(server): State<S>,
    Path(key): Path<String>,
    value: String,
) -> Result<(), (StatusCode, String)> {
    server.set(key, value).await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

async fn status<S: Server>(State(server): State<S>) -> String {
    format!(r#"{{"id": "this", "leader": "{}"}}"#, if server.is_leader() { "this" } else { "another" })
}
