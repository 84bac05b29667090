//! The routes for clients. Each works at every member.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use raftring_member::Error;
use serde::Deserialize;
use tokio::time::timeout;

use crate::command::{Command, Done, Rejected};
use crate::http::Problem;
use crate::tables::{Page, Record};
use crate::{App, watches};

const KEY_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 64 << 10;
const TTL_SECONDS_MAX: u64 = 86_400;

type Reply<T> = Result<Json<T>, Problem>;

pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/kv", get(list))
        .route("/kv/{*key}", get(get_key).put(put_key).delete(delete_key))
        .route("/watch", get(watches::watch))
        .route("/leases", post(grant))
        .route("/leases/{lease}", put(renew).delete(revoke))
        .layer(DefaultBodyLimit::max(VALUE_BYTES_MAX))
        .layer(middleware::from_fn_with_state(Arc::clone(&app), limit_time))
        .with_state(app)
}

async fn limit_time(app: State<Arc<App>>, request: Request, next: Next) -> Result<Response, Problem> {
    timeout(app.settings.request_timeout(), next.run(request)).await.map_err(|_| Error::Unknown.into())
}

async fn write(app: &App, command: Command) -> Reply<Done> {
    let data = serde_json::to_vec(&command).expect("a command is JSON");
    app.member()?.write(data).await?.map(Json).map_err(|rejected| match rejected {
        Rejected::Conflict(found) => {
            Problem::new(StatusCode::CONFLICT, format!("the key has revision {found}"))
        }
        Rejected::NoKey => Problem::new(StatusCode::NOT_FOUND, "no such key"),
        Rejected::NoLease => Problem::new(StatusCode::NOT_FOUND, "no such lease: it may have expired"),
        Rejected::TooManyLeases => Problem::new(StatusCode::TOO_MANY_REQUESTS, "too many leases"),
        Rejected::LeaseIsFull => Problem::new(StatusCode::TOO_MANY_REQUESTS, "the lease has too many keys"),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Get {
    #[serde(default)]
    stale: bool,
}

async fn get_key(app: State<Arc<App>>, Path(key): Path<String>, Query(get): Query<Get>) -> Reply<Record> {
    let record = app.read(get.stale, move |view| view.key(&key)).await?;
    record.map(Json).ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "no such key"))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct List {
    prefix: String,
    after: String,
    stale: bool,
}

async fn list(app: State<Arc<App>>, Query(list): Query<List>) -> Reply<Page> {
    app.read(list.stale, move |view| view.list(&list.prefix, &list.after)).await.map(Json)
}

/// Unknown fields are refused, so that a misspelled condition does not become an unconditional write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Put {
    if_revision: Option<u64>,
    lease: Option<u64>,
}

async fn put_key(app: State<Arc<App>>, key: Path<String>, put: Query<Put>, value: String) -> Reply<Done> {
    write(&app, Command::Put { key: checked(key)?, value, if_revision: put.if_revision, lease: put.lease })
        .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Delete {
    if_revision: Option<u64>,
}

async fn delete_key(app: State<Arc<App>>, key: Path<String>, delete: Query<Delete>) -> Reply<Done> {
    write(&app, Command::Delete { key: checked(key)?, if_revision: delete.if_revision }).await
}

fn checked(Path(key): Path<String>) -> Result<String, Problem> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("a key has at most {KEY_BYTES_MAX} bytes"),
        ));
    }
    Ok(key)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    ttl_seconds: u64,
}

async fn grant(app: State<Arc<App>>, grant: Query<Grant>) -> Reply<Done> {
    if !(1..=TTL_SECONDS_MAX).contains(&grant.ttl_seconds) {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("ttl_seconds: give 1 to {TTL_SECONDS_MAX}"),
        ));
    }
    let ttl_ms = ttl_ms(grant.ttl_seconds, app.settings.member.election_timeout);
    write(&app, Command::Grant { ttl_ms }).await
}

/// A stall that is too short for an election gives no grace period, so a lease must outlast it. The TTL is raised
/// before the write, because members may have different settings.
pub(crate) fn ttl_ms(seconds: u64, election_timeout: Duration) -> u64 {
    Duration::from_secs(seconds).max(2 * election_timeout).as_millis() as u64
}

async fn renew(app: State<Arc<App>>, Path(lease): Path<u64>) -> Reply<Done> {
    write(&app, Command::Renew { lease }).await
}

async fn revoke(app: State<Arc<App>>, Path(lease): Path<u64>) -> Reply<Done> {
    write(&app, Command::Revoke { lease }).await
}
