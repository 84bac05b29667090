//! The routes for clients. Each works at every member.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use raftring_member::Error;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout};

use crate::command::{Command, Done, Rejected};
use crate::http::{Problem, Seldom};
use crate::store::Store;
use crate::tables::{Page, Record, View};
use crate::{App, Result};

pub(crate) const CONNECTIONS_MAX: u32 = 512;

/// A watch holds its connection, so watches must leave some for other requests.
pub(crate) const WATCHES_MAX: usize = 384;

/// A watch without changes returns an empty page after this time.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

const KEY_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 64 << 10;
const TTL_SECONDS_MAX: u64 = 86_400;

type Reply<T> = Result<Json<T>, Problem>;

pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/kv", get(list))
        .route("/kv/{*key}", get(get_key).put(put_key).delete(delete_key))
        .route("/watch", get(watch).layer(middleware::from_fn_with_state(Arc::clone(&app), limit_watches)))
        .route("/leases", post(grant))
        .route("/leases/{lease}", put(renew).delete(revoke))
        .layer(DefaultBodyLimit::max(VALUE_BYTES_MAX))
        .layer(middleware::from_fn_with_state(Arc::clone(&app), limit_time))
        .with_state(app)
}

async fn limit_time(app: State<Arc<App>>, request: Request, next: Next) -> Result<Response, Problem> {
    timeout(app.settings.request_timeout(), next.run(request)).await.map_err(|_| Error::Unknown.into())
}

async fn limit_watches(app: State<Arc<App>>, request: Request, next: Next) -> Response {
    static WARNING: Seldom = Seldom::new();
    let Ok(_slot) = app.watches.try_acquire() else {
        let text =
            format!("this member serves {WATCHES_MAX} watches already: try another, or add read replicas");
        WARNING.warn(&text);
        let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, text);
        // An idle connection would keep its slot.
        return ([(header::CONNECTION, "close")], problem).into_response();
    };
    next.run(request).await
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

/// Linearizable, unless it may be `stale`.
async fn read<T: Send + 'static>(
    app: &App,
    stale: bool,
    query: impl FnOnce(View) -> Result<T> + Send + 'static,
) -> Result<T, Problem> {
    let (member, query) = (app.member()?, |store: &Store| query(store.view()?));
    let pending = if stale { member.read_stale(query) } else { member.read(query) };
    pending.await?.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Get {
    #[serde(default)]
    stale: bool,
}

async fn get_key(app: State<Arc<App>>, Path(key): Path<String>, Query(get): Query<Get>) -> Reply<Record> {
    let record = read(&app, get.stale, move |view| view.key(&key)).await?;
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
    read(&app, list.stale, move |view| view.list(&list.prefix, &list.after)).await.map(Json)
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
    // A stall that is too short for an election gives no grace period, so a lease must outlast it.
    let ttl_ms_min = 2 * app.settings.member.election_timeout.as_millis() as u64;
    write(&app, Command::Grant { ttl_ms: ttl_ms_min.max(grant.ttl_seconds * 1_000) }).await
}

async fn renew(app: State<Arc<App>>, Path(lease): Path<u64>) -> Reply<Done> {
    write(&app, Command::Renew { lease }).await
}

async fn revoke(app: State<Arc<App>>, Path(lease): Path<u64>) -> Reply<Done> {
    write(&app, Command::Revoke { lease }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Watch {
    #[serde(default)]
    prefix: String,
    after: u64,
}

/// A long poll. The client repeats it, at any member, with the revision of the last page.
async fn watch(app: State<Arc<App>>, Query(Watch { prefix, mut after }): Query<Watch>) -> Reply<Page> {
    // Subscribing before the read misses no change.
    let (mut changes, mut stopping) = (app.changes.subscribe(), app.stopping.subscribe());
    let deadline = Instant::now() + WATCH_TIMEOUT;
    // The first read is linearizable, because `after` may come from a member that is ahead of this one.
    let mut stale = false;
    loop {
        let wanted = prefix.clone();
        let mut page =
            read(&app, stale, move |view| view.changes(&wanted, after)).await?.ok_or_else(|| {
                Problem::new(StatusCode::GONE, "the history does not have this revision: list the keys again")
            })?;
        if !page.records.is_empty() || Instant::now() >= deadline {
            return Ok(Json(page));
        }
        if !page.more {
            tokio::select! {
                () = changes.changed(&prefix, &mut page.revision) => {}
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(Json(page)),
                () = sleep_until(deadline) => return Ok(Json(page)),
            }
        }
        (after, stale) = (page.revision, true);
    }
}
