//! The routes for operators on the peer port, which `raftring-ctl` uses. `member/docs/ctl.md` describes them.
//!
//! The routes are served on an I/O thread, so they must not block: `operations` starts a thread for each call of the member.

mod access;
pub(crate) mod detail;
mod operation;
mod operations;
mod probes;
mod records;
mod report;
mod settings;
pub(super) mod shard_detail;
pub(crate) mod status_report;

use std::sync::{Arc, Mutex};

use raftring::metrics::TEXT_CONTENT_TYPE;
use raftring::{Answer, Reply, Request, Routes};
use serde::Serialize;

use self::access::Access;
use self::operation::rejection;
pub(super) use self::operations::ShardOperations;
use self::operations::{Callee, Operations};
use self::report::Reporter;
use crate::error::lock;
use crate::system::host::random_id;
use crate::system::running::{OperatorRoutes, Running};
use crate::system::start_control::StartControl;
use crate::vocabulary::Vocabulary;
use crate::{Config, Member, StartProgress, StateMachine};

pub(super) struct Admin<S: StateMachine> {
    access: Access,
    vocabulary: Vocabulary,
    reporter: Reporter,
    /// The progress of the start, or `None` once the start has succeeded.
    progress: Mutex<Option<Arc<Mutex<StartProgress>>>>,
    /// The member, while its raft thread runs. This handle does not keep the member running.
    member: Mutex<Option<Member<S>>>,
    /// The calls of a member with shards, from the end of the start until the raft thread of its root group exits.
    shards: Mutex<Option<Arc<dyn ShardOperations>>>,
    operations: Operations,
}

impl<S: StateMachine> Admin<S> {
    pub(super) fn new(config: &Config, control: &StartControl) -> Arc<Self> {
        let access = Access::of(config);
        let incarnation = format!("{:x}", random_id());
        Arc::new(Self {
            reporter: Reporter::new(config, access.name(), &incarnation),
            access,
            vocabulary: config.vocabulary,
            progress: Mutex::new(Some(Arc::clone(&control.progress))),
            member: Mutex::default(),
            shards: Mutex::default(),
            operations: Operations::new(incarnation),
        })
    }

    pub(super) fn note_started(&self, shards: Option<Arc<dyn ShardOperations>>) {
        // After `detach`, nothing would drop `shards` again. The lock keeps `detach` from running in between.
        let member = lock(&self.member);
        *lock(&self.shards) = shards.filter(|_| member.is_some());
        *lock(&self.progress) = None;
    }
}

impl<S: StateMachine> OperatorRoutes<S> for Admin<S> {
    fn attach(&self, running: Running<S>) {
        *lock(&self.member) = Some(Member(Arc::new(running)));
    }

    fn detach(&self) {
        *lock(&self.member) = None;
        *lock(&self.shards) = None;
        self.operations.close_all();
    }
}

impl<S: StateMachine> Routes for Admin<S> {
    fn serve(&self, request: Request, reply: Reply) {
        let member = lock(&self.member).clone();
        let progress = lock(&self.progress).as_ref().map(|progress| lock(progress).clone());
        let answer = match (&*request.path, request.path.strip_prefix("/operations/")) {
            ("/status" | "/events" | "/metrics" | "/livez" | "/readyz", _)
                if !matches!(&*request.method, "GET" | "HEAD") =>
            {
                Answer::method_not_allowed("GET")
            }
            ("/status", _) => {
                let shards = lock(&self.shards).clone();
                let mut status = self.reporter.status(member.as_ref(), shards.as_deref(), progress);
                if request.query == "detail" {
                    status.detail = Some(self.reporter.detail(member.as_ref(), shards.as_deref()));
                }
                json_answer(&status)
            }
            ("/events", _) => match request.query.strip_prefix("after=").map_or(Ok(0), str::parse) {
                Ok(after) => json_answer(&self.reporter.events(member.as_ref(), after)),
                Err(_) => rejection(400, "give the number of an event in `after`"),
            },
            ("/livez", _) => probes::liveness(),
            ("/readyz", _) => probes::readiness(member.as_ref(), progress),
            ("/metrics", _) => {
                let text = member.map(|member| self.reporter.metrics(member.transport())).unwrap_or_default();
                Answer::new(200, TEXT_CONTENT_TYPE, text).expect("the content type is valid")
            }
            (_, Some(path)) => match self.access.check(&request, self.vocabulary) {
                Ok(()) => {
                    let started = member.filter(|_| progress.is_none());
                    let callee = started.map(|member| Callee { member, shards: lock(&self.shards).clone() });
                    return self.operations.serve(path, &request, callee, reply);
                }
                Err(denial) => denial,
            },
            _ => Answer::not_found(),
        };
        reply.answer(answer);
    }
}

fn json_answer(value: &impl Serialize) -> Answer {
    Answer::json(serde_json::to_string(value).expect("its keys are strings"))
}
