//! Engines that come and go. Their IDs and addresses change, so these runs have their own small world, without a ledger.

use std::mem::take;
use std::task::Waker;

use raftring::internals::simulation::{Member, SimulatedSocket, ThreadInputs, advance, now};
use raftring::{Bytes, Config, Input, MemberId, Peers, UnreachableReason};

use crate::chance::ms;
use crate::socket::{DEAD_PORT, KERNEL, Socket, address, turn};
use crate::wire::{Fault, network};

struct Process {
    host: usize,
    member: Member,
    peers: Peers,
    inputs: ThreadInputs<()>,
    taken: Vec<Input>,
    is_busy: bool,
}

fn url(host: usize) -> [String; 1] {
    [format!("http://{}", address(host, 2380))]
}

impl Process {
    fn start(host: usize, id: u64, cluster: u64) -> Self {
        let mut config = Config::new(id, cluster);
        config.allow_plaintext = true;
        config.peer_urls = url(host).into();
        config.probe_interval = None;
        let mut engine = None;
        let member = Member::start(KERNEL, None, |cores| {
            engine.insert(ThreadInputs::start(config, cores, Waker::noop().clone())).0.transport().clone()
        });
        let (peers, inputs) = engine.expect("it has started");
        Self { host, member, peers, inputs, taken: Vec::new(), is_busy: false }
    }

    fn with_peer(self, id: u64, host: usize) -> Self {
        self.peers.add_peer(id, url(host)).expect("it is valid");
        self
    }

    fn step(&mut self) {
        turn(self.host, &self.member, || ());
        if self.is_busy {
            return;
        }
        self.taken.extend(std::iter::from_fn(|| self.inputs.0.try_recv().ok()));
        self.peers.flush();
    }

    fn reasons(&self) -> Vec<UnreachableReason> {
        let reason =
            |input: &Input| if let Input::Unreachable { reason, .. } = input { Some(*reason) } else { None };
        self.taken.iter().filter_map(reason).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.member.exit();
    }
}

/// The number of such inputs in the last run.
macro_rules! count {
    ($process:expr, $input:pat) => {
        $process.taken.iter().filter(|input| matches!(input, $input)).count()
    };
}

fn run<const N: usize>(time_ms: u64, mut processes: [&mut Process; N]) {
    processes.iter_mut().for_each(|process| process.taken.clear());
    let until = now() + ms(time_ms);
    while advance(ms(1), 0) < until {
        processes.iter_mut().for_each(|process| process.step());
    }
}

fn pair([one, two]: [u64; 2]) -> [Process; 2] {
    let mut pair = [Process::start(0, one, 7).with_peer(two, 1), Process::start(1, two, 7).with_peer(one, 0)];
    run(1_500, pair.each_mut());
    pair
}

#[test]
fn a_restart_elsewhere_is_connected_at_once_and_a_reconnect_is_no_restart() {
    let [mut one, mut two] = pair([1, 2]);
    network(|network| (0..network.connections.len()).for_each(|it| network.inject(it, Fault::Reset)));
    run(2_000, [&mut one, &mut two]);
    assert_eq!([count!(one, Input::Connected { .. }), count!(one, Input::Restarted { .. })], [2, 0]);
    // The former process has lost its power, so its links are still up.
    network(|network| network.is_silent[1] = true);
    run(50, [&mut one, &mut Process::start(2, 2, 7).with_peer(1, 0)]);
    let first = one.taken.iter().find(|input| !matches!(input, Input::Loss { .. }));
    assert!(matches!(first, Some(Input::Restarted { peer: MemberId(2) })), "{:?}", one.taken);
    assert_eq!([count!(one, Input::Connected { .. }), count!(one, Input::Restarted { .. })], [2, 1]);
}

/// The kernel of the former process still accepts the probe, which gets more time for that.
#[test]
fn the_successor_of_a_frozen_process_waits_half_a_second() {
    let [mut one, _frozen] = pair([1, 2]);
    let mut successor = Process::start(2, 2, 7).with_peer(1, 0);
    run(450, [&mut one, &mut successor]);
    assert_eq!(count!(one, Input::Restarted { .. }), 0);
    run(100, [&mut one, &mut successor]);
    assert_eq!(count!(one, Input::Restarted { .. }), 1);
}

#[test]
fn a_removed_member_learns_of_it_and_stays_out_until_it_is_added() {
    let [mut one, mut two] = pair([1, 2]);
    one.peers.remove_peer(2);
    run(15_000, [&mut one, &mut two]);
    assert_eq!(count!(two, Input::Removed { by: MemberId(1) }), 2);
    assert_eq!(count!(one, Input::Unknown { .. } | Input::Connected { .. }), 0);
    run(100, [&mut one.with_peer(2, 1), &mut two]);
    assert_eq!(count!(two, Input::Connected { .. }), 2);
}

#[test]
fn a_dial_before_the_removal_is_not_reported_after_it() {
    let mut one = Process::start(0, 1, 7);
    let mut two = Process::start(1, 2, 7).with_peer(1, 0);
    one.is_busy = true;
    run(500, [&mut one, &mut two]);
    one.peers.remove_peer(2);
    one.is_busy = false;
    run(500, [&mut one, &mut two]);
    assert!(one.taken.is_empty(), "{:?}", one.taken);
}

#[test]
fn each_address_takes_effect_and_its_fault_is_named_once() {
    let mut one = Process::start(0, 1, 7);
    let mut stranger = Process::start(1, 2, 7);
    let mut foreigner = Process::start(2, 2, 8);
    for (urls, reason) in [
        ([format!("http://{}", address(1, DEAD_PORT))], UnreachableReason::Down),
        (url(1), UnreachableReason::NotAdded),
        (url(2), UnreachableReason::WrongCluster),
    ] {
        one.peers.add_peer(2, urls).expect("it is valid");
        run(2_000, [&mut one, &mut stranger, &mut foreigner]);
        assert_eq!(one.reasons(), [reason]);
    }
    one.peers.add_peer(2, url(1)).expect("it is valid");
    run(500, [&mut one, &mut stranger]);
    assert!(count!(stranger, Input::Unknown { .. }) > 0, "the pause for the wrong cluster ends with its URL");
}

#[test]
fn a_question_is_answered_or_declined_or_times_out() {
    let mut seed = Process::start(0, 1, 7);
    let ask = |bytes: usize| {
        let client = Socket(network(|network| network.connect(1, 0)));
        let head = format!("POST /raft/question HTTP/1.1\r\nHost: seed\r\nContent-Length: {bytes}\r\n\r\n");
        client.send(&Bytes::from(head + &"?".repeat(bytes)).into()).expect("there is room");
        client
    };
    let clients = [1, 2, 3, 16_385].map(ask);
    run(100, [&mut seed]);
    let mut unanswered = Vec::new();
    for input in take(&mut seed.taken) {
        let Input::Question { body, responder, .. } = input else { panic!("{input:?}") };
        match body.len() {
            1 => responder.respond("welcome"),
            2 => drop(responder),
            _ => unanswered.push(responder),
        }
    }
    run(7_500, [&mut seed]);
    let status = |client: Socket| {
        let mut line = [0; 12];
        client.receive(&mut line, false).expect("a response");
        String::from_utf8_lossy(&line[9..]).into_owned()
    };
    assert_eq!(clients.map(status), ["200", "500", "503", "413"]);
}
