//! The faults of a random run, with those that only members without shards meet.

use super::{MACHINES, World};
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::limits::PROTOCOL;
use crate::sim::faults::{End, Fault, Strike};
use crate::sim::threads::GroupThread;
use crate::wire::command::Kind;
use crate::wire::hello::Identity;

#[derive(Clone, Copy, Debug)]
pub(super) enum SingleFault {
    Stop,
    LostDisk,
    Removal,
    BreakForGood,
    LargeWrite,
    DamagedBlock,
    CutSegment,
    /// The member gets the files of log format 1.
    Downgrade,
    Upgrade,
    UrlChange,
}

pub(super) const FAULTS: &[(u64, Fault<SingleFault>)] = &[
    (1, Fault::Kill),
    (1, Fault::PowerCut),
    (1, Fault::PowerCutOfAll),
    (3, Fault::PowerCutSoon),
    (1, Fault::FailedWrite),
    (1, Fault::CutOff),
    (1, Fault::Deaf),
    (1, Fault::Mute),
    (1, Fault::Pause),
    (1, Fault::HungApplier),
    (1, Fault::HungDisk),
    (1, Fault::Own(SingleFault::Stop)),
    (1, Fault::FailedSync),
    (2, Fault::Own(SingleFault::LostDisk)),
    (1, Fault::Own(SingleFault::Removal)),
    (1, Fault::NoLink),
    (2, Fault::ClockJump),
    (2, Fault::Own(SingleFault::BreakForGood)),
    (1, Fault::Own(SingleFault::LargeWrite)),
    (1, Fault::RefusedDial),
    (1, Fault::Own(SingleFault::DamagedBlock)),
    (2, Fault::Own(SingleFault::Downgrade)),
    (3, Fault::Own(SingleFault::Upgrade)),
    (1, Fault::Own(SingleFault::CutSegment)),
    (2, Fault::Crowded),
    (1, Fault::AllCrowded),
    (3, Fault::Own(SingleFault::UrlChange)),
    (2, Fault::Transfer),
    (1, Fault::SlowDisk),
    (1, Fault::DegradedLink),
];

impl World<'_> {
    pub(super) fn inject_own(&mut self, fault: SingleFault, strike: Strike) {
        let Strike { at, count, .. } = strike;
        let spare_voters =
            if self.cluster.lasting.is_none() { self.settled_voters().saturating_sub(2) } else { 0 };
        let may_lose_disk = spare_voters > 0;
        let may_remove =
            self.cluster.removed.is_none() && spare_voters > usize::from(self.machines[at].config.votes);
        // A third of the removals take a rarer form.
        let is_rare = count < 10;
        match fault {
            SingleFault::Stop => {
                if let Some(process) = &mut self.machines[at].process {
                    process.mail.closed = true;
                }
                self.wake(at, GroupThread::Raft);
            }
            SingleFault::LostDisk if may_lose_disk => self.end(at, End::LostDisk),
            SingleFault::Removal if may_remove => {
                self.cluster.removed = Some((at, self.now));
                let operator = self.random_machine();
                if is_rare {
                    // The logs of 0.3.0 have such entries, which only mark the member.
                    self.order(operator, Kind::Remove, at);
                } else {
                    drop(self.order_removal(operator, ConfChangeRequest::Remove, at));
                }
            }
            SingleFault::LargeWrite if self.network.slow_link.is_some() => self.write_large(at),
            SingleFault::LostDisk | SingleFault::Removal | SingleFault::LargeWrite => {
                self.inject(Fault::Transfer, strike)
            }
            SingleFault::BreakForGood => self.break_for_good(),
            SingleFault::DamagedBlock => self.damage_block(at, may_lose_disk),
            SingleFault::CutSegment => self.cut_segment(at, may_lose_disk),
            SingleFault::Downgrade => self.downgrade(at),
            SingleFault::Upgrade => self.upgrade_all(),
            SingleFault::UrlChange if self.machines[at].config.protocol < PROTOCOL => self.upgrade_all(),
            SingleFault::UrlChange => self.begin_move(at),
        }
    }

    /// Stops all members of protocol 1, and starts them with the latest protocol. A member that is broken stays so.
    pub(super) fn upgrade_all(&mut self) {
        for at in 0..MACHINES {
            if self.machines[at].config.protocol == PROTOCOL {
                continue;
            }
            if !self.is_broken(at) {
                self.end(at, End::Kill);
            }
            self.machines[at].config.protocol = PROTOCOL;
            self.counts.upgrades += 1;
        }
    }

    /// How many voters run, if all members that run know that they have joined and that there is no other member; otherwise 0.
    pub(super) fn settled_voters(&self) -> usize {
        let count = self.processes().count();
        let agree = self.processes().all(|(_, process)| {
            let membership = &process.view().membership;
            let has_joined = |Identity { id, url, .. }: &Identity| {
                membership.has_joined(*id) && membership.id_at(url) == Some(*id)
            };
            let have_joined = self.processes().all(|(_, other)| has_joined(&other.identity));
            have_joined
                && membership.members.len() == count
                && membership.members.values().all(|member| !member.is_leaving)
        });
        if agree { self.processes().filter(|(at, _)| self.machines[*at].config.votes).count() } else { 0 }
    }
}
