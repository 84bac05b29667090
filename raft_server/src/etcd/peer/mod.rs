//! HTTP requests between members beside raft, on the peer URL (protocol section 16), and the duties of a leader:
//! to end leases, and to raise the cluster's version.
//!
//! ```text
//!   any thread     read(request) -> Question, or the answer to an invalid request
//!   the raft loop  answer(question, now, view) -> Answer
//!                  Question::Promote: check_promotion, then propose request::promote_member;
//!                  when its entry is applied: promoted(view, reply) -> Answer
//! ```
//!
//! An etcd member sends requests for leases to the leader, and a 404 means "there is no such lease": a member that
//! does not lead, or has not applied all it knows to be committed, must not answer that.

mod answers;
pub(crate) mod leases;
mod question;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

pub(crate) use answers::{View, answer, check_promotion, promoted, version_json};
pub(crate) use question::{Question, read};
