use super::*;
use crate::raftpb::MessageType;

const MS: Duration = Duration::from_millis(1);
const ROOM: usize = 4_096;

fn lists() -> WaitingLists {
    WaitingLists::new(false, Duration::from_secs(5))
}

const fn group(id: u64) -> Destination {
    Destination::Group { group: GroupId(id), replica: MemberId(id), kind: StreamKind::Msgapp }
}

/// Adds appends to the list of a group that takes none. Returns how many are dropped.
fn add(lists: &mut WaitingLists, id: u64, now: Instant, count: usize) -> usize {
    let append = Message { r#type: Some(MessageType::MsgApp as i32), ..Message::default() };
    lists.offer(group(id), now, &mut vec![append; count], |_| ());
    lists.settle_group(group(id), now, None).total()
}

/// Offers what is due to groups that take up to `count` messages each. Returns how many each has taken.
fn offer_due(lists: &mut WaitingLists, now: Instant, count: usize) -> Vec<usize> {
    let due = lists.due_groups(now);
    let offer = |to| {
        let taken = lists.offer(to, now, &mut Vec::new(), |all| drop(all.drain(..count.min(all.len()))));
        assert_eq!(lists.settle_group(to, now, Some(taken.messages)).total(), 0);
        taken.messages
    };
    due.into_iter().map(offer).collect()
}

#[test]
fn a_group_that_takes_nothing_is_offered_its_messages_less_and_less_often() {
    let mut lists = lists();
    let mut now = Instant::now();
    add(&mut lists, 1, now, 5);
    for interval in [1, 2, 4, 8, 16, 32, 50, 50] {
        assert_eq!(lists.next_offer(now), Some(now + interval * MS));
        assert!(offer_due(&mut lists, now, 0).is_empty());
        now += interval * MS;
        // What arrives meanwhile changes nothing.
        add(&mut lists, 1, now, 0);
        assert_eq!(offer_due(&mut lists, now, 0), [0]);
    }
    now += 50 * MS;
    add(&mut lists, 2, now, 1);
    assert_eq!(offer_due(&mut lists, now, 4), [4]);
    assert_eq!(offer_due(&mut lists, now + MS, 4), [1, 1]);
    assert_eq!((lists.next_offer(now), lists.of_groups), (None, Backlog::default()));
}

#[test]
fn groups_share_the_room_of_one_stream_and_each_leaves_half_of_it_to_others() {
    let mut lists = lists();
    let now = Instant::now();
    let kept = Vec::from_iter((1..=20).map(|id| ROOM - add(&mut lists, id, now, ROOM)));
    assert_eq!(kept[..4], [2_048, 1_024, 512, 256]);
    assert!(kept.iter().sum::<usize>() <= ROOM);
    assert_eq!(add(&mut lists, 1, now, 10), 10, "it has its half");
    assert_eq!(lists.drain(StreamKind::Message).total(), kept.iter().sum::<usize>());
    assert_eq!(lists.next_offer(now), None);
}
