//! `Transport::broadcast` over real sockets. The simulator compares it with `send`, under faults.

use std::sync::mpsc;

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Config, Cores, CoresConfig, DropReason, Event, Sent};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, app, disable_timeouts, normalised, peer_stats};

/// The IDs take one to ten bytes in protobuf.
const FOLLOWERS: [u64; 4] = [2, 300, 1 << 40, u64::MAX];

struct Cluster {
    leaders_cores: Cores,
    /// Only the first follower runs on these.
    cores_of_first: Cores,
    leader: Member,
    followers: Vec<Member>,
}

impl Cluster {
    /// The leader's peers are on all of its cores.
    fn start(adjust: impl Fn(&mut Config)) -> Self {
        let [leaders_cores, cores_of_first, others] =
            [2, 1, 1].map(|count| Cores::start(&CoresConfig::unpinned(count)).expect("cores start"));
        let member = |id, cores| {
            Member::start(id, cores, ([127, 0, 0, 1], 0).into(), |config| {
                disable_timeouts(config);
                adjust(config);
            })
        };
        let leader = member(1, &leaders_cores);
        let followers = Vec::from(
            FOLLOWERS.map(|id| member(id, if id == FOLLOWERS[0] { &cores_of_first } else { &others })),
        );
        for follower in &followers {
            leader.add(follower);
            follower.add(&leader);
        }
        for member in followers.iter().chain([&leader]) {
            let streams = if member.id == 1 { 4 * FOLLOWERS.len() } else { 4 };
            let is_up = |event: &Event| matches!(event, Event::StreamUp { .. });
            wait_until("all streams are up", || member.application.count(is_up) >= streams);
        }
        Self { leaders_cores, cores_of_first, leader, followers }
    }

    fn expect(&self, messages: &[Message]) {
        self.followers.iter().for_each(|follower| expect(follower, messages));
    }
}

fn expect(follower: &Member, messages: &[Message]) {
    for message in messages {
        let got = follower.application.next(PATIENCE).expect("it arrives").message;
        let wanted = Message { to: Some(follower.id), ..message.clone() };
        assert!(normalised(got) == normalised(wanted), "append {} at {}", message.index(), follower.id);
    }
}

/// An append without a receiver, whose entries have these sizes.
fn append(index: u64, sizes: &[usize]) -> Message {
    let entry = |(index, &size): (u64, &usize)| Entry {
        r#type: Some(0),
        term: Some(1),
        index: Some(index),
        data: Some(vec![index as u8; size].into()),
    };
    Message { to: None, entries: (index + 1..).zip(sizes).map(entry).collect(), ..app(index + 1, 1) }
}

/// Runs, appends that are copied or referenced, appends that span blocks, and appends that are protobuf.
fn every_form() -> Vec<Message> {
    let mut messages = Vec::from_iter((0..200).map(|index| append(index, &[64])));
    let sizes: [&[usize]; 6] = [&[], &[1], &[1_000; 3], &[5_000, 10], &[1_000; 200], &[300_000]];
    for context in [None, Some("contexts".into())] {
        for to in [None, Some(2), Some(u64::MAX)] {
            messages.extend(sizes.map(|sizes| Message {
                to,
                context: context.clone(),
                ..append(200, sizes)
            }));
        }
    }
    messages
}

#[test]
fn every_form_of_append_arrives_from_a_thread_and_from_a_core() {
    // The last follower has etcd's streams, like an etcd member.
    let cluster = Cluster::start(|config| config.links &= config.id.0 != u64::MAX);
    let messages = every_form();
    let sent = cluster.leader.transport().broadcast(&FOLLOWERS, &messages);
    assert_eq!(sent, Sent { accepted: FOLLOWERS.len() * messages.len(), dropped: 0 });
    cluster.expect(&messages);

    let leader = cluster.leader.transport().clone();
    let task = || async move { _ = leader.broadcast(&FOLLOWERS, &every_form()) };
    cluster.leaders_cores.spawn(0, task).expect("a core");
    cluster.expect(&messages);
}

#[test]
fn appends_keep_their_order_beside_other_calls() {
    let cluster = Cluster::start(|_| ());
    let messages = Vec::from_iter((0..300).map(|index| append(index, &[700])));
    for (number, some) in messages.chunks(3).enumerate() {
        if number % 3 == 0 {
            let copies = |message: &Message| FOLLOWERS.map(|to| Message { to: Some(to), ..message.clone() });
            cluster.leader.transport().send(some.iter().flat_map(copies));
        } else {
            cluster.leader.transport().broadcast(&FOLLOWERS, some);
        }
    }
    cluster.expect(&messages);
}

#[test]
fn other_messages_take_their_own_way_and_each_refusal_is_reported() {
    let cluster = Cluster::start(|config| config.frames.frame_bytes_max = 1 << 20);
    let vote = Message { r#type: Some(MessageType::MsgVote as i32), ..append(7, &[]) };
    let with_gap = Message { index: Some(3), ..append(7, &[10]) };
    let of_another = Message { from: Some(9), ..append(7, &[10]) };
    let messages = [vote, with_gap, of_another, append(7, &[2 << 20])];
    // Member 0 is skipped, and member 5 is unknown.
    let sent = cluster.leader.transport().broadcast(&[0, 2, 5_u64], &messages);
    assert_eq!(sent, Sent { accepted: 1, dropped: 3 + 4 });
    expect(&cluster.followers[0], &messages[..1]);
    for wanted in
        [DropReason::GapInEntries, DropReason::WrongFrom, DropReason::TooLarge, DropReason::UnknownPeer]
    {
        let is_wanted = |event: &Event| matches!(event, Event::Dropped { reason, .. } if *reason == wanted);
        wait_until("the drop is reported", || cluster.leader.application.saw(is_wanted));
    }
}

#[test]
fn a_follower_that_reads_nothing_pins_little_memory_and_holds_up_no_other() {
    /// Two writes, each with 4 MiB of shared blocks and 1 MiB of its own, and the blocks of the other links.
    const PINNED_BYTES_MAX: usize = 12 << 20;
    let cluster = Cluster::start(|config| config.lane_messages_max = 256);
    let [stalled, others @ ..] = &cluster.followers[..] else { unreachable!("there are followers") };
    let (_resume, resumed) = mpsc::channel::<()>();
    cluster
        .cores_of_first
        .spawn(0, move || async move { resumed.recv().unwrap_or_default() })
        .expect("a core");
    let leader = cluster.leader.transport();
    // Each call takes a block of 64 KiB for 4 KiB.
    let calls = (0..).map(|index| [append(index, &[1_000; 4])]);
    for messages in calls {
        let sent = leader.broadcast(&FOLLOWERS, &messages);
        others.iter().for_each(|follower| expect(follower, &messages));
        if sent.dropped > 0 {
            break;
        }
    }
    assert!(peer_stats(leader, stalled.id).msgapp.queued_messages > 0, "its encoder is full");
    let cores = 0..cluster.leaders_cores.count();
    let pinned: usize =
        cores.map(|core| cluster.leaders_cores.stats(core).expect("a core").blocks.out_bytes()).sum();
    assert!(pinned < PINNED_BYTES_MAX, "{pinned} bytes");
}
