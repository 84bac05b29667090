//! The connections of one stream: stands in for the dials of `src/peer/dial.rs` and `src/peer/reader.rs`.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raftring::StreamKind;
use raftring::proto::codec::link::{Greeting, Hello, write_end};
use raftring::proto::connection::{Inbound, Redial};
use raftring::proto::handshake::{
    DialRefusal, judge, needs_body, write_link_accepted, write_link_request, write_stream_accepted,
    write_stream_request,
};
use raftring::proto::http::body::BodyDecoder;
use raftring::proto::http::head::{HeadSearch, LinkAnswer, ResponseHead};
use raftring::proto::link::{Negotiation, NoLinkReason};
use raftring::proto::peer_url::PeerUrl;
use raftring::proto::picker::Picker;
use raftring::proto::stream::{BodyFraming, ReadError};
use raftring::simulation::{Connection, Peer, Socket, now};

use crate::chance::{chance, ms, note, one_of, random};
use crate::host::{Handshake, Host, IDS};
use crate::wire::{End, Fault, network};

/// The defaults of `Config`.
pub(crate) const DIAL_TIMEOUT: Duration = ms(2_000);
const DIAL_INTERVAL: Duration = ms(100);

/// The second URL of each member has this port, which refuses all connections.
pub(crate) const DEAD_PORT: u16 = 1;

/// The date of all responses.
pub(crate) const DATE_UNIX_S: u64 = 784_111_777;

pub(crate) struct Stream {
    host: Rc<Host>,
    to: usize,
    kind: StreamKind,
    pub(crate) peer: Rc<Peer>,
    picker: Rc<RefCell<Picker>>,
    negotiation: RefCell<Negotiation>,
    inbound: RefCell<Inbound<End, Established>>,
    pub(crate) redial: RefCell<Redial>,
    /// The connection that was attached to the writer last.
    written: Cell<Option<End>>,
}

struct Established {
    end: End,
    connection: Connection,
    rest: Vec<u8>,
    /// The number of a link in the negotiation.
    link: Option<u64>,
}

impl Stream {
    pub(crate) fn start(
        host: &Rc<Host>,
        to: usize,
        kind: StreamKind,
        peer: &Rc<Peer>,
        picker: &Rc<RefCell<Picker>>,
    ) -> Rc<Self> {
        let mut negotiation = Negotiation::new(IDS[host.index], IDS[to], random(0..u64::MAX));
        if host.plan.has_engines {
            negotiation.announce_engine();
        }
        let stream = Rc::new(Self {
            host: Rc::clone(host),
            to,
            kind,
            peer: Rc::clone(peer),
            picker: Rc::clone(picker),
            negotiation: RefCell::new(negotiation),
            inbound: RefCell::default(),
            redial: RefCell::new(Redial::new(DIAL_INTERVAL)),
            written: Cell::new(None),
        });
        host.member.spawn(Rc::clone(&stream).run());
        if !host.plan.lacks_links[host.index] && !host.plan.keeps_streams[host.index] {
            host.member.spawn(Rc::clone(&stream).retry_links());
        }
        stream
    }

    pub(crate) fn written(&self) -> Option<End> {
        self.written.get().filter(|_| self.peer.is_up(self.kind))
    }

    pub(crate) fn read(&self) -> Option<End> {
        let inbound = self.inbound.borrow();
        inbound.socket().copied().filter(|_| inbound.is_link() || inbound.is_stream())
    }

    async fn run(self: Rc<Self>) {
        let has_arrived = || self.inbound.borrow().has_arrived();
        while !self.host.is_stopping.get() {
            let mut established = self.inbound.borrow_mut().take_arrived();
            if established.is_none() {
                let offers = self.negotiation.borrow().fallback.offers();
                established = self.dial(offers && !self.host.plan.lacks_links[self.host.index]).await;
            }
            if let Some(established) = established {
                self.read_to_end(established).await;
            }
            self.inbound.borrow_mut().end();
            let earliest = self.redial.borrow_mut().reserve(now());
            let idle_until = || self.redial.borrow().idle_until();
            if let Some(at) = idle_until() {
                note("idle dials", self.host.index);
                self.host.sleep(at, || has_arrived() || idle_until().is_none()).await;
            }
            self.host.sleep(earliest, has_arrived).await;
            self.host.member.until(|| has_arrived() || !self.inbound.borrow().is_retrying()).await;
        }
    }

    async fn retry_links(self: Rc<Self>) {
        let is_due =
            || self.inbound.borrow().is_stream() && self.negotiation.borrow_mut().fallback.poll_retry(now());
        loop {
            self.host.member.until(is_due).await;
            self.inbound.borrow_mut().begin_retry();
            let established = self.dial(true).await;
            self.inbound.borrow_mut().end_retry();
            match established {
                Some(link) if link.link.is_some() => {
                    note("links by a retry", link.end);
                    self.hand_to_reader(link);
                }
                Some(stream) => {
                    self.negotiation.borrow_mut().fallback.handle_unconfirmed_retry(now());
                    stream.end.hang_up();
                }
                None => {}
            }
        }
    }

    async fn read_to_end(&self, Established { end, connection, rest, link }: Established) {
        self.inbound.borrow_mut().begin(end, link.is_some());
        self.redial.borrow_mut().end_quick_dials();
        let error = self.peer.read(self.kind, connection, &rest).await;
        if let Some(number) = link {
            self.negotiation.borrow_mut().end(number);
        }
        if !self.inbound.borrow().has_arrived() {
            self.redial.borrow_mut().handle_closed(now());
        }
        if self.host.is_stopping.get() {
            return;
        }
        // A lease that its core closes ends with `Eof` at any byte, even if that is not decoded yet.
        let may_be_leased = self.host.plan.faces[self.host.index].is_some();
        let was_held = error == ReadError::Connection(ErrorKind::ConnectionAborted);
        end.other().with_pipe(|pipe| pipe.is_decoded = !may_be_leased && !was_held);
        let is_corrupt = end.with(|connection| connection.is_corrupt);
        let (what, is_explained) = match error {
            ReadError::Eof if may_be_leased && end.is_shut_down() => ("closed leases", true),
            ReadError::Eof => ("orderly ends", end.other().with_pipe(|pipe| pipe.may_end_in_order)),
            ReadError::UnexpectedEof | ReadError::Connection(_) => ("broken connections", true),
            ReadError::Silent => ("silences", true),
            ReadError::Unacknowledged => ("dead links", end.is_cut()),
            ReadError::TooSlow => ("slow frames", false),
            _ => ("broken frames", false),
        };
        note(what, (end, &error));
        assert!(is_explained || is_corrupt, "{end:?} has ended with {error:?} for no reason");
    }

    /// Dials once. Returns `None` if that has failed, or if another connection is used.
    async fn dial(&self, offers_link: bool) -> Option<Established> {
        let url = self.picker.borrow().pick().clone();
        let is_dead = url.port() == Some(DEAD_PORT) || self.host.plan.undialled == Some(self.to);
        if is_dead || self.host.plan.strikes(self.host.plan.refuse) {
            note("refused connects", (self.host.index, self.to));
            self.redial.borrow_mut().handle_unreachable(now());
            self.picker.borrow_mut().unreachable(&url);
            return None;
        }
        self.redial.borrow_mut().reset();
        let end = network(|network| network.connect(self.host.index, self.to));
        note("dials", (end.connection, self.host.index, self.to, self.kind, offers_link));
        let mut handshake = Handshake::new(&self.host, end, DIAL_TIMEOUT);
        let is_needed = self.inbound.borrow_mut().begin_dial(end).is_ok();
        let established =
            if is_needed { self.request(&mut handshake, &url, offers_link).await } else { None };
        if established.is_none() {
            end.hang_up();
        }
        if established.is_none() && handshake.is_late() {
            note("dial timeouts", end);
            self.picker.borrow_mut().unreachable(&url);
            if !offers_link {
                self.negotiation.borrow_mut().fallback.handle_stream_timeout();
            }
        }
        established
    }

    async fn request(
        &self,
        handshake: &mut Handshake<'_>,
        url: &PeerUrl,
        offers_link: bool,
    ) -> Option<Established> {
        let Host { index, plan, identity, .. } = &*self.host;
        let end = handshake.end;
        let write_request = if offers_link { write_link_request } else { write_stream_request };
        handshake.write(|request| {
            write_request(request, identity, self.kind, IDS[self.to], url);
            if !plan.may_link(*index, self.to) && chance(plan.http_1_0) {
                // As an old proxy does. The body of the response then has no framing.
                let at = request.windows(8).position(|word| word == b"HTTP/1.1").expect("the first line");
                request[at + 7] = b'0';
                end.other().with_pipe(|pipe| pipe.may_end_in_order = true);
                note("requests with HTTP/1.0", end);
            }
        });
        let head = handshake.read_head(HeadSearch::response()).await?;
        let (head, answer) =
            ResponseHead::parse_link_answer(HeadSearch::response().find(&head).ok()??).ok()?;
        while needs_body(&head) && handshake.read_more().await.is_some() {}
        let established = judge(&head, &handshake.rest, identity)
            .map_err(|refusal| self.handle_refusal(end, &refusal))
            .ok()?;
        let fall_back = |reason| self.negotiation.borrow_mut().fallback.handle_failure(reason, now());
        match answer {
            _ if !offers_link => {}
            LinkAnswer::Confirmed => return self.complete_link(handshake).await,
            LinkAnswer::Proxied => {
                fall_back(NoLinkReason::Proxied);
                return None;
            }
            LinkAnswer::Stream => fall_back(NoLinkReason::NotConfirmed),
        }
        note("streams", end);
        let connection = self.peer.dialled_stream(Arc::new(end), BodyDecoder::new(established.framing));
        Some(Established { end, connection, rest: handshake.rest.clone(), link: None })
    }

    fn handle_refusal(&self, end: End, refusal: &DialRefusal) {
        note("refused requests", (end, refusal));
        let is_damaged = end.with(|connection| connection.is_corrupt) || end.other().is_cut();
        assert!(*refusal == DialRefusal::PeerDoesNotKnowUs || is_damaged, "{end:?} is refused: {refusal}");
        if let Some(pause) = refusal.back_off() {
            self.redial.borrow_mut().hold(now(), pause);
        }
    }

    async fn complete_link(&self, handshake: &mut Handshake<'_>) -> Option<Established> {
        let hello = self.negotiation.borrow_mut().begin_dial()?;
        if self.host.plan.strikes(self.host.plan.broken_hello) {
            handshake.end.inject(one_of(&[Fault::Reset, Fault::Reset, Fault::Vanish]));
        }
        handshake.write(|bytes| hello.write(bytes));
        let greeting = handshake.read_greeting().await;
        if let Some(Greeting::Hello(theirs)) = greeting {
            let number = self.negotiation.borrow_mut().handle_answer(&theirs);
            return Some(self.begin_link(handshake, number, &theirs));
        }
        note(if greeting.is_some() { "declined links" } else { "failed hellos" }, handshake.end);
        self.negotiation.borrow_mut().handle_failure(greeting.is_some(), now());
        None
    }

    /// Serves the peer's request for a stream. Returns `None` if its connection is to be closed.
    pub(crate) async fn serve_stream(
        &self,
        handshake: &Handshake<'_>,
        version_minor: u8,
        echoes: bool,
    ) -> Option<()> {
        let end = handshake.end;
        if !self.peer.wait_to_replace(self.kind, false).await || end.is_readable() {
            return None;
        }
        handshake.write(|head| {
            write_stream_accepted(head, &self.host.identity, version_minor, echoes, DATE_UNIX_S)
        });
        self.replace_written(end);
        let framing = if version_minor == 0 { BodyFraming::UntilClose } else { BodyFraming::Chunked };
        self.peer.serve_stream(self.kind, Arc::new(end), framing);
        Some(())
    }

    /// Like [`Stream::serve_stream`], for the offer of a link.
    pub(crate) async fn serve_link(&self, handshake: &mut Handshake<'_>) -> Option<()> {
        handshake.write(|head| write_link_accepted(head, &self.host.identity, DATE_UNIX_S));
        let Greeting::Hello(theirs) = handshake.read_greeting().await? else { return None };
        if !self.peer.wait_to_replace(self.kind, true).await || handshake.end.is_readable() {
            return None;
        }
        let accepted = self.negotiation.borrow_mut().accept(&theirs);
        let hello = accepted.map_err(|reason| handshake.write(|bytes| write_end(bytes, reason))).ok()?;
        handshake.write(|bytes| hello.write(bytes));
        // Another link may come up until that write completes.
        if self.host.plan.strikes(0.5) {
            self.host.sleep(now() + random(ms(0)..ms(50)), || false).await;
        }
        if !self.negotiation.borrow().is_current(hello.links) {
            note("superseded links", handshake.end);
            return None;
        }
        self.hand_to_reader(self.begin_link(handshake, hello.links, &theirs));
        Some(())
    }

    fn begin_link(&self, handshake: &Handshake<'_>, number: u64, theirs: &Hello) -> Established {
        let end = handshake.end;
        note("links", end);
        self.replace_written(end);
        let connection = self.peer.serve_link(self.kind, Arc::new(end), theirs);
        Established { end, connection, rest: handshake.rest.clone(), link: Some(number) }
    }

    fn replace_written(&self, end: End) {
        if let Some(replaced) = self.written() {
            note("replaced connections", replaced);
            replaced.with(|connection| connection.may_close = true);
        }
        self.written.set(Some(end));
    }

    /// Closes the other connections. The reader takes the link when it has finished with them.
    fn hand_to_reader(&self, link: Established) {
        let mut inbound = self.inbound.borrow_mut();
        for end in inbound.handle_link(link).iter().chain(inbound.retry_socket()) {
            end.hang_up();
        }
        self.peer.close_reader(self.kind);
        self.host.wake(now());
    }
}
