//! Releases without shards meet a member with shards.

use std::io::{self, BufRead, Write};
use std::time::Duration;

use raftring_member::{Config, Entry, Layout, Sharded, Shards, StateMachine};
use raftring_testkit::release::{V0_2, V0_3};

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::WithoutShards;

/// The last write.
#[derive(Default)]
struct Last(Vec<u8>);

impl StateMachine for Last {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        std::mem::replace(&mut self.0, write.data.into())
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.0)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        io::read_to_string(from).map(|text| Self(text.into()))
    }
}

impl Sharded for Last {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.clone()
    }
}

#[test]
#[ignore = "long"]
fn a_release_refuses_the_cluster_and_the_directory_of_a_member_with_shards() {
    for (old, _) in [V0_2, V0_3].into_iter().filter_map(builds) {
        let cluster = Cluster::without_members(WithoutShards, 3);
        let open = || {
            let mut config = Config::new("upgrade", &cluster.urls[0], &cluster.urls[..1]);
            config.timeout = Duration::from_secs(120);
            Shards::open(cluster.directory(0), config, Layout::everywhere(2), |_, _| Ok(Last::default()))
                .expect("a member")
        };
        let refuses = |at| {
            let message = cluster.failure(at, &old);
            assert!(message.contains("has a format that this release does not know"), "{message}");
        };
        let shards = open();
        shards.of("key").write("kept").wait().expect("a write");
        refuses(1);
        assert_eq!(shards.status().voters, cluster.urls[..1]);
        drop(shards);
        refuses(0);
        assert_eq!(open().of("key").query("").wait(), Ok(b"kept".into()));
    }
}
