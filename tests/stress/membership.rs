//! Many members at once join through one seed, are cloned, and are removed.

use std::thread;
use std::time::Instant;

use raftring::{
    Config, GetOptions, Input, Inputs, Listen, MemberId, Peers, Priority, UnreachableReason, blocking_ask,
};
use raftring_testkit::PATIENCE;

const SEED: u64 = 50;

fn start(id: u64) -> (Peers, Inputs, String) {
    let mut config = Config::new(id, 0x1001);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config.route_timeout = PATIENCE;
    let (peers, inputs) = Inputs::start(config).expect("it starts");
    let url = format!("http://{}", peers.local_addrs()[0]);
    (peers, inputs, url)
}

/// The seed adds and removes members on request. It returns the members that have had a clone.
fn run_seed(peers: &Peers, mut inputs: Inputs) -> Vec<MemberId> {
    let mut cloned = Vec::new();
    while let Some(input) = inputs.recv() {
        match input {
            Input::Question { body, responder, .. } => {
                match postcard::from_bytes(&body).expect("a question") {
                    (id, Some::<&str>(url)) => peers.add_peer(MemberId(id), [url]).expect("it is valid"),
                    (id, None) => _ = peers.remove_peer(id),
                }
                responder.respond(body);
            }
            Input::DuplicateId { peer, .. } => cloned.push(peer),
            _ => {}
        }
    }
    cloned
}

fn wait_for(processes: &mut [Inputs], is_awaited: impl Fn(Input) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !processes.iter_mut().any(|inputs| inputs.recv_timeout(crate::plan::ms(5)).is_ok_and(&is_awaited)) {
        assert!(Instant::now() < deadline, "the input never comes");
    }
}

fn come_and_go(id: u64, seed: &str) {
    let ask = |url: Option<&str>| {
        let question = postcard::to_vec(&(id, url)).expect("it serializes");
        assert_eq!(blocking_ask(seed, question.clone(), &GetOptions::within(PATIENCE)), Ok(question.into()));
    };
    let (first, inputs, url) = start(id);
    let (clone, inputs_of_clone, _) = start(id);
    let mut both = [inputs, inputs_of_clone];
    ask(Some(&url));
    first.add_peer(SEED, [seed]).expect("it is valid");
    wait_for(&mut both, |input| matches!(input, Input::Connected { priority: Priority::Bulk, .. }));
    clone.add_peer(SEED, [seed]).expect("it is valid");
    wait_for(&mut both[1..], |input| {
        matches!(input, Input::Unreachable { reason: UnreachableReason::DuplicateId, .. })
    });
    ask(None);
    for inputs in both {
        wait_for(&mut [inputs], |input| matches!(input, Input::Removed { by: MemberId(SEED) }));
    }
}

#[test]
#[ignore = "long"]
fn members_come_and_go_at_once() {
    let (peers, inputs, url) = start(SEED);
    let of_seed = peers.clone();
    let seed = thread::spawn(move || run_seed(&of_seed, inputs));
    let ids = Vec::from_iter((SEED - 12..=SEED + 12).filter(|id| *id != SEED));
    thread::scope(|scope| {
        for ids in ids.chunks(4) {
            scope.spawn(|| ids.iter().for_each(|id| come_and_go(*id, &url)));
        }
    });
    peers.stop();
    let cloned = seed.join().expect("no panic");
    assert!(ids.iter().all(|id| cloned.contains(&MemberId(*id))), "{cloned:?}");
}
