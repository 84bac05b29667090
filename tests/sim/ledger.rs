//! All messages that were sent, what became of them, and the checks of that.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use raftring::raftpb::{Message, MessageType};
use raftring::{DropReason, Event, MemberId, Priority, RejectReason, StreamKind};

use crate::chance::{count, tally};
use crate::exceptions::DISCARDED_REQUEST;
use crate::load::{Log, PRIORITIES, Topic, is_same, make, number_of};
use crate::node::IDS;
use crate::wire::{End, network};

/// The sender and the receiver.
pub(crate) type Pair = [usize; 2];

thread_local! {
    static LEDGER: RefCell<Ledger> = RefCell::default();
}

pub(crate) fn ledger<T>(work: impl FnOnce(&mut Ledger) -> T) -> T {
    LEDGER.with_borrow_mut(work)
}

#[derive(Default)]
pub(crate) struct Ledger {
    /// By number.
    messages: Vec<Sent>,
    pub(crate) runs: Vec<Run>,
    /// The numbers of the messages that the applications have taken, in that order.
    deliveries: Vec<usize>,
    pub(crate) drops: Vec<(Pair, DropReason, usize)>,
    pub(crate) rejections: Vec<(Pair, RejectReason, usize)>,
    /// The losses that were reported to engines, each with the number of the next run.
    losses: Vec<(Pair, Priority, usize)>,
    /// The runs of engines that a stop has called delivered.
    pub(crate) confirmed: Vec<usize>,
    /// The events that engines were promised, and have not got yet.
    pub(crate) awaited: HashSet<(Pair, Priority, Awaited)>,
    /// The receiver has removed the sender at some time.
    pub(crate) removed: HashSet<Pair>,
    /// For each member, how often it has restarted.
    processes: [usize; 3],
    /// For each engine with inputs, the process of a peer's last message, and whether `Restarted` has followed that message.
    heard: HashMap<Pair, (usize, bool)>,
    logs: HashMap<(Pair, Topic), Log>,
    /// A message that goes to several peers names one number. This has the number of its copy for each further pair.
    copies: HashMap<(Pair, usize), usize>,
    /// The events of the current turn that concern a stream's connections.
    pub(crate) stream_events: Vec<((MemberId, StreamKind), Event)>,
    /// A core has caught a panic, which may be a failed check.
    pub(crate) has_panicked: bool,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Awaited {
    Connected,
    Room,
}

struct Sent {
    message: Message,
    run: usize,
    is_delivered: bool,
}

/// The messages of one call to one peer.
pub(crate) struct Run {
    pair: Pair,
    topic: Topic,
    numbers: Range<usize>,
    /// The sender had restarted so often.
    process: usize,
    /// How many of them a stream has accepted, and for which connection. They have none if they wait for the first link.
    accepted: usize,
    end: Option<End>,
}

impl Run {
    /// True if no stream has taken these messages. They may then go by POST, in any order.
    fn may_be_posted(&self) -> bool {
        matches!(self.topic, Topic::Raft(_)) && self.accepted == 0
    }

    /// A request that still waits behind one `Restarted` is discarded at the next restart, because no process awaits its response.
    fn may_be_discarded(&self) -> bool {
        if !matches!(self.topic, Topic::Request(_)) {
            return false;
        }
        let is_orphan = self.process > 0
            && self.end.is_some_and(|end| end.with_pipe(|pipe| pipe.has_exited))
            && network(|network| network.plan.faces[self.pair[1]].is_some());
        DISCARDED_REQUEST.count(self.accepted, is_orphan)
    }
}

impl Ledger {
    /// Makes the messages of a new run, and returns them with its number.
    pub(crate) fn begin_run(
        &mut self,
        pair: Pair,
        topic: Topic,
        count: usize,
        bytes: usize,
    ) -> (usize, Vec<Message>) {
        let numbers = self.messages.len()..self.messages.len() + count;
        let log = self.logs.entry((pair, topic)).or_default();
        let irregular = network(|network| network.plan.irregular);
        let messages = Vec::from_iter(numbers.map(|number| make(number, pair, topic, bytes, log, irregular)));
        self.add_run(pair, topic, messages)
    }

    /// Like [`Ledger::begin_run`], with the messages of a run to another peer.
    pub(crate) fn copy_run(&mut self, original: usize, to: usize) -> (usize, Vec<Message>) {
        let Run { pair: [from, _], topic, ref numbers, .. } = self.runs[original];
        self.copies.extend(numbers.clone().map(|number| ([from, to], number)).zip(self.messages.len()..));
        let copy = |sent: &Sent| Message { to: Some(IDS[to].0), ..sent.message.clone() };
        let messages = self.messages[numbers.clone()].iter().map(copy).collect();
        self.add_run([from, to], topic, messages)
    }

    fn add_run(&mut self, pair: Pair, topic: Topic, messages: Vec<Message>) -> (usize, Vec<Message>) {
        let run = self.runs.len();
        let numbers = self.messages.len()..self.messages.len() + messages.len();
        self.messages.extend(messages.iter().map(|message| Sent {
            message: message.clone(),
            run,
            is_delivered: false,
        }));
        self.runs.push(Run {
            pair,
            topic,
            numbers,
            process: self.processes[pair[0]],
            accepted: 0,
            end: None,
        });
        (run, messages)
    }

    pub(crate) fn accept(&mut self, run: usize, accepted: usize, end: Option<End>) {
        let run = &mut self.runs[run];
        run.accepted = accepted;
        run.end = end;
    }

    pub(crate) fn report_loss(&mut self, pair: Pair, priority: Priority) {
        self.losses.push((pair, priority, self.runs.len()));
        self.awaited.insert((pair, priority, Awaited::Connected));
    }

    /// Returns the runs of an engine that no report has covered. From now on `is_delivered` takes the place of such reports.
    pub(crate) fn begin_close(&mut self, pairs: &[Pair]) -> Vec<usize> {
        let mut in_doubt = Vec::new();
        for (&pair, priority) in pairs.iter().flat_map(|pair| PRIORITIES.map(|priority| (pair, priority))) {
            let last_report = self.losses.iter().rfind(|loss| (loss.0, loss.1) == (pair, priority));
            let later = last_report.map_or(0, |loss| loss.2)..self.runs.len();
            let is_of_stream = |run: &Run| run.pair == pair && run.topic == Topic::Bytes(priority);
            in_doubt.extend(later.filter(|run| is_of_stream(&self.runs[*run])));
            self.losses.push((pair, priority, self.runs.len()));
        }
        in_doubt
    }

    /// A new process knows that its predecessor may have lost messages, and waits for nothing else.
    pub(crate) fn restart(&mut self, member: usize) {
        self.begin_close(&[0, 1, 2].map(|to| [member, to]));
        self.awaited.retain(|([from, _], ..)| *from != member);
        self.processes[member] += 1;
        self.heard.retain(|[_, to], _| *to != member);
    }

    /// An engine with inputs has taken `Restarted`.
    pub(crate) fn report_restart(&mut self, pair: Pair) {
        self.heard.entry(pair).and_modify(|(_, has_restarted)| *has_restarted = true);
    }

    /// An engine with inputs has taken this message. `Restarted` is between two messages exactly if their processes differ.
    pub(crate) fn check_process(&mut self, pair: Pair, message: &Message) {
        let process = self.run_of(number_of(message)).process;
        let Some((before, has_restarted)) = self.heard.insert(pair, (process, false)) else { return };
        // The transport forgets the processes of a peer that is removed.
        let is_excused = process > before && self.removed.contains(&pair);
        assert!(
            has_restarted == (process != before) && process >= before || is_excused,
            "{pair:?}: process {process} follows {before}, with `Restarted`: {has_restarted}"
        );
    }

    /// A message arrives whole, once, and where it was sent to. The handler of a request does not learn its topic.
    pub(crate) fn deliver(&mut self, pair: Pair, topic: Option<Topic>, message: &Message) {
        let named = number_of(message);
        let number = self.copies.get(&(pair, named)).copied().unwrap_or(named);
        let is_it = |sent: &&mut Sent| {
            let run = &self.runs[sent.run];
            run.pair == pair
                && topic.is_none_or(|topic| topic == run.topic)
                && is_same(&sent.message, message)
        };
        let Some(sent) = self.messages.get_mut(number).filter(is_it) else {
            let has_corrupt = network(|network| network.has_corrupt(pair));
            assert!(has_corrupt, "{pair:?}: this was not sent: {message:?}");
            return count("garbled messages", 1);
        };
        assert!(!sent.is_delivered, "{pair:?}: message {number} arrives twice");
        sent.is_delivered = true;
        self.deliveries.push(number);
    }

    /// The numbers of the delivered messages of one topic.
    pub(crate) fn delivered(&self, topic: Topic) -> Vec<usize> {
        self.deliveries.iter().copied().filter(|number| self.run_of(*number).topic == topic).collect()
    }

    /// The same for one receiver.
    pub(crate) fn delivered_to(&self, to: usize, topic: Topic) -> Vec<usize> {
        self.delivered(topic).into_iter().filter(|number| self.run_of(*number).pair[1] == to).collect()
    }

    pub(crate) fn dropped(&self, concerns: impl Fn(Pair, DropReason) -> bool) -> usize {
        self.drops.iter().filter(|(pair, reason, _)| concerns(*pair, *reason)).map(|(.., count)| count).sum()
    }

    pub(crate) fn rejected(&self, concerns: impl Fn(Pair, RejectReason) -> bool) -> usize {
        self.rejections
            .iter()
            .filter(|(pair, reason, _)| concerns(*pair, *reason))
            .map(|(.., count)| count)
            .sum()
    }

    fn run_of(&self, number: usize) -> &Run {
        &self.runs[self.messages[number].run]
    }

    fn count_delivered(&self, numbers: Range<usize>) -> usize {
        self.messages[numbers].iter().filter(|sent| sent.is_delivered).count()
    }

    pub(crate) fn is_complete(&self, run: &Run) -> bool {
        self.count_delivered(run.numbers.clone()) == run.numbers.len()
    }

    /// Call this when nothing is on its way any more.
    pub(crate) fn check(&self) {
        for number in &self.deliveries {
            let what = match self.run_of(*number).topic {
                Topic::Raft(_) => "delivered to Raft",
                Topic::Group(..) => "delivered to groups",
                Topic::Bytes(_) => "delivered to engines",
                Topic::Request(_) => "delivered requests",
            };
            count(what, 1);
        }
        count("dropped by full queues", self.dropped(|_, reason| matches!(reason, DropReason::LaneFull(_))));
        count("dropped with their connection", self.dropped(|_, reason| reason == DropReason::StreamLost));
        count("merged heartbeats", self.dropped(|_, reason| reason == DropReason::Superseded));
        count("dropped by full waiting lists", self.rejected(|_, reason| reason == RejectReason::HostFull));
        self.check_order();
        self.check_engines();
        for pair in (0..3).flat_map(|from| (0..3).map(move |to| [from, to])) {
            self.check_losses(pair);
        }
    }

    /// Each topic keeps its order. Acks, and appends with a fallback, can change streams, and keep it only on each connection.
    fn check_order(&self) {
        let post_fallback = network(|network| network.plan.post_fallback);
        let mut latest = HashMap::new();
        for number in self.deliveries.iter().filter(|number| !self.run_of(**number).may_be_posted()) {
            let Run { pair, topic, end, .. } = *self.run_of(*number);
            let changes_streams = topic == Topic::Raft(MessageType::MsgAppResp)
                || topic == Topic::Raft(MessageType::MsgApp) && post_fallback;
            let before = latest.insert((pair, topic, end.filter(|_| changes_streams)), number);
            assert!(before < Some(number), "{pair:?}, {topic:?}: message {number} arrives after {before:?}");
        }
    }

    /// Each gap in the messages of an engine is reported after its last message was accepted, and before the next one.
    fn check_engines(&self) {
        assert!(self.awaited.is_empty(), "engines wait for {:?}", self.awaited);
        let mut last_lost = HashMap::new();
        for (number, run) in self.runs.iter().enumerate().filter(|(_, run)| run.accepted > 0) {
            let Topic::Bytes(priority) = run.topic else { continue };
            let stream = (run.pair, priority);
            if !self.is_complete(run) {
                last_lost.insert(stream, number);
            } else if let Some(lost) = last_lost.remove(&stream) {
                let is_reported = self
                    .losses
                    .iter()
                    .any(|&(pair, priority, at)| (pair, priority) == stream && lost < at && at <= number);
                assert!(is_reported, "{stream:?}: no report for the gap before {:?}", run.numbers);
                count("reported gaps", 1);
            }
        }
    }

    /// Each connection delivers a prefix of what was accepted for it, and all of that if it is still open or was confirmed. Each
    /// message that is missing otherwise was reported, unless the network or an exit may have lost it.
    fn check_losses(&self, pair: Pair) {
        let mut by_end: BTreeMap<End, Vec<&Run>> = BTreeMap::new();
        let mut refused = 0;
        // The response to a POST says that it has arrived, even if it is garbled, or an injected fault holds it back.
        let may_lose_posts = network(|network| network.plan.post_fallback)
            && (network(|network| network.has_corrupt(pair)) || tally().contains_key("injected delays"));
        for run in self.runs.iter().filter(|run| run.pair == pair) {
            if run.may_be_posted() {
                let missing = run.numbers.len() - self.count_delivered(run.numbers.clone());
                refused += if may_lose_posts { 0 } else { missing };
            } else if !matches!(run.topic, Topic::Request(_)) {
                refused += run.numbers.len() - run.accepted;
            }
            let is_checked =
                |end: &End| !end.with(|connection| connection.is_corrupt) && !run.may_be_discarded();
            if let Some(end) = run.end.filter(is_checked) {
                by_end.entry(end).or_default().push(run);
            }
        }
        let mut gaps = 0;
        let mut unwritten = 0;
        for (end, runs) in by_end {
            let is_open = !end.is_cut() || end.with_pipe(|pipe| pipe.is_confirmed);
            let prefix_end = if is_open { usize::MAX } else { self.end_of_delivered(&runs) };
            let in_prefix = self.count_missing(&runs, prefix_end);
            gaps += in_prefix;
            if end.with_pipe(|pipe| pipe.unacked == 0 && pipe.is_decoded && !pipe.is_abandoned) {
                unwritten += self.count_missing(&runs, usize::MAX).saturating_sub(in_prefix);
            }
        }
        let dropped =
            |concerns: fn(DropReason) -> bool| self.dropped(|of, reason| of == pair && concerns(reason));
        let skipped = self.rejected(|of, _| of == pair) + dropped(|reason| reason == DropReason::Superseded);
        assert!(gaps <= skipped, "{pair:?}: {gaps} messages are skipped, and {skipped} reported");
        let confirmed =
            Vec::from_iter(self.confirmed.iter().map(|run| &self.runs[*run]).filter(|run| run.pair == pair));
        let missing = self.count_missing(&confirmed, usize::MAX);
        assert!(missing <= skipped, "{pair:?}: a stop has called {missing} lost messages delivered");
        let lost = skipped + dropped(|reason| matches!(reason, DropReason::StreamLost | DropReason::Stopped));
        assert!(
            gaps + unwritten <= lost,
            "{pair:?}: {} messages are lost, and {lost} reported",
            gaps + unwritten
        );
        let reported = dropped(|reason| reason != DropReason::StreamLost);
        assert!(refused <= reported, "{pair:?}: {refused} messages are refused, and {reported} reported");
    }

    /// The number after the last delivered message. A heartbeat does not count, because it may have been merged into an earlier one.
    fn end_of_delivered(&self, runs: &[&Run]) -> usize {
        let others = runs.iter().filter(|run| run.topic != Topic::Raft(MessageType::MsgHeartbeat));
        let last =
            others.flat_map(|run| run.numbers.clone()).rfind(|number| self.messages[*number].is_delivered);
        last.map_or(0, |last| last + 1)
    }

    /// At least so many accepted messages before this number were not delivered. It is not known which ones of a run were refused.
    fn count_missing(&self, runs: &[&Run], before: usize) -> usize {
        let missing = |run: &&Run| {
            let numbers = run.numbers.start..before.clamp(run.numbers.start, run.numbers.end);
            let refused = run.numbers.len() - run.accepted;
            numbers.len().saturating_sub(refused + self.count_delivered(numbers))
        };
        runs.iter().map(missing).sum()
    }
}
