//! Requests that need no authentication: probes, and paths of the application.

use bytes::Bytes;

use super::limits::Permit;
use super::serve::{Response, Served};
use crate::data_path::receive::application::ReadsLinks;
use crate::peer::probe::wall_time;
use crate::proto::handshake::Refusal;
use crate::proto::handshake::start::{add_start, asks_for_start};
use crate::proto::http::head::{Framing, HeadWriter, RequestHead, WholeHead, name};
use crate::proto::limiter::Sender;
use crate::proto::probe::write_probe_answer;
use crate::requests::Responder;
use crate::routes::{Answer, QUESTION_BYTES_MAX, Reply, Request};
use crate::runtime::clock::now_unix_s;
use crate::runtime::{clock, oneshot};
use crate::tls::READ_ONLY_UNIT;

/// The limit on probes per second that get a response. 128 members send 64.
const PROBES: u32 = 1_000;

/// The largest body of a probe. Bodies are read and ignored, as in Go's handler, which has no limit.
const PROBE_BODY_BYTES_MAX: usize = 64 << 10;

impl Served<'_> {
    /// Responds to a probe, with any method and headers ("Probing: the server" in [the protocol](crate::manual::protocol)).
    pub(super) async fn probe(&mut self, request: &RequestHead<'_>) -> Result<Response, Refusal> {
        if !self.endpoint.limits.probes.borrow_mut().take(PROBES, clock::now()) {
            return Err(Refusal::Busy);
        }
        self.read_body(request, PROBE_BODY_BYTES_MAX).await?;
        if asks_for_start(request, &self.endpoint.shared.own.load_full()) {
            let mut response = self.no_content(request, false);
            add_start(&mut response.head, self.endpoint.shared.start);
            return Ok(response);
        }
        let (keep_alive, is_head) = (self.may_keep_alive(request), request.method == "HEAD");
        let mut head = Vec::with_capacity(256);
        write_probe_answer(&mut head, wall_time(), request.version_minor, keep_alive, is_head);
        Ok(Response { head, body: Bytes::new(), keep_alive })
    }

    /// Passes the question of a process that may be no member to the engine.
    pub(super) async fn question(
        &mut self,
        engine: &dyn ReadsLinks,
        head: WholeHead<'_>,
        request: &RequestHead<'_>,
    ) -> Result<Response, Refusal> {
        // This field tells an answer from the page of any other server.
        let cluster = self.endpoint.shared.own.load_full().cluster.to_string();
        let serve = |question: Request, reply: Reply| {
            let responder = Responder::new(move |answer| {
                if let Some(answer) = answer {
                    let answer = Answer::bytes(answer).header(name::X_ETCD_CLUSTER_ID, &cluster);
                    reply.answer(answer.expect("an ID is a valid value"));
                }
            });
            engine.post_question(question.from.ip(), question.body, responder);
        };
        self.route(serve, QUESTION_BYTES_MAX, head, request).await
    }

    /// Lets the application handle a request for one of its own paths.
    pub(super) async fn route(
        &mut self,
        serve: impl FnOnce(Request, Reply),
        bytes_max: usize,
        head: WholeHead<'_>,
        request: &RequestHead<'_>,
    ) -> Result<Response, Refusal> {
        let (endpoint, from) = (self.endpoint, self.conn.remote);
        self.permit = Some(Permit::get(&endpoint.limits.routed, Sender::at(from.ip()))?);
        self.complete_handshake();
        let body = self.read_body(request, bytes_max).await?;
        let (sender, answer) = oneshot::channel();
        let deadline = clock::now() + endpoint.shared.config.route_timeout;
        serve(
            Request {
                method: request.method.to_owned(),
                path: request.path.to_owned(),
                query: head.query().to_owned(),
                headers: head.fields(),
                body,
                from,
                common_name: self.subject.common_name.clone(),
                is_read_only: self.subject.is_read_only,
            },
            Reply::new(|answer| sender.send(answer)),
        );
        let is_over = || endpoint.is_stopping() || clock::now() >= deadline;
        let answer = endpoint.waits.unless(is_over, answer.receive()).await;
        let answer = answer.ok_or(Refusal::HostTimeout)?.ok_or(Refusal::HostSilent)?;
        Ok(written(&answer, request, self.may_keep_alive(request)))
    }

    async fn read_body(&mut self, request: &RequestHead<'_>, bytes_max: usize) -> Result<Bytes, Refusal> {
        if matches!(request.framing, Framing::None | Framing::Length(0)) {
            return Ok(Bytes::new());
        }
        self.collect_body(request, bytes_max).await.map_err(|refusal| match refusal {
            Refusal::MessageTooLarge => Refusal::BodyTooLarge,
            Refusal::ReadMessage => Refusal::ReadBody,
            other => other,
        })
    }
}

/// The response to a request that a read-only certificate does not allow.
pub(super) fn forbidden(request: &RequestHead<'_>) -> Response {
    let text = format!("the certificate has OU={READ_ONLY_UNIT}, and so allows only GET outside of /raft\n");
    let answer = Answer::new(403, "text/plain; charset=utf-8", text).expect("the content type is valid");
    written(&answer, request, false)
}

fn written(answer: &Answer, request: &RequestHead<'_>, keep_alive: bool) -> Response {
    let has_body = !matches!(answer.status(), 204 | 304);
    let mut head = Vec::with_capacity(256);
    let mut writer = HeadWriter::response(&mut head, request.version_minor, answer.status());
    for (name, value) in answer.headers() {
        writer = writer.header(name, value);
    }
    writer
        .date(now_unix_s())
        .header_if(name::CONTENT_LENGTH, has_body.then_some(answer.body().len()))
        .keep_alive(request.version_minor, keep_alive)
        .end();
    let body = if has_body && request.method != "HEAD" { answer.body().clone() } else { Bytes::new() };
    Response { head, body, keep_alive }
}
