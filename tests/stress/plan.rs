//! What a seed decides: the setup of the members, and the steps of a run.

use std::fmt;
use std::time::Duration;

use raftring::{Config, Fault, Priority, Side};
use raftring_testkit::PATIENCE;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::schedules;

/// The ID of a member. The first is 1.
pub(crate) type Id = u64;

pub(crate) const PRIORITIES: [Priority; 2] = [Priority::Urgent, Priority::Bulk];

pub(crate) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn pick<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there is a choice")
}

/// The messages of one sender, receiver and priority. The contract keeps their order.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
pub(crate) struct FlowId {
    pub(crate) from: Id,
    pub(crate) to: Id,
    pub(crate) priority: Priority,
}

impl FlowId {
    pub(crate) const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from, priority: self.priority }
    }
}

impl fmt::Debug for FlowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} ({:?})", self.from, self.to, self.priority)
    }
}

/// How an engine gets its input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum EngineKind {
    /// The engine has `Inputs`.
    Thread,
    /// The engine has `TokioInputs`.
    Tokio,
    /// The engine has `TokioInputs`, in a `select!` whose other branch is always ready.
    BusySelect,
    /// The engine implements `Engine`, on two cores.
    OnCores,
    /// The engine implements `Raft`, on cores that all members share. Only the soak mode has it.
    Raft,
}

/// What sends the messages of a flow. Each flow has one sender, so the order of its calls is known.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Sender {
    /// The engine calls `try_send` between two inputs.
    Engine,
    /// Another thread calls `try_send` or `send_bytes`.
    Thread,
    /// A task awaits `Peers::send`.
    Task,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Timeouts {
    Default,
    /// Closes and silent connections time out within a run.
    Short,
    /// The run is calm: it only sends and pauses engines, so it must lose nothing.
    Never,
}

impl Timeouts {
    pub(crate) const fn apply(self, config: &mut Config) {
        match self {
            Self::Default => {}
            Self::Short => {
                config.heartbeat_interval = ms(200);
                config.read_timeout = ms(1_500);
                config.write_timeout = ms(600);
            }
            Self::Never => {
                config.read_timeout = Duration::from_secs(3_600);
                config.write_timeout = Duration::from_secs(3_600);
                config.dial_timeout = Duration::from_secs(3_600);
            }
        }
    }

    /// Returns a time within which no connection and no close can time out.
    pub(crate) const fn safe_time(self) -> Duration {
        match self {
            Self::Short => ms(400),
            Self::Default | Self::Never => ms(1_500),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberSetup {
    pub(crate) id: Id,
    pub(crate) kind: EngineKind,
    pub(crate) uses_epoll: bool,
    pub(crate) compresses: bool,
    pub(crate) has_small_queues: bool,
    /// The engine calls `try_recv` before it waits.
    pub(crate) collects_batches: bool,
    /// The engine drops its inputs when they end. Otherwise it looks for more input after the stop has completed.
    pub(crate) returns_at_once: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) members: Vec<MemberSetup>,
    pub(crate) flows: Vec<(FlowId, Sender)>,
    pub(crate) has_tls: bool,
    pub(crate) has_proxies: bool,
    /// The size of the proxies' receive buffers, unless the kernel chooses it.
    pub(crate) proxy_buffer_bytes: Option<usize>,
    pub(crate) has_injections: bool,
    pub(crate) timeouts: Timeouts,
    /// This limits each wait for something that must come.
    pub(crate) patience: Duration,
}

/// What calls `stop`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stopper {
    OneThread,
    TwoThreads,
    /// The engine sends its backlog and stops, without a flush.
    Engine,
}

/// One action of a run. Each step is legal in any state, and few wait for their effect, so their effects overlap.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// Adds messages to the backlog of a flow.
    Send {
        flow: FlowId,
        count: usize,
        size: usize,
    },
    /// Gives the sender a moment to send its backlog, or to be refused.
    AwaitSender(FlowId),
    Flush(Id),
    Request {
        flow: FlowId,
        count: usize,
        size: usize,
    },
    /// Sends the responses that a member has held back.
    Respond(Id),
    Sleep(Duration),
    /// The engine takes no input for this time.
    Pause(Id, Duration),
    /// The engine is slow with its next inputs, or with the next items of its busy branch.
    SlowDown(Id),
    /// The proxies between two members forward nothing for this time.
    Congest(Id, Id, Duration),
    /// The proxies between two members discard all further bytes of the open connections.
    Blackhole(Id, Id),
    /// Breaks the connections between two members.
    Reset(Id, Id),
    Inject {
        by: Id,
        peer: Id,
        fault: Fault,
        side: Option<Side>,
    },
    RemoveFaults(Id),
    RemovePeer {
        by: Id,
        peer: Id,
    },
    /// Waits for the removal of the peer, and adds it again.
    AddPeer {
        by: Id,
        peer: Id,
    },
    MovePeer {
        by: Id,
        peer: Id,
    },
    Stop(Id, Stopper),
    /// Waits until a stopped member has finished, and starts it again.
    Restart(Id),
    /// Undoes all disturbances, and waits until each flow has delivered a new message.
    Settle,
    /// The member's last stop or removal must be confirmed, because nothing was disturbed since the last `Settle` began.
    ExpectDelivered(Id),
}

pub(crate) struct Plan {
    pub(crate) setup: Setup,
    pub(crate) steps: Vec<Step>,
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let setup = Setup::draw(&mut random);
        let steps = schedules::draw(&setup, &mut random);
        Self { setup, steps }
    }
}

impl Setup {
    fn draw(random: &mut SmallRng) -> Self {
        let count = random.random_range(2..=3);
        let members: Vec<_> = (1..=count).map(|id| MemberSetup::draw(id, random)).collect();
        let mut flows = Vec::new();
        for member in &members {
            for to in (1..=count).filter(|&to| to != member.id) {
                for priority in PRIORITIES {
                    let sender = pick(random, member.kind.senders());
                    flows.push((FlowId { from: member.id, to, priority }, sender));
                }
            }
        }
        let timeouts = match random.random_range(0..8) {
            0 => Timeouts::Never,
            1..4 => Timeouts::Short,
            _ => Timeouts::Default,
        };
        Self {
            members,
            flows,
            has_tls: random.random(),
            has_proxies: random.random_ratio(3, 4),
            proxy_buffer_bytes: None,
            has_injections: random.random_ratio(1, 3),
            timeouts,
            patience: PATIENCE,
        }
    }

    pub(crate) fn member(&self, id: Id) -> MemberSetup {
        self.members[id as usize - 1]
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = Id> + use<> {
        1..=self.members.len() as Id
    }

    /// Returns each member with each of its peers.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Id, Id)> {
        self.ids().flat_map(|id| self.ids().filter(move |&peer| peer != id).map(move |peer| (id, peer)))
    }

    pub(crate) fn is_calm(&self) -> bool {
        self.timeouts == Timeouts::Never
    }
}

impl MemberSetup {
    pub(crate) const fn queued_messages_max(self) -> usize {
        if self.has_small_queues { 64 } else { 1_024 }
    }

    pub(crate) const fn queued_bytes_max(self) -> usize {
        if self.has_small_queues { 1 << 20 } else { 64 << 20 }
    }

    fn draw(id: Id, random: &mut SmallRng) -> Self {
        use EngineKind::{BusySelect, OnCores, Thread, Tokio};
        Self {
            id,
            kind: pick(random, &[Thread, Thread, Tokio, Tokio, BusySelect, OnCores, OnCores]),
            uses_epoll: random.random_ratio(1, 3),
            compresses: random.random_ratio(1, 3),
            has_small_queues: random.random(),
            collects_batches: random.random(),
            returns_at_once: random.random(),
        }
    }
}

impl EngineKind {
    const fn senders(self) -> &'static [Sender] {
        match self {
            Self::OnCores => &[Sender::Thread],
            _ => &[Sender::Engine, Sender::Engine, Sender::Thread, Sender::Task],
        }
    }
}
