//! Serves clients. The README documents the requests and responses.
//!
//! Uploads (408) and unread responses time out after 5 minutes. Concurrent uploads beyond 256 MiB get a 503.
//!
//! The server raises its open-file limit to the hard limit, and gives clients half, at most 4,096 connections. Beyond
//! that, a new connection evicts the longest-idle one (idle at least 250 ms), or waits.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Path, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{RequestExt as _, Router};
use hyper::body::Body as _;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use percent_encoding::percent_decode_str;
use raftring::metrics::TEXT_CONTENT_TYPE;
use raftring::{MemberId, Transport};
use rustix::net::sockopt::set_tcp_user_timeout;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::connections::{Connections, Slot};
use crate::health;
use crate::inbox::{Inbox, Refusal, Reply, Task};
use crate::node::Status;
use crate::tls::clients::ClientTls;

/// The path prefix of a key.
const KEYS: &str = "/kv/";

/// etcd's default limit on the size of a request.
const VALUE_BYTES_MAX: usize = 3 << 19;

/// Limit on the bytes of all values that are being received. Values that were received count in the inbox.
const RECEIVED_BYTES_MAX: usize = 256 << 20;

/// The timeout for a TLS handshake, for the head and for the body of each request, and for the client to read
/// more of a response. An idle connection is closed after this time.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(300);

const NOT_FOUND: &str =
    "There is nothing here. Try GET /status, GET /metrics, or PUT, GET and DELETE /kv/<key>.\n";

/// The pause after a failed accept, usually because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The state that request handlers share.
#[derive(Clone)]
pub(crate) struct Api {
    inbox: Arc<Inbox>,
    transport: Transport,
    /// The unused part of [`RECEIVED_BYTES_MAX`].
    free_bytes: Arc<Semaphore>,
    /// Members that `/faults/cut` has cut off.
    cut: Arc<Mutex<BTreeSet<u64>>>,
}

/// A request that was not served.
pub(crate) struct Refused {
    refusal: Refusal,
    is_write: bool,
}

impl Api {
    pub(crate) fn new(inbox: Arc<Inbox>, transport: Transport) -> Self {
        let free_bytes = Arc::new(Semaphore::new(RECEIVED_BYTES_MAX));
        Self { inbox, transport, free_bytes, cut: Arc::default() }
    }

    pub(crate) fn router(self, enable_faults: bool) -> Router {
        let mut router = Router::new()
            .route(&format!("{KEYS}{{*key}}"), get(read).put(put).delete(delete))
            .route("/status", get(status))
            .route("/metrics", get(metrics))
            .route("/leader/{id}", post(lead))
            .merge(health::routes())
            .fallback(async || (StatusCode::NOT_FOUND, NOT_FOUND));
        if enable_faults {
            router = router.route("/faults/cut/{id}", post(cut)).route("/faults/mend", post(mend));
        }
        router.layer(DefaultBodyLimit::max(VALUE_BYTES_MAX)).with_state(self)
    }

    /// Passes a task that keeps `bytes` in memory to the raft loop, and waits for the reply.
    pub(crate) async fn ask<T>(
        &self,
        bytes: usize,
        task: impl FnOnce(Reply<T>) -> Task,
    ) -> Result<T, Refused> {
        ask(&self.inbox, bytes, task).await
    }

    async fn status(&self) -> Result<Status, Refused> {
        let mut status = self.ask(0, Task::Status).await?;
        let transport = self.transport.clone();
        let complete = tokio::task::spawn_blocking(move || {
            status.add_connections(&transport);
            status
        });
        complete.await.map_err(|_| Refused { refusal: Refusal::Stopping, is_write: false })
    }
}

async fn ask<T>(inbox: &Inbox, bytes: usize, task: impl FnOnce(Reply<T>) -> Task) -> Result<T, Refused> {
    let (reply, result) = oneshot::channel();
    let task = task(reply);
    let is_write = matches!(task, Task::Write { .. });
    let refused = |refusal| Refused { refusal, is_write };
    inbox
        .push(task, bytes)
        .map_err(|_| refused(if inbox.is_closed() { Refusal::Closed } else { Refusal::Busy }))?;
    result.await.unwrap_or(Err(Refusal::Stopping)).map_err(refused)
}

/// Accepts clients until it is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    tls: Option<Arc<ClientTls>>,
    connections: Arc<Connections>,
) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let slot = connections.admit().await;
                tokio::spawn(serve_client(stream, client, router.clone(), tls.clone(), slot));
            }
            Err(error) => {
                connections.failures.warn("no client can be accepted", &error.to_string());
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_client(
    stream: TcpStream,
    client: SocketAddr,
    router: Router,
    tls: Option<Arc<ClientTls>>,
    slot: Slot,
) {
    let _ = stream.set_nodelay(true);
    let _ = set_tcp_user_timeout(&stream, CLIENT_TIMEOUT.as_millis() as u32);
    let Some(tls) = tls else { return serve_connection(stream, router, slot).await };
    let accepted = tokio::select! {
        accepted = timeout(CLIENT_TIMEOUT, tls.accept(stream)) => accepted,
        () = slot.needed() => return,
    };
    match accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(stream) => serve_connection(stream, router, slot).await,
        Err(error) => tls.failed(client, &error),
    }
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin, router: Router, slot: Slot) {
    let (router, slot) = (TowerToHyperService::new(router), &slot);
    let service = service_fn(move |request| {
        slot.set_idle(false);
        let response = router.call(request);
        async move {
            let response = response.await;
            slot.set_idle(true);
            response
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    // Errors only say that the client has disconnected.
    tokio::select! {
        _ = &mut connection => return,
        () = slot.needed() => {}
    }
    // A response that is being written is completed.
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

// ---- requests ----------------------------------------------------------------------------------

/// A key may be any bytes, as in etcd.
fn key_of(uri: &Uri) -> Bytes {
    let key = uri.path().strip_prefix(KEYS).unwrap_or_default();
    percent_decode_str(key).collect()
}

/// Receives the value in a request, if there is memory for it.
async fn receive(request: Request, free_bytes: &Semaphore) -> axum::response::Result<Bytes> {
    let announced = request.body().size_hint().upper().unwrap_or(u64::MAX);
    let bytes = announced.min(VALUE_BYTES_MAX as u64) as u32;
    let receive = async {
        if let Ok(_reserved) = free_bytes.try_acquire_many(bytes) {
            return Ok(Bytes::from_request(request, &()).await?);
        }
        // A client that is refused while it still writes may lose the response.
        let mut body = request.into_limited_body();
        while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
        Err(Refused { refusal: Refusal::Busy, is_write: true }.into())
    };
    let late = (StatusCode::REQUEST_TIMEOUT, "The value did not arrive in time. Nothing was done.\n");
    timeout(CLIENT_TIMEOUT, receive).await.map_err(|_| late)?
}

async fn put(State(api): State<Api>, uri: Uri, request: Request) -> axum::response::Result<Json<Value>> {
    let value = receive(request, &api.free_bytes).await?;
    let key = key_of(&uri);
    let bytes = key.len() + value.len();
    let written = api.ask(bytes, |reply| Task::Write { key, value: Some(value), reply }).await?;
    Ok(Json(json!({ "revision": written.revision })))
}

async fn delete(State(api): State<Api>, uri: Uri) -> Result<Json<Value>, Refused> {
    let key = key_of(&uri);
    let written = api.ask(key.len(), |reply| Task::Write { key, value: None, reply }).await?;
    Ok(Json(json!({ "revision": written.revision, "deleted": written.deleted })))
}

async fn read(State(api): State<Api>, uri: Uri) -> Result<Response, Refused> {
    let key = key_of(&uri);
    let Some(found) = api.ask(key.len(), |reply| Task::Read { key, reply }).await? else {
        return Ok((StatusCode::NOT_FOUND, "there is no such key\n").into_response());
    };
    let headers = [
        (header::CONTENT_TYPE.as_str(), "application/octet-stream".to_owned()),
        ("x-revision", found.mod_revision.to_string()),
    ];
    Ok((headers, found.value).into_response())
}

async fn status(State(api): State<Api>) -> Result<Json<Status>, Refused> {
    api.status().await.map(Json)
}

async fn metrics(State(api): State<Api>) -> Result<impl IntoResponse, Refused> {
    let own = api.status().await?.metrics_text();
    Ok(([(header::CONTENT_TYPE, TEXT_CONTENT_TYPE)], api.transport.metrics_text() + own.as_str()))
}

async fn lead(State(api): State<Api>, Path(id): Path<String>) -> Result<Response, Refused> {
    let Ok(to) = id.parse::<MemberId>() else { return Ok(invalid_id()) };
    api.ask(0, |reply| Task::TransferLeadership { to: to.0, reply }).await?;
    Ok(Json(json!({ "leader": to.to_string() })).into_response())
}

async fn cut(State(api): State<Api>, Path(id): Path<String>) -> Response {
    let Ok(id) = id.parse::<MemberId>() else { return invalid_id() };
    api.cut.lock().unwrap_or_else(PoisonError::into_inner).insert(id.0);
    api.transport.cut_peer(id);
    Json(json!({ "cut": id.to_string() })).into_response()
}

async fn mend(State(api): State<Api>) -> Json<Value> {
    let cut = std::mem::take(&mut *api.cut.lock().unwrap_or_else(PoisonError::into_inner));
    for id in &cut {
        api.transport.mend_peer(*id);
    }
    Json(json!({ "mended": cut.len() }))
}

fn invalid_id() -> Response {
    (StatusCode::BAD_REQUEST, "give a member's id in hexadecimal\n").into_response()
}

impl Refused {
    pub(crate) fn sentence(&self) -> String {
        let unknown = if self.is_write { " The write may have happened, or happen yet." } else { "" };
        match self.refusal {
            Refusal::Busy => "Too many requests wait already. Nothing was done.".to_owned(),
            Refusal::NoLeader => "There is no leader. Nothing was done.".to_owned(),
            Refusal::Timeout => format!("It took too long.{unknown}"),
            Refusal::Lost => format!("Another member was elected meanwhile.{unknown}"),
            Refusal::Stopping => format!("This member ends.{unknown}"),
            Refusal::Closed => "This member ends. Nothing was done.".to_owned(),
            Refusal::Rejected(why) => format!("Nothing was done: {why}."),
            Refusal::Denied(why) => format!("Nothing was done: {why}."),
        }
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let status = match self.refusal {
            Refusal::Rejected(_) | Refusal::Denied(_) => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, self.sentence() + "\n").into_response()
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use axum::routing::put;
    use rustix::net::sockopt::tcp_user_timeout;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::runtime::Builder;

    use super::*;

    /// What a client gets that sends this and waits until the connection is closed. There is memory for ten bytes.
    fn answer(sent: &str) -> String {
        let free_bytes = Arc::new(Semaphore::new(10));
        let receive = async move |request: Request| receive(request, &free_bytes).await;
        let router = Router::new().route("/", put(receive));
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let (mut client, server) = duplex(1 << 10);
            tokio::spawn(serve_connection(server, router, Connections::new(1).admit().await));
            client.write_all(sent.as_bytes()).await.expect("sent");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("an answer");
            answer
        })
    }

    #[test]
    fn a_value_that_does_not_arrive_or_needs_too_much_memory_is_refused() {
        let put = |bytes, value| answer(&format!("PUT / HTTP/1.1\r\ncontent-length: {bytes}\r\n\r\n{value}"));
        let received = put(10, "0123456789");
        assert!(received.starts_with("HTTP/1.1 200 ") && received.ends_with("0123456789"), "{received}");
        let late = put(10, "01234");
        assert!(late.starts_with("HTTP/1.1 408 ") && late.contains("did not arrive"), "{late}");
        let large = put(11, "0123456789a");
        assert!(large.starts_with("HTTP/1.1 503 ") && large.contains("Nothing was done"), "{large}");
    }

    #[test]
    fn a_member_that_ends_says_so_and_not_that_it_is_busy() {
        let inbox = Inbox::default();
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let refusal = || runtime.block_on(ask(&inbox, 1, Task::Status)).expect_err("refused").sentence();
        assert!(inbox.push(Task::Removed, usize::MAX).is_ok());
        assert_eq!(refusal(), "Too many requests wait already. Nothing was done.");
        inbox.close();
        assert_eq!(refusal(), "This member ends. Nothing was done.");
    }

    /// Method: the client reads nothing of a response that is too large for the buffers of the kernel. The timeout is
    /// made shorter as soon as the response has begun.
    #[test]
    fn a_client_that_does_not_read_its_response_is_disconnected() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
            let address = listener.local_addr().expect("an address");
            let mut client = TcpStream::connect(address).await.expect("a connection");
            client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
            let (stream, address) = listener.accept().await.expect("accepted");
            let socket = stream.as_fd().try_clone_to_owned().expect("a descriptor");
            let router = Router::new().route("/", get(async || vec![0; 64 << 20]));
            let served =
                tokio::spawn(serve_client(stream, address, router, None, Connections::new(1).admit().await));
            client.readable().await.expect("a response");
            assert_eq!(tcp_user_timeout(&socket), Ok(CLIENT_TIMEOUT.as_millis() as u32));
            set_tcp_user_timeout(&socket, 1).expect("set");
            served.await.expect("no panic");
        });
    }
}
