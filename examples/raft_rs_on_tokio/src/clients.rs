//! The HTTP interface, and the calls that it passes to the engine.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, get};
use raftring::{Bytes, InputSender, Peers};
use redb::ReadableTable;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::members::Removal;
use crate::store::View;

/// A proposal can be lost, so a client waits only this long. It may still take effect later.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// The data of an entry. A read goes through the log too, so it sees each earlier write.
#[derive(Deserialize, Serialize)]
pub(crate) enum Operation {
    Put(String, Vec<u8>),
    Get(String),
}

/// What the engine gets from clients. A call fails if its sender is dropped.
pub(crate) enum Call {
    /// The result is the value that was read.
    Propose(Operation, oneshot::Sender<Option<Vec<u8>>>),
    Remove(u64, oneshot::Sender<Removal>),
    Status(oneshot::Sender<(String, View)>),
}

type Calls = State<InputSender<Call>>;
type Response<T> = Result<T, (StatusCode, String)>;

pub(crate) fn router(peers: Peers, calls: InputSender<Call>) -> Router {
    Router::new()
        .route("/keys/{key}", get(read).put(write))
        .route("/members/{id}", delete(remove))
        .route("/status", get(status))
        .route("/digest", get(digest))
        .route("/metrics", get(async move || peers.metrics_text()))
        .with_state(calls)
}

async fn call<T>(calls: &Calls, make: impl FnOnce(oneshot::Sender<T>) -> Call) -> Response<T> {
    let (client, result) = oneshot::channel();
    let result = async {
        calls.try_send(make(client)).ok().context("the member is overloaded, or stops")?;
        let result = tokio::time::timeout(TIMEOUT, result).await.context("the outcome is unknown")?;
        result.context("the member has no leader, or has lost it: the outcome is unknown")
    };
    result.await.map_err(unavailable)
}

fn unavailable(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string() + "\n")
}

async fn write(calls: Calls, Path(key): Path<String>, value: Bytes) -> Response<()> {
    call(&calls, |client| Call::Propose(Operation::Put(key, value.into()), client)).await.map(drop)
}

async fn read(calls: Calls, Path(key): Path<String>) -> Response<Vec<u8>> {
    let value = call(&calls, |client| Call::Propose(Operation::Get(key), client)).await?;
    value.ok_or_else(|| (StatusCode::NOT_FOUND, "no such key\n".to_owned()))
}

async fn remove(calls: Calls, Path(id): Path<u64>) -> Response<()> {
    // After a read, this member knows each member that has joined before the request.
    call(&calls, |client| Call::Propose(Operation::Get(String::new()), client)).await?;
    match call(&calls, |client| Call::Remove(id, client)).await? {
        Removal::Done => Ok(()),
        Removal::Unknown => Err((StatusCode::NOT_FOUND, format!("the cluster has no member {id}\n"))),
        Removal::LastVoter => Err((StatusCode::CONFLICT, format!("member {id} is the last voter\n"))),
        Removal::NoMajority => Err(unavailable(format!(
            "without member {id}, too few voters are reachable: remove those that are down first"
        ))),
    }
}

async fn status(calls: Calls) -> Response<String> {
    Ok(call(&calls, Call::Status).await?.0)
}

/// Members of one build that have the same map have the same digest.
async fn digest(calls: Calls) -> Response<String> {
    let (_, view) = call(&calls, Call::Status).await?;
    let hash = move || -> Result<String> {
        let mut hasher = DefaultHasher::new();
        for row in view.iter()? {
            let (key, value) = row?;
            (key.value(), value.value()).hash(&mut hasher);
        }
        Ok(format!("{:016x}\n", hasher.finish()))
    };
    spawn_blocking(hash).await.map_err(unavailable)?.map_err(unavailable)
}
