//! Serves the health probes of containers and notifies systemd, as etcd does.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use crate::http::{Api, Refused};
use crate::inbox::Task;
use crate::logging;

/// The pause between two reads that check whether the member is ready.
const READY_PAUSE: Duration = Duration::from_millis(100);

/// The raft loop's state, for probes.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) has_leader: bool,
    pub(crate) is_learner: bool,
    /// etcd's names of the active alarms.
    pub(crate) alarms: Vec<&'static str>,
    /// The body of `GET /version`.
    pub(crate) version: String,
}

#[derive(Clone, Copy)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVE: &[Check] = &[Check::SerializableRead];
const READY: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, api: &Api) -> Result<(), String> {
        let health = ask(api).await.map_err(|refused| refused.sentence())?;
        match self {
            Self::DataCorruption if health.alarms.contains(&"CORRUPT") => {
                Err("alarm activated: CORRUPT".into())
            }
            Self::NonLearner if health.is_learner => Err("not supported for learner".into()),
            Self::LinearizableRead => read(api).await.map_err(|refused| refused.sentence()),
            _ => Ok(()),
        }
    }
}

pub(crate) fn routes() -> Router<Api> {
    let mut router = Router::new().route("/health", get(health)).route("/version", get(version));
    for (root, checks) in [("/livez", LIVE), ("/readyz", READY)] {
        let handler = |checks| get(move |State(api): State<Api>, uri: Uri| run_checks(api, uri, checks));
        router = router.route(root, handler(checks));
        for one in checks.chunks(1) {
            router = router.route(&format!("{root}/{}", one[0].name()), handler(one));
        }
    }
    router
}

async fn ask(api: &Api) -> Result<Health, Refused> {
    Ok(api.ask(0, Task::Status).await?.health)
}

/// A linearizable read, which needs a quorum.
async fn read(api: &Api) -> Result<(), Refused> {
    api.ask(0, |reply| Task::Read { key: Bytes::new(), reply }).await.map(drop)
}

/// The values of a parameter of the query.
fn values<'a>(uri: &'a Uri, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = uri.query().unwrap_or_default().split('&');
    pairs
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .filter(move |pair| pair.0 == name)
        .map(|pair| pair.1)
}

fn is_excluded(uri: &Uri, name: &str) -> bool {
    values(uri, "exclude").any(|excluded| excluded == name)
}

async fn version(State(api): State<Api>) -> Result<Response, Refused> {
    Ok(([(header::CONTENT_TYPE, "application/json")], ask(&api).await?.version).into_response())
}

async fn health(State(api): State<Api>, uri: Uri) -> (StatusCode, String) {
    let reason = check_health(&api, &uri).await.err();
    let status = if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({ "health": reason.is_none().to_string(), "reason": reason.unwrap_or_default() });
    (status, body.to_string())
}

async fn check_health(api: &Api, uri: &Uri) -> Result<(), String> {
    let failed = |refused: Refused| format!("RANGE ERROR:{}", refused.sentence());
    let health = ask(api).await.map_err(failed)?;
    if let Some(alarm) = health.alarms.iter().find(|alarm| !is_excluded(uri, alarm)) {
        return Err(format!("ALARM {alarm}"));
    }
    if values(uri, "serializable").next() == Some("true") {
        return Ok(());
    }
    if !health.has_leader {
        return Err("RAFT NO LEADER".to_owned());
    }
    read(api).await.map_err(failed)
}

async fn run_checks(api: Api, uri: Uri, checks: &'static [Check]) -> (StatusCode, String) {
    let (mut lines, mut has_failed) = (String::new(), false);
    for check in checks {
        if is_excluded(&uri, check.name()) {
            continue;
        }
        let result = check.run(&api).await;
        has_failed |= result.is_err();
        lines += &match result {
            Ok(()) => format!("[+]{} ok\n", check.name()),
            Err(why) => format!("[-]{} failed: {why}\n", check.name()),
        };
    }
    if has_failed {
        return (StatusCode::SERVICE_UNAVAILABLE, lines);
    }
    let is_verbose = values(&uri, "verbose").next().is_some();
    (StatusCode::OK, if is_verbose { lines + "ok\n" } else { "ok\n".to_owned() })
}

/// In a unit of `Type=notify`, sends `READY=1` as soon as the member has reached a quorum. Runs until then, or until it is
/// dropped.
pub(crate) async fn notify_when_ready(api: Api) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    while !ask(&api).await.is_ok_and(|health| health.has_leader) || read(&api).await.is_err() {
        tokio::time::sleep(READY_PAUSE).await;
    }
    // Sending waits while the queue of the socket is full.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = notify(&socket) {
            logging::warn(format!(
                "systemd cannot be notified at NOTIFY_SOCKET={}: {error}",
                socket.display()
            ));
        }
    });
}

fn notify(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address).map(drop)
}
