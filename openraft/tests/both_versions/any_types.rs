//! Writes, responses, nodes and states of types that need the names of their fields.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fmt;
#[allow(unused_imports, reason = "only the macro of openraft 0.9 needs it")]
use std::io::Cursor;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Raft, RaftNetworkFactory, SnapshotPolicy, Vote};
use raftring::{Cores, CoresConfig, MemberId, Responder, Transport};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{PATIENCE, TIMEOUT, config, empty_disk};
use crate::power_cuts::entry;
use crate::scripted::{Nothing, SUCCESS};
use crate::{Disk, ForwardError, Machine, Network, NodeAddress, Rpcs as _, State, convert};

openraft::declare_raft_types!(Rich: D = Write, R = Option<Write>, Node = Place);

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
enum Write {
    Put {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<u8>,
        key: String,
    },
    Json(Option<Value>),
    Tagged(Tagged),
    Counters(BTreeMap<(u8, bool), u128>),
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(tag = "kind")]
enum Tagged {
    Route { via: IpAddr, bytes: Vec<u8> },
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
struct Place {
    address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

impl NodeAddress for Place {
    fn address(&self) -> &str {
        &self.address
    }
}

/// All writes. Each write returns the one before it.
#[derive(Clone, Default, Deserialize, Serialize)]
struct History(Vec<Write>);

impl State<Rich> for History {
    fn apply(&mut self, write: Write) -> Option<Write> {
        let previous = self.0.last().cloned();
        self.0.push(write);
        previous
    }
}

/// Starts a member, and returns its raft, its network, its machine and its address. The type of the raft differs by version.
macro_rules! start {
    ($id:expr, $cores:expr, $disk:expr) => {{
        let (config, address) = config($id);
        let network = Network::<Rich>::start(config, $cores).expect("valid settings");
        let disk: Disk = $disk;
        let machine = Machine::<Rich, History>::open(disk.clone()).expect("a state");
        // Longer than any wait of a test, so no member starts an election by itself.
        let settings = openraft::Config {
            heartbeat_interval: 200,
            election_timeout_min: 600_000,
            election_timeout_max: 900_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            ..openraft::Config::default()
        };
        let settings = Arc::new(settings.validate().expect("valid settings"));
        let raft = Raft::new($id, settings, network.clone(), disk, machine.clone()).await.expect("it starts");
        network.serve(raft.clone());
        (raft, network, machine, address)
    }};
}

fn put(lease: Option<u8>, key: &str) -> Write {
    Write::Put { lease, key: key.to_owned() }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_type_passes_through_forwarding_the_log_a_snapshot_and_a_restart() {
    let writes = [
        put(None, "/config/motto"),
        Write::Json(Some(Value::Null)),
        Write::Json(Some(json!({ "list": [1, -2.5, "three", null] }))),
        Write::Tagged(Tagged::Route { via: IpAddr::from([10, 0, 0, 1]), bytes: vec![0, 255] }),
        Write::Counters(BTreeMap::from([((1, true), u128::MAX)])),
    ];
    let place = |address: &String| Place { address: address.clone(), zone: None };
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let (leader, of_leader, _, address) = start!(1, &cores, empty_disk(1));
    leader.initialize(BTreeMap::from([(1, place(&address))])).await.expect("a new cluster");
    leader.wait(PATIENCE).applied_index_at_least(Some(1), "it leads").await.expect("it is elected");

    let disk = empty_disk(2);
    let (follower, network, _, address) = start!(2, &cores, disk.clone());
    leader.add_learner(2, place(&address), false).await.expect("it is added");
    let mut last = 0;
    for (at, write) in writes.iter().enumerate() {
        let written = network.write(&follower, write.clone(), TIMEOUT).await.expect("it is written");
        assert_eq!(written.data.as_ref(), writes[..at].last());
        last = written.index;
    }

    // The entry of this write could not be stored, so raft must not get it.
    let deep = (0..254).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    let refused = network.write(&follower, Write::Json(Some(deep)), TIMEOUT).await;
    assert_matches!(refused, Err(ForwardError::Unsupported(reason)) if reason.contains("nested too deeply"));

    follower.wait(PATIENCE).applied_index_at_least(Some(last), "entries").await.expect("they arrive");
    follower.shutdown().await.expect("it ends");
    network.transport().stop().await;
    let (follower, network, replayed, _) = start!(2, &cores, disk);
    follower.wait(PATIENCE).applied_index_at_least(Some(last), "its log").await.expect("it is replayed");
    assert_eq!(replayed.read(|history| history.0.clone()), writes);

    leader.trigger().snapshot().await.expect("raft runs");
    leader.wait(PATIENCE).metrics(|now| now.purged.is_some(), "a purge").await.expect("the log is purged");
    let disk = empty_disk(3);
    let (late, of_late, _, address) = start!(3, &cores, disk.clone());
    leader.add_learner(3, place(&address), false).await.expect("it is added");
    late.wait(PATIENCE).metrics(|now| now.snapshot.is_some(), "a snapshot").await.expect("it arrives");
    let restored = Machine::<Rich, History>::open(disk).expect("its snapshot");
    assert_eq!(restored.read(|history| history.0.clone()), writes);

    for (raft, network) in [(leader, of_leader), (follower, network), (late, of_late)] {
        raft.shutdown().await.expect("it ends");
        network.transport().stop().await;
    }
}

/// Member 2 answers as raftring 0.10.0 does, and acks every append. The receiver has the bytes of all requests that it has accepted.
fn start_earlier_release(cores: &Cores, leader: &str) -> (Transport, String, watch::Receiver<Vec<u8>>) {
    let (mut config, address) = config(2);
    let (accepted, receiver) = watch::channel(Vec::new());
    config.requests = Some(Arc::new(move |_: MemberId, body: Bytes, responder: Responder| {
        if body[0] == 0xf1 {
            accepted.send_modify(|bytes| bytes.extend(body));
            responder.respond(SUCCESS);
        } else {
            responder.respond(format!("\u{1}version {} of the requests is not supported", body[0] & 0x0f));
        }
    }));
    let transport = Transport::start(config, cores, Arc::new(Nothing)).expect("valid settings");
    transport.add_peer(1, [format!("http://{leader}")]).expect("a valid URL");
    (transport, address, receiver)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_an_earlier_release_gets_postcard_and_nothing_that_it_would_misread() {
    let place = |address: &String| Place { address: address.clone(), zone: Some("a".to_owned()) };
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let (leader, network, _, address) = start!(1, &cores, empty_disk(1));
    leader.initialize(BTreeMap::from([(1, place(&address))])).await.expect("a new cluster");
    leader.wait(PATIENCE).applied_index_at_least(Some(1), "it leads").await.expect("it is elected");
    let (earlier, address, mut accepted) = start_earlier_release(&cores, &address);
    leader.add_learner(2, place(&address), false).await.expect("it is added");

    network.write(&leader, put(Some(7), "faithful"), TIMEOUT).await.expect("postcard carries it");
    let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
    let arrived = accepted.wait_for(|bytes| has(bytes, b"\x01\x07\x08faithful"));
    assert!(tokio::time::timeout(TIMEOUT, arrived).await.is_ok_and(|arrived| arrived.is_ok()));

    let refused = network.write(&leader, put(None, "skipped"), TIMEOUT).await;
    assert_matches!(refused, Err(ForwardError::Unsupported(reason)) if reason.contains("upgrade all members"));

    // The same write may reach the log through `Raft::client_write`.
    let write = AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries: vec![openraft::Entry {
            log_id: convert(&entry(1, 0)).log_id,
            payload: EntryPayload::Normal(put(None, "skipped")),
        }],
        leader_commit: None,
    };
    let mut connection = network.clone().new_client(2, &place(&address)).await;
    let error = connection.append_entries(write, RPCOption::new(TIMEOUT)).await.expect_err("it is not sent");
    assert!(error.to_string().contains("upgrade all members"), "{error}");
    assert!(!has(&accepted.borrow(), b"skipped"));

    leader.shutdown().await.expect("it ends");
    network.transport().stop().await;
    earlier.stop().await;
}
