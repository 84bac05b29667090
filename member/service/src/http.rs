//! An HTTP server with limits. `axum::serve` has none, and clients could use up the descriptors that the log needs.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, middleware};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use raftring_member::Error;
use rustix::net::sockopt::set_tcp_user_timeout;
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use crate::wording;

/// The time for the head of a request. It also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 16 << 10;

/// The kernel closes the connection of a client that reads nothing of its response for this time.
const RESPONSE_STALL_MS: u32 = 30_000;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Thousands of watchers connect at once when another member stops. A client that finds no room retries after 1 s.
const BACKLOG: u32 = 4_096;

/// The connections in the backlog that are still served at a stop.
const LAST_ACCEPTS_MAX: usize = 128;

/// An address that is bound, and refuses connections until it listens.
pub(crate) struct Port {
    socket: TcpSocket,
    address: SocketAddr,
    /// The variable that has the address.
    variable: &'static str,
}

impl Port {
    pub(crate) fn bind(address: SocketAddr, variable: &'static str) -> Result<Self, String> {
        let bind = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok(Self { socket, address, variable })
        };
        bind().map_err(|error| cannot_listen(address, variable, &error))
    }

    pub(crate) fn listen(self) -> Result<TcpListener, String> {
        self.socket.listen(BACKLOG).map_err(|error| cannot_listen(self.address, self.variable, &error))
    }
}

fn cannot_listen(address: SocketAddr, variable: &str, error: &io::Error) -> String {
    format!(
        "cannot listen on {address} ({error}): stop the process that has this port, or correct {variable}"
    )
}

/// Returns when `stopping` is set and all connections have closed. It interrupts no request: each connection closes
/// after its next response, or when it is idle.
pub(crate) async fn serve(
    listener: TcpListener,
    routes: Router,
    connections_max: u32,
    mut stopping: watch::Receiver<bool>,
) {
    let is_stopping = stopping.clone();
    let routes = routes.layer(middleware::map_response(move |mut response: Response| {
        if *is_stopping.borrow() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        async { response }
    }));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    let slots = Arc::new(Semaphore::new(connections_max as usize));
    let spawn = |socket: TcpStream, slot| {
        let _ = socket.set_nodelay(true);
        let _ = set_tcp_user_timeout(&socket, RESPONSE_STALL_MS);
        let connection =
            server.serve_connection(TokioIo::new(socket), TowerToHyperService::new(routes.clone()));
        tokio::spawn(async move {
            let _ = connection.await;
            drop(slot);
        });
    };
    let warning = Seldom::new();
    loop {
        if slots.available_permits() == 0 {
            warning
                .warn(&format!("{connections_max} connections are open at one port: further clients wait"));
        }
        let slot = Arc::clone(&slots).acquire_owned().await;
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        match accepted {
            Ok((socket, _)) => spawn(socket, slot),
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    for socket in close(listener).unwrap_or_default() {
        spawn(socket, Arc::clone(&slots).acquire_owned().await);
    }
    let _ = slots.acquire_many(connections_max).await;
}

/// Returns the connections in the listener's backlog, which the kernel would reset.
fn close(listener: TcpListener) -> io::Result<Vec<TcpStream>> {
    let listener = listener.into_std()?;
    let backlog: Vec<_> = listener.incoming().map_while(Result::ok).take(LAST_ACCEPTS_MAX).collect();
    drop(listener);
    backlog
        .into_iter()
        .map(|socket| socket.set_nonblocking(true).and_then(|()| TcpStream::from_std(socket)))
        .collect()
}

/// Logs a warning at most once a minute.
pub(crate) struct Seldom(Mutex<Option<Instant>>);

impl Seldom {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    pub(crate) fn warn(&self, text: &str) {
        let Ok(mut last) = self.0.lock() else { return };
        if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!("{text}");
        }
    }
}

/// An error response.
pub(crate) struct Problem(StatusCode, String);

impl Problem {
    pub(crate) fn new(status: StatusCode, text: impl ToString) -> Self {
        Self(status, text.to_string())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

/// After 503 a client may repeat any request. After 504 it must check whether its write was applied.
impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        use raftring_member::Refusal::{LastVoter, NotAMember, NotAVoter, Url};
        match error {
            Error::Refused(Url(_) | NotAMember | NotAVoter | LastVoter) => {
                Self::new(StatusCode::BAD_REQUEST, wording::of_error(&error))
            }
            Error::Refused(_) => Self::new(StatusCode::SERVICE_UNAVAILABLE, wording::of_error(&error)),
            // The write is applied, so the status must not be that of a refusal, which a client repeats.
            Error::AnswerWithheld => Self::new(StatusCode::GATEWAY_TIMEOUT, wording::of_error(&error)),
            _ => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "the outcome is unknown: a write may be applied, now or later",
            ),
        }
    }
}
