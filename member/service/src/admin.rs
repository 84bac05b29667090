//! Probes, metrics and administration. They have a separate port, so that clients can neither reach nor crowd them out.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream;
use raftring_member::{Error, StartWatch};
use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::App;
use crate::http::Problem;

pub(crate) const CONNECTIONS_MAX: u32 = 64;

const READY_TIMEOUT: Duration = Duration::from_secs(2);
const CHUNK_BYTES: u64 = 1 << 20;

pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/admin/backup", get(backup))
        .route("/admin/remove", post(remove))
        .route("/admin/cancel-removal", post(cancel_removal))
        .route("/admin/transfer-leadership", post(transfer_leadership))
        // This guards the routes above it.
        .route_layer(middleware::from_fn_with_state(Arc::clone(&app), authorize))
        // The process exits when its member stops. A restart cures neither a long start nor a lost majority.
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .with_state(app)
}

async fn authorize(app: State<Arc<App>>, request: Request, next: Next) -> Result<Response, Problem> {
    let Some(token) = &app.settings.admin_token else {
        return Err(Problem::new(StatusCode::FORBIDDEN, "this route is off: set KV_ADMIN_TOKEN"));
    };
    let given =
        request.headers().get(header::AUTHORIZATION).and_then(|it| it.as_bytes().strip_prefix(b"Bearer "));
    if !given.is_some_and(|given| given.ct_eq(token.as_bytes()).into()) {
        return Err(Problem::new(
            StatusCode::UNAUTHORIZED,
            "send `Authorization: Bearer` with KV_ADMIN_TOKEN",
        ));
    }
    Ok(next.run(request).await)
}

/// A linearizable read proves that a majority answers, and that this member has caught up.
async fn readyz(app: State<Arc<App>>) -> Result<&'static str, Problem> {
    let member = app.member()?;
    if !app.is_serving.load(Relaxed) {
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "catching up, or stopping"));
    }
    let read = timeout(READY_TIMEOUT, member.read(|_| ())).await;
    read.map_err(|_| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no majority, or this member lags"))??;
    Ok("ok\n")
}

async fn metrics(app: State<Arc<App>>) -> impl IntoResponse {
    let mut text = app.start.get().map(StartWatch::metrics_text).unwrap_or_default();
    let watches_max = app.capacity.watches;
    for (name, help, value) in [
        ("kv_started", "1 once the member has started.", usize::from(app.member.get().is_some())),
        ("kv_watches", "Watches in progress.", watches_max - app.watches.available_permits()),
        ("kv_watches_max", "The limit of kv_watches. Further watches get 503.", watches_max),
    ] {
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n");
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}

async fn status(app: State<Arc<App>>) -> Result<Json<Value>, Problem> {
    let status = app.member()?.status();
    let peers = (status.peers.iter()).map(
        |peer| json!({ "url": peer.url, "lag": peer.lag, "silence_seconds": peer.silence.as_secs_f64() }),
    );
    Ok(Json(json!({
        "url": status.url,
        "leader": status.leader,
        "term": status.term,
        "committed": status.committed,
        "applied": status.applied,
        "voters": status.voters,
        "learners": status.learners,
        "replicas": status.replicas,
        "leaving": status.leaving,
        "can_lose_voter": status.can_lose_voter,
        "peers": Value::from_iter(peers),
    })))
}

async fn backup(app: State<Arc<App>>) -> Result<impl IntoResponse, Problem> {
    let backup = app.member()?.backup().await?;
    tracing::info!("sending a backup of index {}", backup.index());
    let length = [(header::CONTENT_LENGTH, backup.size())];
    let chunks = stream::try_unfold(backup, async |mut backup| {
        let read = spawn_blocking(move || {
            let mut chunk = Vec::new();
            let bytes = backup.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            io::Result::Ok((bytes > 0).then_some((chunk, backup)))
        });
        read.await?
    });
    Ok((length, Body::from_stream(chunks)))
}

#[derive(Deserialize)]
struct Target {
    url: String,
}

async fn remove(app: State<Arc<App>>, target: Query<Target>) -> Result<(), Problem> {
    app.member()?.remove(&target.url).await.map_err(of_operation)
}

async fn cancel_removal(app: State<Arc<App>>, target: Query<Target>) -> Result<(), Problem> {
    app.member()?.cancel_removal(&target.url).await.map_err(of_operation)
}

async fn transfer_leadership(app: State<Arc<App>>, target: Query<Target>) -> Result<(), Problem> {
    app.member()?.transfer_leadership(&target.url).await.map_err(of_operation)
}

fn of_operation(error: Error) -> Problem {
    match error {
        Error::Unknown => Problem::new(
            StatusCode::GATEWAY_TIMEOUT,
            "the outcome is unknown: /status shows the leader, the members, and those that are leaving",
        ),
        error => error.into(),
    }
}
