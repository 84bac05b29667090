//! Keeps the former members of a recovered cluster from bootstrapping a second one.
//!
//! They start with empty data directories, and their lists need not name the recovered member. So that member announces
//! itself at their URLs for as long as it is alone. They then wait, and log the URL that their lists lack.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use raftring::{Cores, post};

use super::host::spawn;
use super::join::hello_options;
use super::running::Running;
use crate::error::lock;
use crate::wire::hello::{HELLO_PATH, announcement};
use crate::{Config, Failure, StateMachine};

/// Well below the time for which a new member listens before it bootstraps.
const INTERVAL: Duration = Duration::from_millis(250);

/// Each URL has its own thread, so that a silent address delays no other announcement.
pub(super) fn start<S: StateMachine>(
    running: &Running<S>,
    config: &Config,
    cores: &Cores,
) -> Result<(), Failure> {
    let membership = running.view().membership;
    for url in membership.allowed.into_iter().filter(|_| membership.members.len() == 1) {
        let (shared, cores) = (Arc::downgrade(&running.shared), cores.clone());
        let (options, form) = (hello_options(config), announcement(config));
        spawn("raft-announce", move || {
            let is_needed = || {
                shared.upgrade().filter(|shared| lock(&shared.end).result.is_none()).is_some_and(|shared| {
                    let membership = &lock(&shared.view).membership;
                    membership.members.len() == 1 && membership.is_allowed(&url)
                })
            };
            while is_needed() {
                // Most of the time nothing listens there.
                let _ = post(&cores, &options, &url, HELLO_PATH, form.as_bytes());
                thread::sleep(INTERVAL);
            }
        })?;
    }
    Ok(())
}
