//! The library's messages name its calls. This gives them the names of the commands that the cluster has.

const COMMANDS: [(&str, &str); 9] = [
    ("`Shards::declare_lost`", "`recover-shard --lost`"),
    ("`Shard::recover`", "`recover-shard`"),
    ("`status()`", "`raftring-ctl status`"),
    ("`Status::shards` of each member", "`raftring-ctl status`"),
    ("`ended()` returns", "its log says"),
    ("`cancel_removal`", "`cancel-removal`"),
    ("use `Shard::query`, or a member that `Shard::status` lists", "it has moved"),
    ("`Layout::spread`", "spread shards"),
    ("or resume them", "or run `resume-moves`"),
];

/// A message ends with the cures for a lost majority, which begin with these words.
const RECOVERY: &str = "see `recover`";

/// The kind of a cluster, which decides what commands it has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Layout {
    NoShards,
    Everywhere,
    Spread,
}

pub(crate) fn for_operators(message: &str, layout: Layout) -> String {
    let cure = match layout {
        Layout::NoShards => RECOVERY,
        Layout::Everywhere => "restore a backup",
        Layout::Spread => "restore a backup; if only shards have lost their majority, see `recover-shard`",
    };
    let mut message = message
        .split_once(RECOVERY)
        .map_or_else(|| message.to_owned(), |(cause, _)| format!("{cause}{cure}"));
    if layout == Layout::Everywhere {
        message = message.replace("take it back with `cancel_removal` first", "wait until it is over");
    }
    COMMANDS.iter().fold(message, |message, (call, command)| message.replace(call, command))
}

#[cfg(test)]
mod tests {
    use raftring_member::Refusal::{
        Ended, NoLeader, NoMajorityInShard, NoReplica, NotAMember, NotAVoter, NotSpread, RemovalPending,
    };

    use super::*;

    #[test]
    fn no_refusal_recommends_a_call_that_shards_lack() {
        for refusal in [NoLeader, RemovalPending("http://a:1".to_owned())] {
            let message = for_operators(&refusal.to_string(), Layout::Everywhere);
            assert!(!message.contains("recover") && !message.contains("cancel"), "{message}");
        }
        assert!(for_operators(&NoLeader.to_string(), Layout::Spread).ends_with("`recover-shard`"));
        assert!(for_operators(&NoLeader.to_string(), Layout::NoShards).ends_with("`recover`"));
    }

    #[test]
    fn no_refusal_names_a_call_of_the_library() {
        let pending = RemovalPending("http://a:1".to_owned());
        for refusal in
            [Ended, NoLeader, NoMajorityInShard(1), NoReplica, NotAMember, NotAVoter, NotSpread, pending]
        {
            for layout in [Layout::NoShards, Layout::Everywhere, Layout::Spread] {
                let message = for_operators(&refusal.to_string(), layout);
                assert!(!message.contains("::") && !message.contains(['_', '(']), "{message}");
            }
        }
    }
}
