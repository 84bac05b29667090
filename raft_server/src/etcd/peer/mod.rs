//! HTTP requests between members other than raft's, on the peer URL (protocol section 16), and the duties of
//! a leader: expiring leases, and raising the cluster version.
//!
//! ```text
//!   any thread     read(request) -> Question, or the answer to an invalid request
//!   the raft loop  answer(question, now, view) -> Answer
//!                  Question::Promote: check_promotion, then propose request::promote_member;
//!                  when its entry is applied: promoted(view, reply) -> Answer
//! ```
//!
//! An etcd member sends lease requests to the leader, and a 404 means "there is no such lease". A member that
//! is not the leader, or has not applied everything that it knows to be committed, must not respond with 404.

mod answers;
pub(crate) mod leases;
mod question;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

pub(crate) use answers::{View, answer, check_promotion, promoted, version_json};
pub(crate) use question::{Question, read};
