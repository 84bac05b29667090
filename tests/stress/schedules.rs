//! The steps of a run. They are made of episodes, and each episode aims at a race that single random steps would seldom hit.

use std::time::Duration;

use raftring::{Fault, Side};
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::payload::{SIZE_MAX, SIZE_MIN};
use crate::plan::{EngineKind, FlowId, Setup, Step, Stopper, ms, pick};

const EPISODES: usize = 8;

/// How often an episode tries a narrow race.
const TRIES: usize = 4;

pub(crate) fn draw(setup: &Setup, random: &mut SmallRng) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..EPISODES {
        let mut episode = Episode::new(setup, random);
        if setup.is_calm() {
            episode.load();
            steps.extend(episode.steps);
        } else if episode.random.random_ratio(1, 6) {
            episode.healthy_close();
            steps.extend(episode.steps);
        } else {
            steps.extend(disturbances(setup, random));
        }
    }
    steps
}

/// Returns one episode, or two that are interleaved.
fn disturbances(setup: &Setup, random: &mut SmallRng) -> Vec<Step> {
    let mut steps = Episode::new(setup, random).disturbance();
    if random.random_ratio(1, 4) {
        let mut position = 0;
        for step in Episode::new(setup, random).disturbance() {
            position = steps.len().min(position + random.random_range(0..3));
            steps.insert(position, step);
            position += 1;
        }
    }
    // Without this step the next episode meets members that are still reconnecting.
    if random.random_ratio(3, 4) {
        steps.push(Step::Settle);
    }
    steps
}

/// Steps around one flow. The sender of that flow is the member that closes, if any does.
struct Episode<'a> {
    setup: &'a Setup,
    random: &'a mut SmallRng,
    flow: FlowId,
    steps: Vec<Step>,
}

impl<'a> Episode<'a> {
    fn new(setup: &'a Setup, random: &'a mut SmallRng) -> Self {
        let (flow, _) = pick(random, &setup.flows);
        Self { setup, random, flow, steps: Vec::new() }
    }

    fn disturbance(mut self) -> Vec<Step> {
        let can_move = self.setup.member(self.flow.from).kind == EngineKind::OnCores;
        match self.random.random_range(0..13) {
            0 => self.load(),
            1 => self.reset_under_load(),
            2 => self.reset_while_engine_pauses(),
            3 => self.close_with_full_queue(),
            4 => self.repeat(Self::close_during_sends),
            5 => self.repeat(Self::close_after_reset),
            6 => self.close_towards_dark_peer(),
            7 => self.close_at_both_ends(),
            8 => self.repeat(Self::racing_stops),
            9 => self.close_before_first_link(can_move),
            _ if self.setup.has_injections && self.random.random() => self.injected_fault(),
            _ if can_move => self.moves(),
            _ => self.close_with_full_queue(),
        }
        self.steps
    }

    /// Some races are decided within microseconds, so they need several tries.
    fn repeat(&mut self, episode: fn(&mut Self)) {
        for _ in 0..TRIES {
            self.steps.push(Step::Settle);
            episode(self);
        }
    }

    /// Messages and requests flow in all directions, and engines pause.
    fn load(&mut self) {
        for _ in 0..6 {
            let (flow, _) = pick(self.random, &self.setup.flows);
            match self.random.random_range(0..8) {
                0 => {
                    // The core takes over the links of an engine that stays away for the longer times.
                    let time = pick(self.random, &[ms(3), ms(40), ms(250), ms(450)]);
                    self.steps.push(Step::Pause(flow.to, time));
                }
                1 => self.steps.push(Step::SlowDown(flow.to)),
                2 => self.request(flow),
                3 => self.steps.push(Step::Respond(flow.to)),
                _ => self.burst(flow),
            }
            self.sleep_up_to(ms(10));
        }
    }

    fn reset_under_load(&mut self) {
        for _ in 0..self.random.random_range(1..=3) {
            self.burst(self.flow);
            self.burst(self.flow.reversed());
            self.request(self.flow);
            self.sleep_up_to(ms(20));
            self.reset();
        }
    }

    /// The link is back before the engine, which then sends before it has taken the `Loss`.
    fn reset_while_engine_pauses(&mut self) {
        self.lose_messages();
        self.steps.push(Step::Pause(self.flow.from, ms(400)));
        self.sleep_up_to(ms(10));
        self.reset();
        self.steps.push(Step::Sleep(ms(250)));
        self.send_few();
        self.steps.push(Step::Sleep(ms(200)));
    }

    /// The sender has got `Full` or waits in `Peers::send`, and the close has much to write.
    fn close_with_full_queue(&mut self) {
        self.fill_queue();
        let reopen = self.close();
        self.act_during_close();
        if self.random.random_ratio(1, 4) {
            self.reset();
        }
        self.steps.push(reopen);
    }

    /// The queue fills while it waits for the peer's first link. No connection closes, and the sender must still get `Room`.
    fn close_before_first_link(&mut self, can_move: bool) {
        let FlowId { from: by, to: peer, .. } = self.flow;
        let count = self.setup.member(by).queued_messages_max() + 10;
        self.steps.extend([
            Step::RemovePeer { by, peer },
            Step::Sleep(ms(20)),
            Step::Congest(by, peer, ms(300)),
            Step::AddPeer { by, peer },
            Step::Send { flow: self.flow, count, size: SIZE_MIN },
            Step::AwaitSender(self.flow),
        ]);
        match self.random.random_range(0..4) {
            0 => self.steps.extend([Step::Stop(by, Stopper::OneThread), Step::Restart(by)]),
            1 if can_move => self.steps.push(Step::MovePeer { by, peer }),
            _ => self.steps.extend([Step::RemovePeer { by, peer }, Step::AddPeer { by, peer }]),
        }
    }

    /// A send overlaps the call that closes.
    fn close_during_sends(&mut self) {
        self.steps.push(Step::Send { flow: self.flow, count: 2_000, size: SIZE_MIN });
        self.sleep_up_to(ms(5));
        let reopen = self.close();
        self.steps.push(reopen);
    }

    /// The core learns of a broken link and of the close in either order.
    fn close_after_reset(&mut self) {
        self.lose_messages();
        self.reset();
        if self.random.random() {
            self.sleep_up_to(Duration::from_micros(300));
        }
        let reopen = self.close();
        self.steps.push(reopen);
    }

    /// One stop closes the links, and the others find no peer. None may say that the messages were delivered.
    fn racing_stops(&mut self) {
        self.lose_messages();
        let stopper = pick(self.random, &[Stopper::OneThread, Stopper::TwoThreads]);
        self.steps.extend([Step::Stop(self.flow.from, stopper), Step::Sleep(ms(20))]);
        self.reset();
        self.steps.push(Step::Restart(self.flow.from));
    }

    /// The peer confirms nothing.
    fn close_towards_dark_peer(&mut self) {
        self.lose_messages();
        let reopen = self.close();
        self.sleep_up_to(ms(20));
        // Without a reset the close lasts until its timeout.
        if self.random.random_ratio(3, 4) {
            self.reset();
        }
        self.steps.push(reopen);
    }

    fn close_at_both_ends(&mut self) {
        self.burst(self.flow);
        self.burst(self.flow.reversed());
        self.sleep_up_to(ms(5));
        let reopen_sender = self.close();
        self.flow = self.flow.reversed();
        self.sleep_up_to(ms(2));
        let reopen_receiver = self.close();
        self.steps.extend([reopen_sender, reopen_receiver]);
    }

    fn moves(&mut self) {
        if self.random.random() {
            self.fill_queue();
        } else {
            self.lose_messages();
        }
        for _ in 0..self.random.random_range(1..=3) {
            self.steps.push(Step::MovePeer { by: self.flow.from, peer: self.flow.to });
        }
        self.send_few();
        self.sleep_up_to(ms(20));
        match self.random.random_range(0..4) {
            0 => {
                let reopen = self.close();
                self.reset();
                self.steps.push(reopen);
            }
            _ => self.reset(),
        }
    }

    fn injected_fault(&mut self) {
        let delay = Fault::Delay { min: ms(1), max: ms(30) };
        let faults = [Fault::Cut, Fault::Drop { probability: 0.2 }, delay, Fault::Pause, Fault::Disconnect];
        let fault = pick(self.random, &faults);
        let FlowId { from, to, .. } = self.flow;
        let (by, peer, side) = pick(self.random, &[(from, to, Side::Sending), (to, from, Side::Receiving)]);
        // A disconnect of one side would replace the links with etcd's streams.
        let side = (fault != Fault::Disconnect).then_some(side);
        self.burst(self.flow);
        self.steps.push(Step::Inject { by, peer, fault, side });
        self.burst(self.flow);
        self.request(self.flow);
        self.sleep_up_to(ms(60));
        self.steps.push(Step::RemoveFaults(by));
        self.send_few();
    }

    fn healthy_close(&mut self) {
        // The first step repairs the cluster. The second is quick, and shows that the cluster is healthy.
        self.steps.extend([Step::Settle, Step::Settle]);
        self.request(self.flow.reversed());
        self.steps.push(Step::Congest(self.flow.from, self.flow.to, ms(40)));
        self.burst(self.flow);
        self.steps.push(Step::AwaitSender(self.flow));
        let reopen = self.close();
        self.act_during_close();
        self.steps.extend([Step::ExpectDelivered(self.flow.from), reopen]);
    }

    /// Stops the sender, or removes the receiver from it. Returns the step that undoes that.
    fn close(&mut self) -> Step {
        let FlowId { from: by, to: peer, .. } = self.flow;
        if self.random.random_ratio(1, 3) {
            self.steps.push(Step::RemovePeer { by, peer });
            return Step::AddPeer { by, peer };
        }
        let stopper = pick(self.random, &[Stopper::OneThread, Stopper::TwoThreads, Stopper::Engine]);
        self.steps.push(Step::Stop(by, stopper));
        Step::Restart(by)
    }

    fn act_during_close(&mut self) {
        match self.random.random_range(0..5) {
            0 => self.steps.push(Step::Flush(self.flow.from)),
            1 => self.steps.push(Step::Respond(self.flow.from)),
            2 => self.request(self.flow.reversed()),
            3 => self.send_few(),
            _ => {}
        }
    }

    /// The burst is larger than the buffers of the sockets.
    fn fill_queue(&mut self) {
        self.request(self.flow.reversed());
        self.sleep_up_to(ms(5));
        if self.random.random() {
            self.steps.push(Step::Congest(self.flow.from, self.flow.to, ms(200)));
        } else {
            self.steps.push(Step::Pause(self.flow.to, ms(200)));
        }
        self.steps.push(Step::Send { flow: self.flow, count: 200, size: 64 << 10 });
        self.steps.push(Step::AwaitSender(self.flow));
    }

    /// The messages are written, and never arrive.
    fn lose_messages(&mut self) {
        self.steps.push(Step::Blackhole(self.flow.from, self.flow.to));
        self.send_few();
        self.steps.extend([Step::AwaitSender(self.flow), Step::Flush(self.flow.from)]);
    }

    fn burst(&mut self, flow: FlowId) {
        let shapes = [(3, 64), (1_000, 24), (300, 1_500), (40, 130_000), (4, 1 << 20), (1, SIZE_MAX)];
        let (count_max, size_max) = pick(self.random, &shapes);
        let count = self.random.random_range(1..=count_max);
        let size = self.random.random_range(SIZE_MIN..=size_max);
        self.steps.push(Step::Send { flow, count, size });
    }

    fn send_few(&mut self) {
        self.steps.push(Step::Send { flow: self.flow, count: 3, size: 100 });
    }

    fn request(&mut self, flow: FlowId) {
        let count = self.random.random_range(1..=8);
        let size = pick(self.random, &[SIZE_MIN, 500, 70_000]);
        self.steps.push(Step::Request { flow, count, size });
    }

    fn reset(&mut self) {
        self.steps.push(Step::Reset(self.flow.from, self.flow.to));
    }

    fn sleep_up_to(&mut self, time: Duration) {
        let micros = self.random.random_range(0..time.as_micros() as u64);
        self.steps.push(Step::Sleep(Duration::from_micros(micros)));
    }
}
