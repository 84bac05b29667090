//! Writes, queries and clients.

use raftring_member::{ClientId, Error, Layout, Refusal, WRITE_BYTES_MAX};

use super::{
    LAYOUT, ONE_THREAD, SHARDS, THREE_THREADS, assert_all_have, query, retry, shard, start, write_to_all,
};
use crate::cluster::together;

#[test]
#[ignore = "long"]
fn every_member_writes_and_queries_and_each_shard_keeps_the_order_of_the_calls() {
    let cluster = start(3, THREE_THREADS);
    let words = |at, shard| Vec::from_iter((0..30).map(|number| format!("{at}-{shard}-{number}")));
    together::<_, 3>(|at| {
        let writes = cluster
            .member(at)
            .all()
            .map(|shard| Vec::from_iter(words(at, shard.number()).into_iter().map(|word| shard.write(word))));
        for (number, writes) in (0..).zip(Vec::from_iter(writes)) {
            let answers = writes.into_iter().map(|write| write.wait().expect("a write"));
            let places = answers.map(|it| String::from_utf8_lossy(&it).parse().expect("a number"));
            let places: Vec<usize> = places.collect();
            // Another member has these writes at once, at the places that their answers name.
            let list = query(&shard(cluster.member((at + 1) % 3), number), "");
            let list = Vec::from_iter(list.split(' '));
            assert_eq!(Vec::from_iter(places.iter().map(|place| list[place - 1])), words(at, number));
            assert!(places.is_sorted(), "{places:?}");
        }
    });
    for number in 0..SHARDS {
        let lists = [0, 1, 2].map(|at| query(&shard(cluster.member(at), number), ""));
        assert!(lists[0].split(' ').count() == 90 && lists.iter().all(|it| *it == lists[0]), "{lists:?}");
        let replica = shard(cluster.member(2), number).local().expect("a replica");
        assert_eq!(retry(|| replica.read(|list| list.words.join(" "))), lists[0]);
        assert_eq!(replica.read_stale(|list| list.words.len()).wait(), Ok(90));
    }
}

#[test]
fn the_shard_of_a_key_is_its_crc_32_modulo_the_number_of_shards() {
    let checksums: [(&str, u32); 4] = [
        ("", 0),
        ("a", 0xe8b7_be43),
        ("123456789", 0xcbf4_3926),
        ("The quick brown fox jumps over the lazy dog", 0x414f_a339),
    ];
    for count in [1, 13, 16] {
        let cluster = start(1, Layout::everywhere(count));
        assert!(cluster.member(0).all().map(|shard| shard.number()).eq(0..count));
        for (key, checksum) in checksums {
            assert_eq!(u32::from(cluster.member(0).of(key).number()), checksum % u32::from(count), "{key}");
        }
    }
}

#[test]
#[ignore = "long"]
fn one_client_writes_once_to_all_shards_at_any_member_and_after_restarts() {
    let mut cluster = start(3, ONE_THREAD);
    let client = retry(|| cluster.member(0).new_client());
    // One counter serves all shards.
    let number_in = |shard: u16| u64::from(shard) + 2;
    for shard in cluster.member(1).all() {
        assert_eq!(shard.write_once(client, number_in(shard.number()), "once").wait(), Ok(b"1".into()));
    }
    (0..3).for_each(|at| cluster.stop(at).expect("a stop"));
    (0..3).for_each(|at| cluster.restart(at).expect("a restart"));
    for shard in cluster.member(2).all() {
        let number = number_in(shard.number());
        assert_eq!(shard.write_once(client, number, "again").wait(), Err(Error::AppliedBefore));
        assert_eq!(shard.write_once(client, number - 1, "old").wait(), Err(Refusal::OldNumber.into()));
        assert_eq!(shard.write_once(client, 100, "next").wait(), Ok(b"2".into()));
    }
    assert_ne!(retry(|| cluster.member(2).new_client()), client);
    assert_all_have(cluster.member(0), "once next");
}

#[test]
fn an_invalid_call_fails_alone() {
    let cluster = start(1, LAYOUT);
    let (member, large) = (cluster.member(0), vec![0; WRITE_BYTES_MAX + 1]);
    let (shard, client) = (member.of("key"), retry(|| member.new_client()));
    for invented in [ClientId(0), ClientId(client.0 + 1_000), ClientId(u64::MAX)] {
        assert_eq!(
            shard.write_once(invented, 1, "no").wait(),
            Err(Refusal::UnknownClient.into()),
            "{invented:?}"
        );
    }
    for call in [shard.write(&*large), shard.write_once(client, 1, &*large), shard.query(&*large)] {
        assert_eq!(call.wait(), Err(Refusal::TooLarge.into()));
    }
    assert_eq!(shard.query("panic").wait(), Err(Refusal::Panicked.into()));
    write_to_all(member, "valid");
    assert_all_have(member, "valid");
}
