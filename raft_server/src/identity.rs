//! The identity of this member, which is chosen at its first start.

use anyhow::{Context, Result, ensure};
use raftring::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use crate::addresses::have_same_addresses;
use crate::etcd::member::Member;
use crate::flags::{ClusterState, Flags};
use crate::log::Log;
use crate::logging;
use crate::member_client::MemberClient;

/// The advice for a member that has lost its log or its vote.
const ADVICE: &str = "remove it from the cluster and add it as a new one";

/// Stored in the log, as JSON. From then on the flags that chose it have no effect, as with etcd.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Identity {
    pub(crate) id: u64,
    pub(crate) cluster: u64,
    /// The members at the first start, sorted by id. They are contacted until the log has the membership.
    pub(crate) members: Vec<Member>,
    /// `members` are the initial members of a new cluster.
    #[serde(default)]
    pub(crate) is_founder: bool,
}

impl Identity {
    /// Loads the identity from the log. A new member chooses its identity, which [`begin`](Self::begin)
    /// persists.
    pub(crate) fn load_or_choose(log: &Log, flags: &Flags, client: &MemberClient) -> Result<Self> {
        if let Some(bytes) = log.identity() {
            logging::info(
                "the data directory already has a member: the flags for a new member have no effect",
            );
            return serde_json::from_slice(&bytes).context("the log has no valid member identity");
        }
        ensure!(log.is_new(), "the log has no member identity: the data directory is damaged; {ADVICE}");
        match flags.initial_cluster_state {
            ClusterState::New => Self::found(flags, client),
            ClusterState::Existing => Self::join(flags, client),
        }
    }

    /// The identity of an initial member of a new cluster.
    fn found(flags: &Flags, client: &MemberClient) -> Result<Self> {
        let members = sorted_by_id(flags.members()?)?;
        let own = members.iter().find(|member| member.attributes.name == flags.name);
        let id = own.context("this member is not in --initial-cluster")?.id;
        let ids: Vec<_> = members.iter().map(|member| MemberId(member.id)).collect();
        let cluster = ClusterId::compute(&ids);
        // A member that ran before and has lost its log would vote a second time. All other members are
        // asked, because some may not have applied the entry that says so yet.
        for other in members.iter().filter(|member| member.id != id) {
            if let Some((found, known)) = other.peer_urls.iter().find_map(|url| client.members(url).ok())
                && found == cluster
                && let Some(this) = known.iter().find(|member| member.id == id)
            {
                check_has_not_run(this)?;
            }
        }
        Ok(Self { id, cluster: cluster.0, members, is_founder: true })
    }

    /// The identity of a member that was added to a cluster.
    fn join(flags: &Flags, client: &MemberClient) -> Result<Self> {
        let own = flags.advertised_peer_urls();
        let named = flags.members()?;
        let others = named.iter().filter(|member| member.attributes.name != flags.name);
        let mut failed = None;
        for url in others.flat_map(|member| &member.peer_urls) {
            match client.members(url) {
                Ok((cluster, members)) => {
                    let this = find(&members, &own).with_context(|| {
                        format!(
                            "the cluster has no member at {own:?}: add it first, as with `etcdctl member add`"
                        )
                    })?;
                    // The names of the initial members are in the cluster's first entries.
                    let first_id = MemberId::compute(&this.peer_urls, &flags.initial_cluster_token, None);
                    ensure!(first_id == MemberId(this.id) || !this.is_started(), lost(this));
                    check_has_not_run(this)?;
                    return Ok(Self { id: this.id, cluster: cluster.0, members, is_founder: false });
                }
                Err(error) => failed = Some(error),
            }
        }
        let failed = failed.context("--initial-cluster names no other member")?;
        Err(failed.context("no member of the cluster answers"))
    }

    /// Persists the identity in the log. Call it when everything else that may fail because of a flag has
    /// succeeded.
    pub(crate) fn begin(&self, log: &mut Log) -> Result<()> {
        log.begin(serde_json::to_vec(self)?)
    }
}

/// Finds a member by the text of its URLs or, failing that, by their addresses.
fn find<'a>(members: &'a [Member], urls: &[String]) -> Option<&'a Member> {
    let by_text = members.iter().find(|member| member.peer_urls == urls);
    by_text.or_else(|| members.iter().find(|member| have_same_addresses(&member.peer_urls, urls)))
}

/// A member publishes its attributes as soon as it runs. A member that did so and has lost its log no longer
/// knows its vote or what it acknowledged.
fn check_has_not_run(this: &Member) -> Result<()> {
    ensure!(!this.has_run && this.attributes.client_urls.is_empty(), lost(this));
    Ok(())
}

fn lost(this: &Member) -> String {
    format!("member {:x} was in this cluster before, and its log is not here: {ADVICE}", this.id)
}

fn sorted_by_id(mut members: Vec<Member>) -> Result<Vec<Member>> {
    members.sort_by_key(|member| member.id);
    ensure!(members.iter().all(|member| member.id != 0), "a member's id is 0: choose another token");
    let are_unique = members.windows(2).all(|pair| pair[0].id != pair[1].id);
    ensure!(are_unique, "--initial-cluster has two members of the same URLs");
    Ok(members)
}

#[cfg(test)]
mod tests {
    use raftring::{Cores, CoresConfig};

    use super::*;

    fn client() -> MemberClient {
        MemberClient::new(Cores::start(&CoresConfig::unpinned(1)).expect("cores start"), None)
    }

    fn member(name: &str, url: &str) -> Member {
        Member::initial(name, vec![url.to_owned()], "token")
    }

    #[test]
    fn members_of_the_same_urls_are_refused() {
        assert!(sorted_by_id(vec![member("a", "http://a:1"), member("b", "http://a:1")]).is_err());
        let two = sorted_by_id(vec![member("a", "http://a:1"), member("b", "http://b:1")]).expect("two");
        assert!(two[0].id < two[1].id);
    }

    #[test]
    fn a_member_of_a_cluster_that_is_there_does_not_begin_while_nobody_answers() {
        use clap::Parser as _;
        let folder = tempfile::tempdir().expect("a folder");
        let cluster = "default=http://127.0.0.1:2380,b=http://127.0.0.1:1";
        let flags = ["raft_server", "--initial-cluster-state", "existing", "--initial-cluster", cluster];
        let log = Log::open(folder.path()).expect("a log");
        let flags = Flags::try_parse_from(flags).expect("flags");
        let refused = Identity::load_or_choose(&log, &flags, &client())
            .expect_err("it may have been there before")
            .to_string();
        assert!(refused.contains("answers") && log.is_new(), "{refused}");
    }

    #[test]
    fn what_was_begun_stays_so_whatever_the_flags_say() {
        use clap::Parser as _;
        let folder = tempfile::tempdir().expect("a folder");
        let flags = |token: &str| {
            Flags::try_parse_from(["raft_server", "--initial-cluster-token", token]).expect("flags")
        };
        let (mut log, client) = (Log::open(folder.path()).expect("a log"), client());
        let begun = Identity::load_or_choose(&log, &flags("one"), &client).expect("chosen");
        assert!(log.is_new(), "nothing is written yet");
        begun.begin(&mut log).expect("begun");
        drop(log);
        let log = crate::log::tests::reopen(folder.path()).expect("the log");
        let loaded = Identity::load_or_choose(&log, &flags("two"), &client).expect("loaded");
        assert_eq!(loaded, begun);
    }
}
