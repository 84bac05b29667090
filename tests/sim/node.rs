//! One process: its transport and its groups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftring::internals::Rule;
use raftring::internals::simulation::{Member, now};
use raftring::{ClusterId, Compression, Config, Event, Group, MemberId, StreamKind, Transport};

use crate::application::Application;
use crate::chance::{elapsed, ms, random};
use crate::engine::Engine;
use crate::ledger::ledger;
use crate::load::{GROUPS, replica};
use crate::plan::Plan;
use crate::socket::{DEAD_PORT, KERNEL, address, turn};
use crate::watch::Watch;
use crate::wire::{End, network};

const CLUSTER: ClusterId = ClusterId(0xc1);

/// No flipped bit turns one of these into another.
pub(crate) const IDS: [MemberId; 3] = [MemberId(0x11), MemberId(0x22), MemberId(0x44)];

pub(crate) fn index_of(id: MemberId) -> Option<usize> {
    IDS.iter().position(|other| *other == id)
}

pub(crate) const FRAME_BYTES_MAX: usize = 72 << 20;

pub(crate) struct Node {
    pub(crate) index: usize,
    plan: Plan,
    pub(crate) member: Member,
    pub(crate) engine: Option<Engine>,
    /// By peer and kind.
    pub(crate) streams: BTreeMap<(usize, StreamKind), RefCell<Watch>>,
    pub(crate) groups: Vec<Group>,
    /// The peers that are still to be added, and when.
    late_peers: RefCell<Vec<(usize, Duration)>>,
    /// The time of the core's next turn.
    pub(crate) due: Cell<Option<Instant>>,
    /// The core has no turn before this time.
    pub(crate) paused_until: Cell<Instant>,
}

fn urls(member: usize) -> [String; 2] {
    [2380, DEAD_PORT].map(|port| format!("http://{}", address(member, port)))
}

fn start_member(index: usize, plan: &Plan) -> (Member, Option<Engine>) {
    let application = Application { member: index, group: None };
    let mut config = Config::new(IDS[index], CLUSTER);
    config.allow_plaintext = true;
    config.peer_urls = urls(index).into();
    config.links = !plan.lacks_links[index];
    // The response to a probe has the time of day, which no seed repeats.
    config.probe_interval = None;
    config.dialect = plan.dialect;
    config.post_fallback = plan.post_fallback;
    config.lane_messages_max = plan.queue_messages_max.unwrap_or(config.lane_messages_max);
    config.frames.frame_bytes_max = FRAME_BYTES_MAX;
    if plan.compresses[index] {
        config.compression = Compression::All;
    }
    config.observer = Arc::new(application);
    let mut engine = None;
    let member = Member::start(KERNEL, plan.queued_bytes_max, |cores| {
        if let Some(face) = plan.faces[index] {
            return engine.insert(Engine::start(index, config, cores, face)).peers.transport().clone();
        }
        config.requests = Some(Arc::new(application));
        let started = if plan.has_engines {
            Transport::start_engine(config, cores, application)
        } else {
            Transport::start(config, cores, Arc::new(application))
        };
        started.expect("the settings are valid")
    });
    (member, engine)
}

impl Node {
    pub(crate) fn start(index: usize, plan: Plan) -> Self {
        let (member, engine) = start_member(index, &plan);
        let open = |id| {
            let application = Arc::new(Application { member: index, group: Some(id) });
            member.transport.open_group(id, replica(index), application).expect("it is new")
        };
        let groups = Vec::from(GROUPS.map(open));
        let peers = (0..plan.members()).filter(|to| *to != index);
        let streams =
            peers.clone().flat_map(|to| StreamKind::ALL.map(|kind| ((to, kind), RefCell::default())));
        let added_at = || if plan.strikes(plan.late_peer) { random(ms(0)..plan.calm_at) } else { ms(0) };
        let late_peers = RefCell::new(peers.map(|to| (to, added_at())).collect());
        let streams = streams.collect();
        let node = Self {
            index,
            plan,
            member,
            engine,
            streams,
            groups,
            late_peers,
            due: Cell::new(None),
            paused_until: Cell::new(now()),
        };
        node.add_peers_due_at(elapsed());
        node
    }

    pub(crate) fn add_peer_at(&self, to: usize, at: Duration) {
        self.late_peers.borrow_mut().push((to, at));
    }

    pub(crate) fn add_peers_due_at(&self, time: Duration) {
        for (to, _) in self.late_peers.borrow_mut().extract_if(.., |(_, at)| *at <= time) {
            self.transport().add_peer(IDS[to], urls(to)).expect("the peer is valid");
            for group in &self.groups {
                group.add_replica(replica(to), IDS[to]);
            }
        }
    }

    pub(crate) fn has_peer(&self, to: usize) -> bool {
        self.transport().core_of(IDS[to]).is_some()
    }

    /// Runs a turn of the core, with `task` as a task of the application, and checks what has become of the connections.
    pub(crate) fn turn(&self, task: impl FnOnce()) {
        let keeps_streams = self.plan.keeps_streams[self.index];
        if keeps_streams {
            Rule::switch_off(Some(Rule::StreamRetriesLink));
        }
        turn(self.index, &self.member, task);
        if keeps_streams {
            Rule::switch_off(None);
        }

        let events = ledger(|ledger| take(&mut ledger.stream_events));
        for (&(to, kind), watch) in &self.streams {
            let of_stream = events.iter().filter(|(stream, _)| *stream == (IDS[to], kind));
            let events: Vec<&Event> = of_stream.map(|(_, event)| event).collect();
            match self.member.stream(IDS[to], kind) {
                Some(state) => watch.borrow_mut().update([self.index, to], state, &events),
                None => drop(watch.take()),
            }
        }
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.member.transport
    }

    /// What compression has saved, by the member's metrics.
    pub(crate) fn saved_bytes(&self) -> usize {
        let text = self.transport().metrics().families(IDS[self.index]).to_text();
        let sum = |name| -> usize {
            let lines = text.lines().filter(|line| line.starts_with(name));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
        };
        sum("raftring_compression_input").saturating_sub(sum("raftring_compression_output"))
    }

    /// The connections to these peers may now end in order.
    pub(crate) fn expect_closes(&self, is_closed: impl Fn(usize) -> bool) {
        for end in self.open_ends().into_iter().filter(|end| is_closed(end.other().member())) {
            end.with(|connection| connection.may_close = true);
            end.with_pipe(|pipe| pipe.may_end_in_order = true);
        }
    }

    pub(crate) fn open_ends(&self) -> Vec<End> {
        self.ends().filter(|end| !end.is_shut_down()).collect()
    }

    /// The ends of all connections that this member has had.
    pub(crate) fn ends(&self) -> impl Iterator<Item = End> {
        let connections = 0..network(|network| network.connections.len());
        let ends = connections.flat_map(|connection| [0, 1].map(|side| End { connection, side }));
        ends.filter(|end| end.member() == self.index)
    }
}
