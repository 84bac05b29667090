//! What 0.7.0 (576d24ff) has added.

use std::fmt::Debug;

use raftring_member::{Compression, Config, ReplicaKey, ShardHealth, Sharded, SharedDatabase};

variants!(Compression { Off, BetweenZones, All }..);
implements!(impl for Compression: Copy + Debug + Default + Eq + Send + Sync + Unpin);

fields!(Config { compression: Compression }..);

fields!(ShardHealth { kept: Vec<(String, u64)> }..);

// These methods have defaults, because the implementations for the earlier releases lack them.
fn frees_space<S: Sharded>(write: &[u8]) -> bool {
    S::frees_space(write)
}
function!(fn SharedDatabase::size[D: SharedDatabase](this: &D, key: ReplicaKey) -> Option<u64>);

#[test]
fn compression_is_off_by_default() {
    assert_eq!(Config::new("shop", "http://a:1", ["http://a:1"]).compression, Compression::Off);
    assert_eq!(Compression::default(), Compression::Off);
}
