//! What a [`LocalCluster`](crate::LocalCluster) needs of its members, with or without shards.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use raftring::Transport;

use super::check::Checked;
use super::power_cut::{Image, Synced};
use crate::error::lock;
use crate::system::host::random_id;
use crate::system::start_control::StartControl;
use crate::{Error, Failure, Member, Pending, Refusal, Shard, Sharded, Shards, StateMachine, Status};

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

    /// One item for each shard, or a single one without shards. Each says whether this member has a replica of that group.
    fn groups(&self) -> Vec<(Box<dyn Checked>, bool)>;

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

    fn groups(&self) -> Vec<(Box<dyn Checked>, bool)> {
        vec![(Box::new(self.clone()), true)]
    }

    fn crash_point(&self, dir: PathBuf) -> CrashPoint {
        let point = CrashPoint::default();
        let slot = Arc::clone(&point);
        // The job is not awaited: later calls are queued after it anyway, and a test may block the state machine meanwhile.
        drop(self.between_writes(move || *lock(&slot) = Synced::take(&dir).ok()));
        point
    }

    fn crash(&self, control: &Arc<StartControl>, point: &CrashPoint, dir: &Path) -> Result<bool, Failure> {
        let cut = loop {
            let control = Arc::clone(control);
            let point = Arc::clone(point);
            let dir = dir.to_owned();
            let cut = self.between_writes(move || {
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

    fn groups(&self) -> Vec<(Box<dyn Checked>, bool)> {
        let describe = |shard: Shard<S>| {
            let has_replica = shard.local().is_some() && shard.status().is_running;
            (Box::new(shard) as Box<dyn Checked>, has_replica)
        };
        self.all().map(describe).collect()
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

/// Compares the digests of all groups at these members, each with its number. Returns what is wrong.
pub(super) fn compare_digests(members: &[(usize, &dyn LocalMember)]) -> Result<(), String> {
    let groups = Vec::from_iter(members.iter().map(|(at, member)| (*at, member.groups())));
    let (_, first) = groups.first().ok_or("no member runs")?;
    for (group, (caller, _)) in first.iter().enumerate() {
        let name = if members[0].1.status().shards.is_some() {
            format!("shard {group}")
        } else {
            "the state".to_owned()
        };
        let failed = |error: Error| format!("{name} cannot be compared: {error}");
        let id = random_id();
        caller.begin_check(id).wait_timeout(Duration::MAX).unwrap_or(Err(Error::Unknown)).map_err(failed)?;
        let mut members_by_digest = BTreeMap::<_, Vec<_>>::new();
        for (at, groups) in groups.iter().filter(|(_, groups)| groups[group].1) {
            // A replica that has got a snapshot instead of the check has the state of another replica.
            let digest =
                groups[group].0.digest(id).wait_timeout(Duration::MAX).unwrap_or(Err(Error::Unknown));
            let Some(digest) = digest.map_err(failed)? else { continue };
            let value = digest.value.ok_or("the state machine has no `digest`, or that has panicked")?;
            members_by_digest.entry(value).or_default().push(*at);
        }
        if members_by_digest.len() > 1 {
            let sides =
                Vec::from_iter(members_by_digest.iter().map(|(digest, at)| format!("{digest:#x} at {at:?}")));
            return Err(format!(
                "{name} differs between the members: its digest is {}",
                sides.join(", and ")
            ));
        }
    }
    Ok(())
}
