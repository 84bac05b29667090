//! A transport under attack and a neighbour that must not be affected.

use std::net::SocketAddr;

use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, Event, Placement};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Application, Member, app, core_stats};

/// Member 1, which is attacked, and its well-behaved neighbour, member 3. Member 2 is the attacker: member 1
/// knows it, but nothing listens at its address unless the test provides a server.
pub(crate) struct Attacked {
    pub(crate) cores: Cores,
    pub(crate) one: Member,
    pub(crate) three: Member,
    /// Tasks and block bytes of each core when idle.
    idle: Vec<(usize, usize)>,
    next_index: std::cell::Cell<u64>,
}

/// Block bytes by which an idle core may exceed its earlier value: the two buffers of a connection can change
/// their size.
const BLOCKS_SLACK: usize = 1 << 20;

impl Attacked {
    pub(crate) fn start() -> Self {
        Self::start_with(|_| ())
    }

    pub(crate) fn start_with(adjust: impl Fn(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let address = "127.0.0.1:0".parse().expect("an address");
        // Probes would open additional connections and disturb the comparison.
        let adjust = |config: &mut Config| {
            config.probe_interval = None;
            adjust(config);
        };
        let one = Member::start(1, &cores, address, adjust);
        let three = Member::start(3, &cores, address, |config| {
            config.placement = Placement::Core(0);
            adjust(config);
        });
        one.add(&three);
        three.add(&one);
        let mut attacked = Self { cores, one, three, idle: Vec::new(), next_index: std::cell::Cell::new(1) };
        wait_until("the neighbour's streams are up", || {
            [&attacked.one, &attacked.three].iter().all(|member| {
                let events = member.application.events.lock().expect("no panic");
                events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() >= 4
            })
        });
        attacked.idle = attacked.holds();
        attacked
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.one.transport().local_addr().expect("it listens")
    }

    /// Adds the attacker as a peer with this URL.
    pub(crate) fn add_attacker(&self, url: &str) {
        self.one.transport().add_peer(2, [url]).expect("a valid peer");
    }

    fn holds(&self) -> Vec<(usize, usize)> {
        let of = |core| {
            let stats = core_stats(&self.cores, core);
            (stats.tasks, stats.blocks.out_bytes())
        };
        (0..self.cores.count()).map(of).collect()
    }

    /// Current block bytes of all cores.
    pub(crate) fn blocks(&self) -> usize {
        self.holds().iter().map(|(_, bytes)| bytes).sum()
    }

    /// Asserts that messages pass between the neighbours in both directions and neither has lost the other.
    pub(crate) fn assert_undisturbed(&self) {
        let index = self.next_index.get();
        self.next_index.set(index + 100);
        let to = |to: u64, from: u64, index| Message { to: Some(to), from: Some(from), ..app(index, 1) };
        for (sender, receiver) in [(&self.one, &self.three), (&self.three, &self.one)] {
            let batch = (index..index + 100).map(|index| to(receiver.id, sender.id, index));
            assert_eq!(sender.transport().send(batch).accepted, 100);
            for expected in index..index + 100 {
                let got = next_of(&receiver.application, sender.id);
                assert_eq!(got.entries[0].index(), expected);
            }
            let is_lost = |event: &&Event| matches!(event, Event::PeerInactive { peer, .. } if peer.0 != 2);
            let events = sender.application.events.lock().expect("no panic");
            let lost = events.iter().find(is_lost);
            assert!(lost.is_none(), "a neighbour was lost: {lost:?}");
        }
    }

    /// Removes the attacker and asserts that all its resources are freed.
    pub(crate) fn assert_recovers(&self) {
        assert!(self.one.transport().remove_peer(2).wait(PATIENCE), "its tasks end");
        wait_until("tasks and blocks are back at their idle level", || {
            self.holds()
                .iter()
                .zip(&self.idle)
                .all(|(now, idle)| now.0 <= idle.0 && now.1 <= idle.1 + BLOCKS_SLACK)
        });
        self.assert_undisturbed();
    }
}

fn next_of(application: &Application, from: u64) -> Message {
    loop {
        let got = application.next(PATIENCE).expect("the neighbour's message arrives");
        if got.origin.peer.0 == from {
            return got.message;
        }
    }
}

impl Drop for Attacked {
    fn drop(&mut self) {
        for member in [&self.one, &self.three] {
            let ended = member.transport().stop().wait(PATIENCE);
            assert!(ended || std::thread::panicking(), "member {} stops", member.id);
        }
    }
}
