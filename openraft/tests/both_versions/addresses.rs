//! Members find each other at the addresses that an existing cluster has stored, also after they have moved or returned.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use openraft::network::RPCOption;
use openraft::raft::VoteRequest;
use openraft::{BasicNode, ChangeMembers, RaftNetworkFactory, ServerState, Vote};
use raftring::{Config, Cores, CoresConfig, Listen, Tls};
use raftring_testkit::{free_port, own_host};

use super::{PATIENCE, TIMEOUT, config, empty_disk};
use crate::map::Types;
use crate::{Member, Network, Rpcs as _};

const SECRET: &str = "66d65adc539cd76e46d7fc9e7257afb00b1124326d054c777ad4cea3c555b545";

const PAUSE: Duration = Duration::from_millis(50);

fn cores() -> Cores {
    Cores::start(&CoresConfig::unpinned(1)).expect("a core")
}

fn secure(config: &mut Config, secret: &str) {
    config.tls = Some(Tls::from_secret(secret));
}

async fn until(mut is_done: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_done().await {
        assert!(Instant::now() < deadline, "it takes too long");
        tokio::time::sleep(PAUSE).await;
    }
}

impl Member {
    fn node(&self) -> BasicNode {
        BasicNode::new(&self.address)
    }

    async fn bootstrap(&self) {
        self.raft.initialize(BTreeMap::from([(self.id, self.node())])).await.expect("a new cluster");
        self.has_applied(1).await;
    }

    /// Adds a learner, or changes nothing if it is one, and waits until it has a new write.
    async fn reach(&self, learner: &Self) {
        self.raft.add_learner(learner.id, learner.node(), false).await.expect("it leads");
        learner.has_applied(self.write("key", String::new()).await).await;
    }

    /// Makes `next` the only voter and the leader, and removes this member.
    async fn hand_over(&self, next: &Self) {
        let changed = self.raft.change_membership([next.id], false).await.expect("it leads");
        let stored = next.raft.wait(PATIENCE);
        stored.log_index_at_least(Some(changed.log_id.index), "the change").await.expect("it arrives");
        let leads = async || {
            next.campaign().await;
            next.raft.wait(Some(PAUSE)).state(ServerState::Leader, "it leads").await.is_ok()
        };
        until(leads).await;
        next.write("key", String::new()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_a_secret_listen_on_all_addresses_and_are_stored_without_a_scheme() {
    let cores = cores();
    let start = async |id| {
        let (mut config, _) = config(id);
        config.listen = Listen::Address(([0, 0, 0, 0], 0).into());
        secure(&mut config, SECRET);
        let network = Network::start(config, &cores).expect("valid settings");
        let port = network.transport().local_addr().expect("it listens").port();
        Member::on(network, id, format!("127.0.0.1:{port}"), empty_disk(id)).await
    };
    let (leader, learner) = (start(1).await, start(2).await);
    leader.bootstrap().await;
    leader.reach(&learner).await;
    leader.stop().await;
    learner.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_can_be_derived_from_the_id() {
    let cores = cores();
    let [(first, one), (second, two)] = [config(1), config(2)];
    let addresses = [one, two];
    let start = async |config: Config| {
        let (id, addresses) = (config.id.0, addresses.clone());
        let network = Network::<Types>::start(config, &cores).expect("valid settings");
        let network = network.with_addresses(move |id, _| addresses[*id as usize - 1].clone());
        Member::on(network, id, "the port of another network".to_owned(), empty_disk(id)).await
    };
    let (leader, learner) = (start(first).await, start(second).await);
    leader.bootstrap().await;
    leader.reach(&learner).await;
    assert!(leader.network.clone().new_client(2, &learner.node()).await.is_linked());
    leader.stop().await;
    learner.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_a_member_without_a_link_has_the_cause() {
    let cores = cores();
    for (own_secret, cause) in
        [(None, "requires TLS"), (Some(SECRET.to_uppercase()), "it has another secret")]
    {
        let [(mut first, _), (mut second, address)] = [config(1), config(2)];
        own_secret.iter().for_each(|secret| secure(&mut first, secret));
        secure(&mut second, SECRET);
        let [mut one, two] =
            [first, second].map(|config| Network::<Types>::start(config, &cores).expect("valid"));
        let mut client = one.new_client(2, &BasicNode::new(address)).await;
        let names_cause = async || {
            let answer = client.vote(VoteRequest::new(Vote::new(1, 1), None), RPCOption::new(PAUSE)).await;
            answer.expect_err("there is no link").to_string().contains(cause)
        };
        until(names_cause).await;
        assert!(!client.is_linked());
        one.transport().stop().await;
        two.transport().stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_address_that_would_bypass_the_secret_is_not_dialled() {
    let cores = cores();
    let (mut config, address) = config(1);
    secure(&mut config, SECRET);
    let mut network = Network::<Types>::start(config, &cores).expect("valid settings");
    let mut client = network.new_client(2, &BasicNode::new(format!("http://{address}"))).await;
    let answer = client.vote(VoteRequest::new(Vote::new(1, 1), None), RPCOption::new(PAUSE)).await;
    let error = answer.expect_err("there is no link").to_string();
    assert!(error.contains("https://") && error.contains("`allow_plaintext`"), "{error}");
    network.transport().stop().await;
}

/// Member 3 sees member 1 leave, and misses its return with an empty disk at another address.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_member_that_has_left_and_returned_reaches_all_as_the_leader() {
    let cores = cores();
    let [one, two, three] =
        [Member::start(1, &cores).await, Member::start(2, &cores).await, Member::start(3, &cores).await];
    one.bootstrap().await;
    one.reach(&two).await;
    one.reach(&three).await;
    one.hand_over(&two).await;
    one.stop().await;
    two.reach(&three).await;
    until(async || [&two, &three].iter().all(|member| member.network.transport().core_of(1).is_none())).await;

    two.raft.change_membership(ChangeMembers::RemoveNodes([3].into()), false).await.expect("it leads");
    let one = Member::start(1, &cores).await;
    two.reach(&one).await;
    two.hand_over(&one).await;
    one.reach(&three).await;
    for member in [one, two, three] {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_leader_that_has_moved_reaches_a_member_that_has_missed_that() {
    let cores = cores();
    for (mover, sleeper) in [(1, 2), (2, 1)] {
        let (disk, of_sleeper) = (empty_disk(mover), empty_disk(sleeper));
        let address = free_port(own_host());
        let wake = async || {
            let (mut config, _) = config(sleeper);
            config.listen = Listen::Address(address);
            Member::on(
                Network::start(config, &cores).expect("valid"),
                sleeper,
                address.to_string(),
                of_sleeper.clone(),
            )
            .await
        };
        let (leader, learner) = (Member::open(mover, &cores, disk.clone()).await, wake().await);
        leader.bootstrap().await;
        leader.reach(&learner).await;
        learner.stop().await;
        leader.stop().await;

        let leader = Member::open(mover, &cores, disk).await;
        leader.campaign().await;
        leader
            .raft
            .wait(PATIENCE)
            .state(ServerState::Leader, "it leads")
            .await
            .expect("it is the only voter");
        leader.write("key", String::new()).await;
        let moved = ChangeMembers::SetNodes([(mover, leader.node())].into());
        leader.raft.change_membership(moved, false).await.expect("it leads");
        let learner = wake().await;
        leader.reach(&learner).await;
        leader.stop().await;
        learner.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_group_reaches_a_member_that_has_moved_whatever_another_group_stores() {
    let cores = cores();
    let replica = async |of: &Member, group: u64| {
        Member::on(of.network.group(group), of.id, of.address.clone(), empty_disk(of.id)).await
    };
    let (one, two) = (Member::start(1, &cores).await, Member::start(2, &cores).await);
    let leaders = [replica(&one, 1).await, replica(&one, 2).await];
    for (group, leader) in (1..).zip(&leaders) {
        leader.bootstrap().await;
        leader.reach(&replica(&two, group).await).await;
    }
    two.stop().await;

    let (moved, three) = (Member::start(2, &cores).await, Member::start(3, &cores).await);
    let learner = replica(&moved, 1).await;
    leaders[0].raft.change_membership(ChangeMembers::RemoveNodes([2].into()), false).await.expect("it leads");
    leaders[0].reach(&learner).await;
    leaders[1].reach(&replica(&three, 2).await).await;
    leaders[0].reach(&learner).await;
    for member in [one, moved, three] {
        member.stop().await;
    }
}
