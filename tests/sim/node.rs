//! One process: its transport, its groups, and its listener.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftring::proto::handshake::{Accepted, Identity, Membership, accept, write_refused};
use raftring::proto::http::head::{HeadSearch, RequestHead};
use raftring::proto::peer_url::PeerUrls;
use raftring::proto::picker::Picker;
use raftring::proto::version::Versions;
use raftring::simulation::{Inputs, Member};
use raftring::{ClusterId, Compression, Config, Group, MemberId, StopHandle, StreamKind, Transport};

use crate::application::Application;
use crate::chance::{elapsed, ms, random};
use crate::engine::Engine;
use crate::host::{Handshake, Host, IDS, index_of};
use crate::load::{GROUPS, replica};
use crate::plan::Plan;
use crate::stream::{DATE_UNIX_S, DEAD_PORT, Stream};
use crate::wire::{End, network};

const CLUSTER: ClusterId = ClusterId(0xc1);

/// How long a server waits for a request.
const HEAD_TIMEOUT: Duration = ms(5_000);

pub(crate) const FRAME_BYTES_MAX: usize = 72 << 20;

pub(crate) struct Node {
    pub(crate) host: Rc<Host>,
    pub(crate) engine: Option<Engine>,
    /// By peer and kind.
    pub(crate) streams: BTreeMap<(usize, StreamKind), Rc<Stream>>,
    pub(crate) groups: Vec<Group>,
    /// The time from which each peer's dials are accepted.
    known_at: [Duration; 3],
    /// The time of the core's next turn.
    pub(crate) due: Cell<Option<Instant>>,
}

fn urls(member: usize) -> [String; 2] {
    [2380, DEAD_PORT].map(|port| format!("http://10.0.0.{member}:{port}"))
}

fn start_member(index: usize, plan: &Plan) -> (Member, Option<Engine>) {
    let application = Application { member: index, group: None };
    let mut config = Config::new(IDS[index], CLUSTER);
    config.dialect = plan.dialect;
    config.post_fallback = plan.post_fallback;
    config.lane_messages_max = plan.queue_messages_max.unwrap_or(config.lane_messages_max);
    config.frames.frame_bytes_max = FRAME_BYTES_MAX;
    if plan.compresses[index] {
        config.compression = Compression::All;
    }
    config.observer = Arc::new(application);
    let mut engine = None;
    let member = Member::start(plan.queued_bytes_max, |cores| {
        if let Some(face) = plan.faces[index] {
            let inputs = Inputs::start(config, cores, face);
            return engine.insert(Engine::new(index, inputs)).peers.transport().clone();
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
    pub(crate) fn start(index: usize, plan: Plan) -> Rc<Self> {
        let peer_urls = PeerUrls::parse(urls(index)).ok();
        let identity = Identity {
            member: IDS[index],
            cluster: CLUSTER,
            versions: Versions::default(),
            peer_urls,
            echoes: true,
        };
        let (member, engine) = start_member(index, &plan);
        let host = Rc::new(Host { index, plan, member, identity, is_stopping: Cell::new(false) });
        let open = |id| {
            let application = Arc::new(Application { member: index, group: Some(id) });
            host.member.transport.open_group(id, replica(index), application).expect("it is new")
        };
        let groups = Vec::from(GROUPS.map(open));
        let mut streams = BTreeMap::new();
        for to in (0..plan.members()).filter(|to| *to != index) {
            let peer = host.member.add_peer(IDS[to], &urls(to), random(0..u64::MAX));
            let picker =
                Rc::new(RefCell::new(Picker::new(PeerUrls::parse(urls(to)).expect("they are valid"))));
            for kind in StreamKind::ALL {
                streams.insert((to, kind), Stream::start(&host, to, kind, &peer, &picker));
            }
            for group in &groups {
                group.add_replica(replica(to), IDS[to]);
            }
        }
        let known_at =
            [(); 3].map(|()| if plan.strikes(plan.late_peer) { random(ms(0)..plan.calm_at) } else { ms(0) });
        let node = Rc::new(Self { host, engine, streams, groups, known_at, due: Cell::new(None) });
        node.host.member.spawn(Rc::clone(&node).listen());
        node
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.host.member.transport
    }

    /// What compression has saved, by the member's metrics.
    pub(crate) fn saved_bytes(&self) -> usize {
        let text = self.transport().metrics().families(IDS[self.host.index]).to_text();
        let sum = |name| -> usize {
            let lines = text.lines().filter(|line| line.starts_with(name));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
        };
        sum("raftring_compression_input").saturating_sub(sum("raftring_compression_output"))
    }

    async fn listen(self: Rc<Self>) {
        let Host { index, member, .. } = &*self.host;
        loop {
            member.until(|| network(|network| !network.backlogs[*index].is_empty())).await;
            for end in network(|network| std::mem::take(&mut network.backlogs[*index])) {
                let node = Rc::clone(&self);
                member.spawn(async move {
                    if node.serve(end).await.is_none() {
                        end.hang_up();
                    }
                });
            }
        }
    }

    /// Returns `None` unless the connection becomes a stream or a link.
    async fn serve(&self, end: End) -> Option<()> {
        let Host { index, plan, identity, .. } = &*self.host;
        let mut handshake = Handshake::new(&self.host, end, HEAD_TIMEOUT);
        let head = handshake.read_head(HeadSearch::request()).await?;
        let (head, options) =
            RequestHead::parse_with_options(HeadSearch::request().find(&head).ok()??).ok()?;
        let refuse = |refused| handshake.write(|bytes| write_refused(bytes, &refused, identity, DATE_UNIX_S));
        let Accepted::Stream { kind, peer, echoes } = accept(&head, identity, self).map_err(refuse).ok()?
        else {
            return None;
        };
        let peer = index_of(peer)?;
        self.dial_at_full_rate(peer);
        let stream = &self.streams[&(peer, kind)];
        if options.link && !plan.lacks_links[*index] {
            stream.serve_link(&mut handshake).await
        } else {
            stream.serve_stream(&handshake, head.version_minor, echoes).await
        }
    }

    fn dial_at_full_rate(&self, peer: usize) {
        for kind in StreamKind::ALL {
            self.streams[&(peer, kind)].redial.borrow_mut().reset();
        }
    }

    /// Begins to end all streams in order, and returns the stop of each peer. Call this in a turn.
    pub(crate) fn stop(&self) -> Vec<StopHandle> {
        self.host.is_stopping.set(true);
        for end in self.open_ends() {
            end.with(|connection| connection.may_close = true);
            end.with_pipe(|pipe| pipe.may_end_in_order = true);
        }
        let of_each_peer = self.streams.iter().filter(|((_, kind), _)| *kind == StreamKind::Message);
        let stops = of_each_peer.map(|(_, stream)| stream.peer.stop()).collect();
        self.transport().stop();
        stops
    }

    pub(crate) fn open_ends(&self) -> Vec<End> {
        let connections = 0..network(|network| network.connections.len());
        let ends = connections.flat_map(|connection| [0, 1].map(|side| End { connection, side }));
        ends.filter(|end| end.with(|it| it.members[end.side] == self.host.index) && !end.is_shut_down())
            .collect()
    }
}

impl Membership for Node {
    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn is_known_peer(&self, id: MemberId) -> bool {
        index_of(id).is_some_and(|peer| self.known_at[peer] <= elapsed())
    }
}
