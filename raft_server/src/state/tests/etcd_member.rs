//! Against a real etcd member: its log produces the same state here, and so does its database.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::Message;
use raft::eraftpb::{ConfState, EntryType};
use raftring_testkit::{Need, free_port, own_host, skip};
use serde_json::{Value, json};

use super::wal;
use crate::etcd::internal;
use crate::etcd::member::{Attributes, Member};
use crate::etcd::releases::{Release, Releases};
use crate::etcd::request;
use crate::state::State;

/// A single etcd member, in its own directory.
struct Etcd {
    child: Child,
    dir: tempfile::TempDir,
    client: SocketAddr,
    peer_url: String,
}

/// For a start on a busy machine.
const START: Duration = Duration::from_secs(60);

impl Etcd {
    /// `None` if etcd is not installed: the test is skipped.
    fn start(name: &str) -> Option<Self> {
        let runs = |program: &str| Command::new(program).arg("--help").output().is_ok();
        if !runs("etcd") || !runs("etcdctl") {
            skip(Need::Etcd, "etcd and etcdctl are not installed");
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let host = own_host();
        let (peer, client) = (free_port(host), free_port(host));
        let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
        let log = std::fs::File::create(dir.path().join("log")).expect("a log");
        let child = Command::new("etcd")
            .args(["--name", name, "--data-dir"])
            .arg(dir.path().join("data"))
            .args([
                "--initial-cluster",
                &format!("{name}={peer_url}"),
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args(["--listen-peer-urls", &peer_url, "--listen-client-urls", &client_url])
            .args(["--advertise-client-urls", &client_url, "--snapshot-count", "200"])
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("etcd starts");
        let etcd = Self { child, dir, client, peer_url };
        let began = Instant::now();
        while !etcd.has_cluster_version() || etcd.etcdctl(&["endpoint", "health"]).is_err() {
            let log = std::fs::read_to_string(etcd.dir.path().join("log"));
            assert!(began.elapsed() < START, "{log:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
        Some(etcd)
    }

    /// The entry that sets it must not come between those of a test.
    fn has_cluster_version(&self) -> bool {
        let Ok(mut stream) = TcpStream::connect(self.client) else { return false };
        stream.set_read_timeout(Some(START)).expect("a timeout");
        let mut answer = String::new();
        let asked = stream.write_all(b"GET /version HTTP/1.0\r\n\r\n");
        asked.and_then(|()| stream.read_to_string(&mut answer)).is_ok()
            && answer.contains(r#""etcdcluster":"3."#)
    }

    fn etcdctl(&self, args: &[&str]) -> Result<String, String> {
        let output = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &self.client.to_string(), "--command-timeout", "20s"])
            .args(["--dial-timeout", "20s"])
            .args(args)
            .output()
            .expect("etcdctl starts");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn json(&self, args: &[&str]) -> Value {
        let text = self.etcdctl(&[args, &["-w", "json"]].concat()).expect("etcdctl");
        serde_json::from_str(&text).expect("JSON")
    }

    /// A request to the JSON gateway; whether it was granted.
    fn post(&self, path: &str, body: &Value) -> bool {
        self.ask(path, body).is_some()
    }

    /// The answer to a request; `None` if it was refused.
    fn ask(&self, path: &str, body: &Value) -> Option<Value> {
        let body = body.to_string();
        let mut stream = TcpStream::connect(self.client).expect("it listens");
        stream.set_read_timeout(Some(START)).expect("a timeout");
        let head = format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(format!("{head}{body}").as_bytes()).expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        head.starts_with("HTTP/1.0 200").then(|| serde_json::from_str(body).expect("JSON"))
    }

    fn release(&self) -> Release {
        let status = self.json(&["endpoint", "status"]);
        status[0]["Status"]["version"].as_str().and_then(Release::parse).expect("a release")
    }

    fn member_dir(&self) -> PathBuf {
        self.dir.path().join("data/member")
    }

    fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.end();
    }
}

/// Random numbers (splitmix64) from a seed that is printed. `RAFTRING_ETCD_SEED` repeats one.
struct Dice(u64);

impl Dice {
    fn new() -> Self {
        let given = std::env::var("RAFTRING_ETCD_SEED").ok().and_then(|seed| seed.parse().ok());
        let now = std::time::UNIX_EPOCH.elapsed().expect("a clock");
        let seed = given.unwrap_or(now.as_micros() as u64);
        println!("again with RAFTRING_ETCD_SEED={seed}");
        Self(seed)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn key(&mut self) -> String {
        format!("key-{}", self.below(12))
    }

    fn lease(&mut self) -> u64 {
        // Mostly none, now and then one that does not exist.
        self.below(12).saturating_sub(6)
    }

    fn put(&mut self) -> Value {
        let mut put = json!({"key": base64(&self.key()), "lease": self.lease()});
        match self.below(10) {
            0 => put["ignore_value"] = true.into(),
            1 => put = json!({"key": put["key"], "value": base64("kept lease"), "ignore_lease": true}),
            _ => put["value"] = base64(&format!("value {}", self.below(4))),
        }
        put
    }

    fn delete(&mut self) -> Value {
        let mut delete = json!({"key": base64(&self.key())});
        match self.below(12) {
            0 => delete["range_end"] = base64("\0"),
            1..=3 => delete["range_end"] = base64(&self.key()),
            _ => {}
        }
        delete
    }

    fn compare(&mut self) -> Value {
        let results = ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
        let (target, field, value) = match self.below(5) {
            0 => ("VERSION", "version", self.below(4).into()),
            1 => ("CREATE", "create_revision", self.below(300).into()),
            2 => ("MOD", "mod_revision", self.below(300).into()),
            3 => ("VALUE", "value", base64(&format!("value {}", self.below(4)))),
            _ => ("LEASE", "lease", self.below(6).into()),
        };
        let mut compare = json!({"result": results[self.below(4) as usize], "target": target});
        compare["key"] = base64(&self.key());
        compare[field] = value;
        if self.below(4) == 0 {
            compare["range_end"] = base64(&self.key());
        }
        compare
    }

    fn txn(&mut self, depth: u64) -> Value {
        let compare: Vec<Value> = (0..self.below(3)).map(|_| self.compare()).collect();
        let mut side = || -> Vec<Value> {
            (0..1 + self.below(3))
                .map(|_| match self.below(8) {
                    0..=3 => json!({"request_put": self.put()}),
                    4 => json!({"request_range": {"key": base64(&self.key()), "revision": self.old_revision()}}),
                    5 | 6 if depth > 0 => json!({"request_txn": self.txn(depth - 1)}),
                    _ => json!({"request_delete_range": {"key": base64(&self.key())}}),
                })
                .collect()
        };
        let (success, failure) = (side(), side());
        json!({"compare": compare, "success": success, "failure": failure})
    }

    /// Mostly the newest, and otherwise any: compacted, future or neither.
    fn old_revision(&mut self) -> u64 {
        if self.below(3) == 0 { 1 + self.below(400) } else { 0 }
    }

    /// Users and roles without effect, because there is no user `root`.
    fn user(&mut self) -> (&'static str, Value) {
        let name = ["a", "b"][self.below(2) as usize];
        match self.below(6) {
            0 => ("/v3/auth/user/add", json!({"name": name, "password": "secret"})),
            1 => ("/v3/auth/user/delete", json!({"name": name})),
            2 => ("/v3/auth/role/add", json!({"name": name})),
            3 => ("/v3/auth/role/delete", json!({"role": name})),
            4 => ("/v3/auth/user/grant", json!({"user": name, "role": name})),
            _ => ("/v3/auth/enable", json!({})),
        }
    }

    /// A random alarm request, mostly a deactivation.
    fn alarm(&mut self) -> Value {
        let action = if self.below(4) == 0 { "ACTIVATE" } else { "DEACTIVATE" };
        json!({"action": action, "memberID": 1, "alarm": "NOSPACE"})
    }

    fn request(&mut self) -> (&'static str, Value) {
        match self.below(17) {
            0..=5 => ("/v3/kv/put", self.put()),
            6 | 7 => ("/v3/kv/deleterange", self.delete()),
            8..=12 => ("/v3/kv/txn", self.txn(2)),
            13 => ("/v3/lease/grant", json!({"TTL": 1_000 + self.below(9), "ID": 1 + self.below(5)})),
            14 => ("/v3/kv/lease/revoke", json!({"ID": 1 + self.below(5)})),
            15 => self.user(),
            _ if self.below(2) == 0 => ("/v3/maintenance/alarm", self.alarm()),
            _ => ("/v3/kv/compaction", json!({"revision": 1 + self.below(250)})),
        }
    }
}

/// Adds a learner, gives it other URLs, adds a second one, and removes what there is; in any order.
fn change_learners(etcd: &Etcd, dice: &mut Dice, learners: &mut Vec<String>) -> bool {
    let urls = json!([format!("http://127.0.0.1:{}", 1 + dice.below(9))]);
    let id = learners.get(dice.below(learners.len().max(1) as u64) as usize).cloned();
    match (dice.below(4), id) {
        (0, Some(id)) => {
            learners.retain(|learner| *learner != id);
            etcd.post("/v3/cluster/member/remove", &json!({"ID": id}))
        }
        (1 | 2, Some(id)) => etcd.post("/v3/cluster/member/update", &json!({"ID": id, "peerURLs": urls})),
        _ => {
            let added = etcd.ask("/v3/cluster/member/add", &json!({"peerURLs": urls, "isLearner": true}));
            learners
                .extend(added.iter().filter_map(|added| Some(added["member"]["ID"].as_str()?.to_owned())));
            added.is_some()
        }
    }
}

fn base64(text: &str) -> Value {
    BASE64.encode(text).into()
}

/// A key's create revision, mod revision, version, lease and value.
type Row = (i64, i64, i64, i64, Vec<u8>);

fn rows_of(state: &State) -> BTreeMap<Vec<u8>, Row> {
    let row = |kv: &crate::etcd::mvccpb::KeyValue| {
        (kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value.to_vec())
    };
    state.keys().map(|kv| (kv.key.to_vec(), row(kv))).collect()
}

/// What `etcdctl get --prefix ""` says: all keys, and the revision.
fn rows_of_etcd(etcd: &Etcd) -> (BTreeMap<Vec<u8>, Row>, i64) {
    let got = etcd.json(&["get", "--prefix", ""]);
    let number = |kv: &Value, name: &str| kv[name].as_i64().unwrap_or_default();
    let bytes =
        |kv: &Value, name: &str| BASE64.decode(kv[name].as_str().unwrap_or_default()).expect("base64");
    let row = |kv: &Value| {
        let (created, modified) = (number(kv, "create_revision"), number(kv, "mod_revision"));
        (
            bytes(kv, "key"),
            (created, modified, number(kv, "version"), number(kv, "lease"), bytes(kv, "value")),
        )
    };
    let rows = got["kvs"].as_array().map(|kvs| kvs.iter().map(row).collect()).unwrap_or_default();
    (rows, got["header"]["revision"].as_i64().expect("a revision"))
}

/// What it says of its leases: granted seconds and keys.
fn leases_of_etcd(etcd: &Etcd) -> BTreeMap<i64, (i64, Vec<Vec<u8>>)> {
    let mut leases = BTreeMap::new();
    for id in 1..=5_i64 {
        let lease = etcd.json(&["lease", "timetolive", "--keys", &format!("{id:x}")]);
        if lease["ttl"].as_i64() == Some(-1) {
            continue;
        }
        let keys = lease["keys"].as_array().cloned().unwrap_or_default();
        let keys = keys.iter().map(|key| BASE64.decode(key.as_str().expect("text")).expect("base64"));
        let mut keys: Vec<_> = keys.collect();
        keys.sort();
        leases.insert(id, (lease["granted-ttl"].as_i64().expect("seconds"), keys));
    }
    leases
}

fn leases_of(state: &State) -> BTreeMap<i64, (i64, Vec<Vec<u8>>)> {
    let keys = |lease: &crate::state::Lease| lease.keys.iter().map(|key| key.to_vec()).collect();
    state.leases().map(|(id, lease)| (id, (lease.ttl_s, keys(lease)))).collect()
}

/// The newest snapshot of etcd's v2 store: its index, and the store.
fn newest_v2_store(member_dir: &Path) -> (u64, Vec<u8>) {
    #[derive(Clone, PartialEq, Message)]
    struct File {
        #[prost(bytes = "vec", tag = "2")]
        data: Vec<u8>,
    }
    let files = std::fs::read_dir(member_dir.join("snap")).expect("a folder");
    let mut files: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "snap"));
    files.sort();
    let bytes = std::fs::read(files.last().expect("more entries than --snapshot-count")).expect("readable");
    let file = File::decode(&bytes[..]).expect("a file of etcd's");
    let snapshot = raftring::raftpb::Snapshot::decode(&file.data[..]).expect("a snapshot");
    let index = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index());
    (index, snapshot.data.unwrap_or_default().to_vec())
}

/// Asserts that two states are equal, apart from members, version and digest.
fn assert_same(one: &State, other: &State) {
    assert_eq!(rows_of(one), rows_of(other));
    assert_eq!(leases_of(one), leases_of(other));
    assert_eq!((one.revision(), one.kv_digest()), (other.revision(), other.kv_digest()));
    assert_eq!(one.store, other.store);
    assert_eq!(one.alarms, other.alarms);
    assert_eq!(one.membership, other.membership);
    assert_eq!(one.lacks_root, other.lacks_root);
}

/// A database that is one entry ahead of its snapshot's index; that entry changes nothing twice.
/// A database that is further ahead is refused.
fn assert_goes_on_from_behind(
    database: &Path,
    entries: &[raft::eraftpb::Entry],
    releases: &Releases,
    state: &State,
) {
    let last = entries.last().expect("entries");
    let load = |index| State::load_etcd(b"", database, index, 2, &ConfState::default());
    let mut behind = load(last.index - 1).expect("one entry ahead");
    let applied = behind.apply(last, Some(releases));
    assert_eq!(applied.obstacle, None);
    assert_same(&behind, state);
    assert!(load(last.index - 2).is_err(), "it is of later");
}

#[test]
fn a_member_of_etcd_and_the_state_agree_on_every_key() {
    let Some(mut etcd) = Etcd::start("one") else { return };
    let releases = Releases { members: BTreeSet::from([(1, etcd.release())]), is_earlier: false };
    let (mut dice, mut learners) = (Dice::new(), Vec::new());
    let (mut granted, mut refused) = (0, 0);
    for number in 0..600 {
        // Members change before the last of the files in which etcd keeps them beside its database.
        let is_granted = if number < 300 && dice.below(10) == 0 {
            change_learners(&etcd, &mut dice, &mut learners)
        } else {
            let (path, body) = dice.request();
            etcd.post(path, &body)
        };
        if is_granted { granted += 1 } else { refused += 1 }
    }
    assert!(
        etcd.post(
            "/v3/maintenance/alarm",
            &json!({"action": "DEACTIVATE", "memberID": 1, "alarm": "NOSPACE"})
        )
    );
    // Longer than a page of its database.
    for length in [5_000, 40_000, 300_000] {
        let body = json!({"key": base64(&format!("long {length}")), "value": base64(&"x".repeat(length))});
        assert!(etcd.post("/v3/kv/put", &body));
    }
    for number in 0..20 {
        etcd.etcdctl(&["put", &dice.key(), &format!("by etcdctl {number}")]).expect("a put");
    }
    let saved = etcd.dir.path().join("saved.db");
    etcd.etcdctl(&["snapshot", "save", saved.to_str().expect("text")]).expect("a snapshot");
    let (rows, revision) = rows_of_etcd(&etcd);
    let leases = leases_of_etcd(&etcd);
    etcd.end();

    let entries = wal::entries(&etcd.member_dir());
    let mut state = State::new();
    entries.iter().for_each(|entry| assert_eq!(state.apply(entry, Some(&releases)).obstacle, None));
    println!(
        "{granted} granted, {refused} refused; {} entries, {} keys, revision {revision}",
        entries.len(),
        rows.len()
    );
    assert_eq!((rows_of(&state), state.revision()), (rows, revision), "from the log");
    assert_eq!(leases_of(&state), leases);
    assert_eq!((state.log_digest().from, state.log_digest().to), (1, entries.len() as u64));

    let conf_state =
        ConfState { voters: state.members().map(|member| member.id).collect(), ..ConfState::default() };
    let index = state.applied();
    let loaded = State::load_etcd(b"", &saved, index, 2, &conf_state).expect("etcdctl's snapshot");
    assert_same(&loaded, &state);
    assert_eq!((loaded.applied(), loaded.log_digest().from), (index, index + 1));
    let (v2_index, v2_store) = newest_v2_store(&etcd.member_dir());
    assert!(v2_index > 200);
    let loaded = State::load_etcd(&v2_store, &saved, index, 2, &conf_state).expect("with its message");
    assert_same(&loaded, &state);
    assert!(State::load_etcd(&v2_store, &saved, 5, 2, &conf_state).is_err(), "it is of later");
    let foreign = ConfState { voters: vec![1], ..ConfState::default() };
    assert!(State::load_etcd(&v2_store, &saved, index, 2, &foreign).is_err(), "it is of others");
    assert_goes_on_from_behind(&saved, &entries, &releases, &state);
    let (mut loaded, mut refused) = (0, 0);
    let sound = std::fs::read(&saved).expect("readable");
    for _ in 0..200 {
        let mut damaged = sound.clone();
        for _ in 0..1 + dice.below(40) {
            // What stands at the front of a page: heads, elements, and the first keys.
            let at = dice.below(sound.len() as u64 / 4_096) * 4_096 + dice.below(400);
            damaged[at as usize] = dice.below(256) as u8;
        }
        std::fs::write(&saved, damaged).expect("written");
        match State::load_etcd(b"", &saved, index, 2, &conf_state) {
            Ok(_) => loaded += 1,
            Err(_) => refused += 1,
        }
    }
    println!("of damaged databases {loaded} were read, {refused} refused");
}

#[test]
fn what_is_proposed_is_what_a_member_of_etcd_proposes() {
    let Some(mut etcd) = Etcd::start("na<me") else { return };
    etcd.etcdctl(&["put", "key", "value"]).expect("a put");
    etcd.etcdctl(&["put", "empty", ""]).expect("a put");
    etcd.etcdctl(&["del", "key"]).expect("a deletion");
    etcd.etcdctl(&["del", "a", "--prefix"]).expect("a deletion");
    assert!(etcd.post("/v3/lease/grant", &json!({"TTL": 300, "ID": 77})));
    assert!(etcd.post("/v3/kv/lease/revoke", &json!({"ID": 77})));
    let learner_url = "http://127.0.0.1:1".to_owned();
    etcd.etcdctl(&["member", "add", "later", "--learner", "--peer-urls", &learner_url]).expect("a member");
    let members = etcd.json(&["member", "list"]);
    let learner =
        members["members"].as_array().expect("members").iter().find(|member| member["name"].is_null());
    let learner_id = learner.and_then(|member| member["ID"].as_u64()).expect("the learner");
    let other_url = "http://127.0.0.1:2".to_owned();
    let hex = format!("{learner_id:x}");
    etcd.etcdctl(&["member", "update", &hex, "--peer-urls", &other_url]).expect("an update");
    // Refused when it is proposed, because the learner is not in sync: another test checks the format of a
    // promotion.
    assert!(etcd.etcdctl(&["member", "promote", &hex]).is_err());
    etcd.etcdctl(&["member", "remove", &hex]).expect("a removal");
    let saved = etcd.dir.path().join("saved.db");
    etcd.etcdctl(&["snapshot", "save", saved.to_str().expect("text")]).expect("a snapshot");
    let release = etcd.release();
    etcd.end();

    let entries = wal::entries(&etcd.member_dir());
    let requests =
        entries.iter().filter(|entry| entry.entry_type == EntryType::EntryNormal && !entry.data.is_empty());
    let mut requests: Vec<_> = requests.collect();
    // etcd publishes its attributes and sets the cluster's version concurrently.
    let client = etcd.client.to_string();
    requests[..2].sort_by_key(|entry| !String::from_utf8_lossy(&entry.data).contains(&client));
    let mut requests = requests.into_iter();
    let mut next = |ours: &dyn Fn(u64) -> Vec<u8>| {
        let theirs = &requests.next().expect("as many entries as requests").data;
        let id = internal::read(theirs).expect("readable").request_id();
        assert_ne!(id, 0);
        assert_eq!(String::from_utf8_lossy(&ours(id)), String::from_utf8_lossy(theirs));
        assert_eq!(&ours(id), theirs);
    };
    let this = Member::initial("na<me", vec![etcd.peer_url.clone()], "etcd-cluster");
    let attributes =
        Attributes { name: "na<me".to_owned(), client_urls: vec![format!("http://{}", etcd.client)] };
    next(&|id| request::publish(id, this.id, &attributes, release.version));
    next(&|id| request::cluster_version(id, release.version, release.version));
    next(&|id| request::put(id, "key".into(), "value".into()));
    next(&|id| request::put(id, "empty".into(), "".into()));
    next(&|id| request::delete_range(id, "key".into(), "".into()));
    next(&|id| request::delete_range(id, "a".into(), "b".into()));
    next(&|id| request::lease_grant(id, 77, 300));
    next(&|id| request::lease_revoke(id, 77));

    let bootstrap = State::bootstrap(std::slice::from_ref(&this));
    // etcd 3.7 leaves out the id of 0.
    let change = |entry: &raft::eraftpb::Entry| {
        let change = raftring::raftpb::ConfChange::decode(&entry.data[..]).expect("a conf change");
        (entry.index, entry.term, change.id(), change.r#type, change.node_id, change.context)
    };
    assert_eq!(change(&bootstrap[0]), change(&entries[0]));
    let changes: Vec<_> =
        entries.iter().skip(1).filter(|entry| entry.entry_type == EntryType::EntryConfChange).collect();
    let id = |data: &[u8]| raftring::raftpb::ConfChange::decode(data).expect("a conf change").id();
    let learner =
        Member { id: learner_id, peer_urls: vec![learner_url], is_learner: true, ..Member::default() };
    let ours = [
        request::add_member(id(&changes[0].data), &learner),
        request::update_member(id(&changes[1].data), learner_id, &[other_url]),
        request::remove_member(id(&changes[2].data), learner_id),
    ];
    for (ours, theirs) in ours.iter().zip(&changes) {
        assert_eq!(String::from_utf8_lossy(&ours.encode_to_vec()), String::from_utf8_lossy(&theirs.data));
    }
    assert_eq!(changes.len(), 3);

    let mut state = State::new();
    let releases = Releases { members: BTreeSet::from([(1, release)]), is_earlier: false };
    entries.iter().for_each(|entry| assert_eq!(state.apply(entry, Some(&releases)).obstacle, None));
    assert!(state.is_removed(learner_id));
    let loaded = State::load_etcd(b"", &saved, state.applied(), 2, &ConfState::default());
    assert_same(&loaded.expect("its database"), &state);
}
