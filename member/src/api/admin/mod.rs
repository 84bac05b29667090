//! The routes for operators on the peer port, which `raftring-ctl` uses. `member/ctl/README.md` describes them.
//!
//! They are served on an I/O thread, so nothing here waits: each call of the member gets a thread in `operations`.

mod access;
mod operation;
mod operations;
mod report;

use std::sync::{Arc, Mutex};

use raftring::metrics::TEXT_CONTENT_TYPE;
use raftring::{Answer, Reply, Request, Routes};

use self::access::Access;
pub(super) use self::operations::ShardCalls;
use self::operations::{Callee, Operations};
use self::report::Reporter;
use crate::error::lock;
use crate::system::host::random_id;
use crate::system::running::{OperatorRoutes, Running};
use crate::system::start_control::StartControl;
use crate::{Config, Member, StartProgress, StateMachine};

pub(super) struct Admin<S: StateMachine> {
    access: Access,
    reporter: Reporter,
    /// That of the start, until it has succeeded.
    progress: Mutex<Option<Arc<Mutex<StartProgress>>>>,
    /// While the raft thread runs. It does not keep the member running.
    member: Mutex<Option<Member<S>>>,
    /// For a root group, from the end of the start until its raft thread exits.
    shards: Mutex<Option<Arc<dyn ShardCalls>>>,
    operations: Operations,
}

impl<S: StateMachine> Admin<S> {
    pub(super) fn new(config: &Config, control: &StartControl) -> Arc<Self> {
        let (access, start) = (Access::of(config), format!("{:x}", random_id()));
        Arc::new(Self {
            reporter: Reporter::new(config, access.name(), &start),
            access,
            progress: Mutex::new(Some(Arc::clone(&control.progress))),
            member: Mutex::default(),
            shards: Mutex::default(),
            operations: Operations::new(start, config.logger.clone()),
        })
    }

    pub(super) fn note_started(&self, shards: Option<Arc<dyn ShardCalls>>) {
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
            ("/status" | "/metrics", _) if !matches!(&*request.method, "GET" | "HEAD") => {
                Answer::method_not_allowed("GET")
            }
            ("/status", _) => Answer::json(self.reporter.status(member.as_ref(), progress).to_string()),
            ("/metrics", _) => {
                let text = member.map(|member| self.reporter.metrics(member.transport())).unwrap_or_default();
                Answer::new(200, TEXT_CONTENT_TYPE, text).expect("the content type is valid")
            }
            (_, Some(path)) => match self.access.check(&request) {
                Ok(()) => {
                    let callee = |member| Callee { member, shards: lock(&self.shards).clone() };
                    return self.operations.serve(
                        path,
                        &request,
                        member.filter(|_| progress.is_none()).map(callee),
                        reply,
                    );
                }
                Err(denial) => denial,
            },
            _ => Answer::not_found(),
        };
        reply.answer(answer);
    }
}
