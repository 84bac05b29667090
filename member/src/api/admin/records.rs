//! What the history says about an operator's call: that it has begun, and how it has ended.

use raftring::Request;
use serde_json::Value;

use crate::wire::history::EventKind;
use crate::{Member, StateMachine};

/// The history has this many characters of the name of a user or of a certificate.
const NAME_CHARS_MAX: usize = 64;

/// How a command has ended that makes many calls. Only its client knows that, and reports it.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ReportedEnd {
    Done,
    /// A backup is saved, and this is what it lacks.
    Partial(String),
    Failed(String),
}

pub(super) struct CallRecord<S: StateMachine> {
    member: Member<S>,
    origin: String,
    command: String,
}

impl<S: StateMachine> CallRecord<S> {
    pub(super) fn new(member: Member<S>, request: &Request, order: &Value, command: String) -> Self {
        Self { member, origin: origin_of(request, order), command }
    }

    pub(super) fn begin(&self) {
        self.note(EventKind::Call, &format!("has called `{}`", self.command));
    }

    /// `outcome` is the response that the client gets.
    pub(super) fn end(&self, outcome: &Value) {
        let command = &self.command;
        match (outcome["state"].as_str(), outcome["reason"].as_str()) {
            (Some("done"), _) => self.succeed(),
            (_, Some(reason)) => self.fail(&format!("refused: {reason}")),
            _ => self.note(
                EventKind::CallEnded,
                &format!("has no outcome of `{command}`: it may still take effect"),
            ),
        }
    }

    pub(super) fn end_as_reported(&self, end: &ReportedEnd) {
        match end {
            ReportedEnd::Done if self.command == "backup" => {
                self.note(EventKind::BackupSaved, "has saved a whole backup")
            }
            ReportedEnd::Done => self.succeed(),
            ReportedEnd::Partial(lack) => {
                self.note(EventKind::CallEnded, &format!("has saved a backup, but {lack}"))
            }
            ReportedEnd::Failed(cause) => self.fail(cause),
        }
    }

    fn succeed(&self) {
        self.note(EventKind::CallEnded, &format!("has succeeded with `{}`", self.command));
    }

    pub(super) fn fail(&self, cause: &str) {
        self.note(EventKind::CallEnded, &format!("has failed with `{}`: {cause}", self.command));
    }

    fn note(&self, kind: EventKind, what: &str) {
        self.member.0.note_call(kind, &self.origin, what);
    }
}

/// Says who has sent an order. The address and the certificate are facts, but the user is only what the client claims.
fn origin_of(request: &Request, order: &Value) -> String {
    let short = |name: &str| String::from_iter(name.chars().take(NAME_CHARS_MAX));
    let user = order["user"]
        .as_str()
        .map_or_else(|| "an operator".to_owned(), |user| format!("user {:?}", short(user)));
    let address = request.from.ip().to_canonical();
    match &request.common_name {
        Some(name) => format!("{user} at {address}, with the certificate {:?},", short(name)),
        None => format!("{user} at {address}"),
    }
}
