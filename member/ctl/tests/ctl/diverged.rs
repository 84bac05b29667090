//! What a member serves after a check has found that its state differs.

use std::assert_matches;
use std::fs;
use std::io::{self, BufRead, Read as _, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering::SeqCst;

use raftring_member::{Entry, Error, Layout, Member, Refusal, StateMachine};
use raftring_testkit::wait_for;
use serde_json::json;

use crate::fixtures::{Site, has};
use crate::sharded::start_with;

const REFUSED: Error = Error::Refused(Refusal::DifferentReplica);

/// Counts the writes, and adds `step` for each.
struct Counter {
    count: u64,
    step: u64,
}

impl StateMachine for Counter {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        self.count += self.step;
        self.count.to_string().into()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.count.to_le_bytes())
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut count = [0; 8];
        from.read_exact(&mut count)?;
        Ok(Self { count: u64::from_le_bytes(count), ..self })
    }

    fn digest(&self) -> Option<u64> {
        Some(self.count)
    }
}

/// The whole response to `GET /readyz`.
fn probe(site: &Site, at: usize) -> String {
    let mut stream = TcpStream::connect(site.url(at).trim_start_matches("http://")).expect("a connection");
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").expect("a request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn a_member_that_differs_gives_no_answer_and_is_not_ready_until_it_has_rejoined() {
    let site = Site::new();
    let start = |at: usize, step| {
        Member::start(site.path(&at.to_string()), site.config(at, 3), Counter { count: 0, step })
    };
    let members = [start(0, 1), start(1, 1), start(2, 2)].map(|start| start.wait().expect("it starts"));
    let [right, _other, wrong] = members;
    assert_eq!(wrong.submit("").wait(), Ok(b"2".into()));
    has(&site.expect(7, "check"), &format!("the state differs at {}", site.url(2)));

    assert_eq!(wrong.read(|it| it.count).wait(), Err(REFUSED));
    assert_eq!(wrong.read_stale(|it| it.count).wait(), Err(REFUSED));
    assert_eq!(wrong.write("").wait(), Err(REFUSED));
    assert_eq!(wrong.submit("").wait(), Err(REFUSED));
    assert_matches!(wrong.backup().wait(), Err(Error::Refused(Refusal::DifferentReplica)));
    assert_eq!(right.read(|it| it.count).wait(), Ok(1));
    has(&probe(&site, 2), " 503 ");
    has(&probe(&site, 2), "rebuild the replicas");

    // The member still takes snapshots and answers checks, and a backup goes to another member.
    site.expect(0, "snapshot");
    let checked = site.json(7, &format!("check -e {}", site.url(2)));
    assert_eq!(
        (&checked["complete"], &checked["checks"][0]["different"]),
        (&json!(true), &json!([site.url(2)]))
    );
    assert_ne!(site.json(0, &format!("backup file -e {}", site.url(2)))["member"], site.url(2));

    drop(wrong);
    has(&site.expect(1, "compare 2"), "its state differs from the others");
    fs::remove_dir_all(site.path("2")).expect("it is deleted");
    let rejoined = start(2, 1).wait().expect("it rejoins");
    assert_eq!(rejoined.read(|it| it.count).wait(), Ok(1));
    site.expect(0, &format!("wait --ready -e {}", site.url(2)));
}

#[test]
#[ignore = "long"]
fn a_replica_that_differs_refuses_local_calls_and_its_member_relays_the_others() {
    for shards in [1, 2] {
        let site = Site::new();
        let members = start_with(&site, "data", 0..3, Layout::everywhere(shards), |_, _| {});
        let shard = members[2].shards.all().next().expect("a shard");
        let replica = shard.local().expect("a replica");
        members[2].faults.adds_noise.store(true, SeqCst);
        shard.submit("a").wait().expect("a write");
        assert_eq!(replica.read(|part| part.0.clone()).wait(), Ok(b"a~".into()));
        site.expect(7, "check");
        assert_eq!(replica.read(|_| ()).wait(), Err(REFUSED));
        let response =
            wait_for("the probe says so", || Some(probe(&site, 2)).filter(|it| it.contains("differ")));
        has(&response, if shards == 1 { " 503 " } else { " 200 " });

        assert_eq!(replica.read_stale(|_| ()).wait(), Err(REFUSED));
        assert_matches!(replica.backup().wait(), Err(Error::Refused(Refusal::DifferentReplica)));
        shard.submit("b").wait().expect("a write");
        assert_eq!(shard.query("").wait(), Ok(b"ab".into()));
    }
}
