//! What a [`LocalCluster`](crate::LocalCluster) needs of its members, with or without shards.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use raftring::Transport;

use super::power_cut::{Image, Synced};
use crate::error::lock;
use crate::system::start_control::StartControl;
use crate::{Error, Failure, Member, Pending, Refusal, Sharded, Shards, StateMachine, Status};

/// The pause between two checks for a leader, or for room among a member's calls.
pub(super) const POLL: Duration = Duration::from_millis(5);

/// The files that a crash can go back to. The state machine's thread sets them, unless the files cannot be copied.
pub(super) type CrashPoint = Arc<Mutex<Option<Synced>>>;

pub(super) trait LocalMember: Debug {
    fn status(&self) -> Status;
    fn transport(&self) -> &Transport;
    fn allow(&self, url: &str) -> Pending<()>;
    fn stop(&self) -> Pending<(), Failure>;
    fn ended(&self) -> Pending<(), Failure>;

    /// Copies the state machine's files for a later crash. Call this right after the start.
    fn crash_point(&self, dir: PathBuf) -> CrashPoint;

    /// Cuts the member's power: see [`LocalCluster::crash`](crate::LocalCluster::crash).
    fn crash(&self, control: &Arc<StartControl>, point: &CrashPoint, dir: &Path) -> Result<bool, Failure>;
}

impl<S: StateMachine> LocalMember for Member<S> {
    fn status(&self) -> Status {
        self.status()
    }

    fn transport(&self) -> &Transport {
        self.transport()
    }

    fn allow(&self, url: &str) -> Pending<()> {
        self.allow(url)
    }

    fn stop(&self) -> Pending<(), Failure> {
        self.stop()
    }

    fn ended(&self) -> Pending<(), Failure> {
        self.ended()
    }

    fn crash_point(&self, dir: PathBuf) -> CrashPoint {
        let point = CrashPoint::default();
        let slot = Arc::clone(&point);
        // The read is not awaited: later calls are queued after it anyway, and a test may block the state machine meanwhile.
        drop(self.read_stale(move |_| *lock(&slot) = Synced::take(&dir).ok()));
        point
    }

    fn crash(&self, control: &Arc<StartControl>, point: &CrashPoint, dir: &Path) -> Result<bool, Failure> {
        let cut = loop {
            let control = Arc::clone(control);
            let point = Arc::clone(point);
            let dir = dir.to_owned();
            let cut = self.read_stale(move |_| {
                control.cancel();
                Image::after_power_cut(&dir, lock(&point).take())
            });
            match cut.wait() {
                Err(Error::Refused(Refusal::Busy)) => thread::sleep(POLL),
                cut => break cut,
            }
        };
        let _ = self.ended().wait();
        let Ok(cut) = cut else { return Ok(false) };
        let put_back = cut.and_then(|(image, has_lost)| image.put_back(dir).map(|()| has_lost));
        put_back.map_err(|error| {
            Failure::Start(format!("a crash cannot copy the state's files in {}: {error}", dir.display()))
        })
    }
}

impl<S: Sharded> LocalMember for Shards<S> {
    fn status(&self) -> Status {
        self.status()
    }

    fn transport(&self) -> &Transport {
        self.transport()
    }

    fn allow(&self, url: &str) -> Pending<()> {
        self.allow(url)
    }

    fn stop(&self) -> Pending<(), Failure> {
        self.stop()
    }

    fn ended(&self) -> Pending<(), Failure> {
        self.ended()
    }

    /// Shards have no crash point: the proof that nothing was synced needs a state machine with its own thread.
    fn crash_point(&self, _: PathBuf) -> CrashPoint {
        CrashPoint::default()
    }

    fn crash(&self, control: &Arc<StartControl>, _: &CrashPoint, _: &Path) -> Result<bool, Failure> {
        control.cancel();
        let _ = self.ended().wait();
        Ok(false)
    }
}
