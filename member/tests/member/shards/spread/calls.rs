//! Calls at a member without a replica of the shard.

use std::io::{self, BufRead, Write};
use std::time::Duration;

use raftring_member::{ClientId, Entry, Error, Refusal, Sharded, StateMachine, WRITE_BYTES_MAX};
use raftring_testkit::{PATIENCE, eventually};

use super::{ONE_THREAD, SPREAD, THREE_THREADS, homes, start, start_around, start_with, url};
use crate::erased::ErasedShard;
use crate::shards::{Cluster, query, retry, shard, write_to};

#[test]
#[ignore = "long"]
fn relayed_calls_have_the_answers_and_refusals_of_local_ones() {
    for layout in [ONE_THREAD, THREE_THREADS] {
        let cluster = start(4, layout);
        let (homes, others) = homes(&cluster, 4, 2);
        let [near, far] = [homes[0], others[0]].map(|at| shard(cluster.member(at), 2));

        // They need several batches.
        let writes = Vec::from_iter((1..=3000).map(|number| (number, far.write(format!("w{number}")))));
        for (number, write) in writes {
            assert_eq!(write.wait(), Ok(number.to_string().into()));
        }
        assert_eq!(query(&near, "w300"), "w300 w3000");
        near.write("near").wait().expect("a write");
        let answers = ["near", "panic", "w2999"].map(|text| far.query(text)).map(|query| query.wait());
        assert_eq!(answers, [Ok("near".into()), Err(Refusal::Panicked.into()), Ok("w2999".into())]);

        let client = retry(|| cluster.member(homes[0]).new_client());
        assert_eq!(far.write_once(client, 5, "once").wait(), Ok("3002".into()));
        for shard in [&near, &far] {
            assert_eq!(shard.write_once(client, 5, "once").wait(), Err(Error::AppliedBefore));
            assert_eq!(shard.write_once(client, 4, "once").wait(), Err(Refusal::OldNumber.into()));
            let stranger = ClientId(client.0 + 1_000_000);
            assert_eq!(shard.write_once(stranger, 1, "once").wait(), Err(Refusal::UnknownClient.into()));
        }
        assert_eq!(query(&far, "once"), "once");

        eventually(|| far.status().leader == Some(url(&cluster, cluster.leader_of(2))));
        assert_eq!((far.status().committed, far.status().applied), (0, 0));
    }
}

#[test]
#[ignore = "long"]
fn a_relay_follows_an_election_and_refuses_writes_in_the_old_term() {
    let mut cluster = start(4, THREE_THREADS);
    let far = shard(cluster.member(homes(&cluster, 4, 1).1[0]), 1);
    let client = retry(|| cluster.member(0).new_client());
    let leader = cluster.leader_of(1);
    let term = retry(|| shard(cluster.member(leader), 1).leading());
    assert_eq!(far.write_in(term, "first").wait(), Ok("1".into()));
    assert!(matches!(far.deposed(term).wait_timeout(PATIENCE), Ok(Ok(()))), "it does not lead");

    cluster.crash(leader).expect("a crash");
    write_to(vec![far.clone()], client, "second");
    assert_ne!(cluster.leader_of(1), leader);
    assert_eq!(far.write_in(term, "late").wait(), Err(Refusal::Deposed.into()));
    assert_eq!(query(&far, ""), "first second");
}

#[test]
#[ignore = "long"]
fn leading_waits_until_a_replica_has_moved_here_and_leads() {
    let cluster = start(4, ONE_THREAD);
    let (homes, others) = homes(&cluster, 4, 0);
    let member = cluster.member(others[0]);
    let leading = shard(member, 0).leading();
    retry(|| shard(member, 0).write("relayed"));
    let leading = leading.wait_timeout(Duration::ZERO).expect_err("it has no replica");

    homes.into_iter().for_each(|at| retry(|| member.remove(&url(&cluster, at))));
    let term = leading.wait_timeout(PATIENCE).ok().and_then(Result::ok).expect("it leads");
    assert!((1..=shard(member, 0).status().term).contains(&term));
    assert_eq!(query(&shard(member, 0), ""), "relayed");
}

#[test]
#[ignore = "long"]
fn a_member_that_is_cut_off_answers_no_call_and_relays_again_afterwards() {
    let mut cluster: Cluster = start_with(4, SPREAD, |_, config| config.timeout = Duration::from_secs(1));
    let outsider = homes(&cluster, 4, 0).1[0];
    let far = shard(cluster.member(outsider), 0);
    let client = retry(|| cluster.member(outsider).new_client());
    cluster.partition(&[outsider]);
    let [write, read] = [far.write_once(client, 1, "word"), far.query("")].map(|call| call.wait());
    assert!(matches!(write, Err(Error::Unknown | Error::Refused(Refusal::NoLeader))), "{write:?}");
    assert_eq!(read, Err(Refusal::NoLeader.into()));

    cluster.heal();
    write_to(vec![far.clone()], client, "word");
    assert_eq!(query(&far, ""), "word");
}

/// Answers with the data of the call, as often as its first byte says.
struct Repeater;

impl Repeater {
    fn erased() -> ErasedShard {
        ErasedShard::shard(Self)
    }
}

impl StateMachine for Repeater {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        self.query(write.data)
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Repeater {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        query.repeat(query.first().copied().unwrap_or(0).into())
    }
}

#[test]
#[ignore = "long"]
fn empty_and_largest_calls_and_very_large_answers_are_relayed() {
    let cluster = start_around(Repeater::erased, 4, SPREAD, |_, config| {
        config.log_bytes = 64 << 20;
        config.election_timeout = Duration::from_secs(2);
    });
    let far = shard(cluster.member(homes(&cluster, 4, 0).1[0]), 0);
    let largest = vec![vec![1; WRITE_BYTES_MAX]];
    let one_answer_of_20_mib = vec![vec![160; 128 << 10]];
    let one_batch_of_answers = Vec::from_iter((200..204).map(|times| vec![times; 32 << 10]));
    for calls in [vec![Vec::new()], largest, one_answer_of_20_mib, one_batch_of_answers] {
        for is_query in [false, true] {
            let call = |data: &Vec<u8>| if is_query { far.query(&**data) } else { far.write(&**data) };
            for (data, answer) in calls.iter().zip(Vec::from_iter(calls.iter().map(call))) {
                let is_right = answer.wait().map(|answer| answer == Repeater.query(data));
                assert_eq!(is_right, Ok(true), "{} bytes, query: {is_query}", data.len());
            }
        }
    }
    assert_eq!(far.write(vec![1; WRITE_BYTES_MAX + 1]).wait(), Err(Refusal::TooLarge.into()));
    assert_eq!(far.query(vec![1; WRITE_BYTES_MAX + 1]).wait(), Err(Refusal::TooLarge.into()));
}

#[test]
#[ignore = "long"]
fn many_relayed_calls_with_large_answers_all_succeed() {
    const CALLS: usize = 600;
    let cluster = start_around(Repeater::erased, 4, SPREAD, |_, config| {
        config.election_timeout = Duration::from_secs(2)
    });
    let far = shard(cluster.member(homes(&cluster, 4, 0).1[0]), 0);
    // Each answer has about 1 MiB, and all together are larger than any response may be.
    let data = vec![255; 4 << 10];
    let answer_bytes = Repeater.query(&data).len();
    for call in Vec::from_iter((0..CALLS).map(|_| far.write(&*data))) {
        assert_eq!(call.wait().map(|answer| answer.len()), Ok(answer_bytes));
    }
}
