//! The protocol of clients. A response is `ok RESULT`, `refused CAUSE`, `applied-before` or `unknown`.
//!
//! | request | result |
//! |---|---|
//! | `get KEY` | the last value and the length |
//! | `put KEY VALUE`, `cas KEY VALUE EXPECTED` | the former value |
//! | `append KEY VALUE` | the new length |
//! | `append-padded KEY VALUE BYTES`, `append-once KEY VALUE CLIENT NUMBER` | the same |
//! | `burst KEY GAP_MS VALUE...` | the responses to appends that do not wait for each other, separated by tabs |
//! | `new-client` | an id for `append-once` |
//! | `dump` | the whole state, or the states of all shards, separated by tabs |
//! | `status` | the term, the leader's URL or `-`, the voters' URLs, `/`, and the replicas' URLs |
//! | `leaving` | the URLs of the members whose removal has begun |
//! | `unhealthy` | what is wrong with which shards, or nothing |
//! | `problems` | the kind and the reason of each problem that the member reports, separated by tabs |
//! | `led` | the number of groups that the member leads |
//! | `placement` | the voters' URLs of each shard, separated by commas |
//! | `set-aside` | the directories that the health lists as set aside |
//! | `recover SHARD` | the URL of the member whose replica goes on |
//! | `tally` | the counts of [`Tally`] since the last such request |
//! | `backup FILE SHARD` | nothing. It appends to the file. Without shards, `SHARD` is 0 |
//! | `ping` | nothing, from the state machine's thread by way of the raft thread |
//! | `remove URL`, `move OLD NEW`, `transfer URL`, `declare-lost URL...` | nothing |
//! | `stop`, `inject FAULT SIDE DELAY_MS`, `heal` | nothing |

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Mutex;
use std::time::Duration;
use std::{io, thread};

use raftring_member::raftring::{Fault, Injection, Side};
use raftring_member::{Error, Pending, ShardHealth};

use crate::node::{Node, text};
use crate::recovery::recover;
use crate::settings::Settings;
use crate::state::numbers;
use crate::tally::Tally;

pub(crate) struct Service {
    node: Node,
    tally: Tally,
    /// The last result for each key, with [`Settings::stale_reads`].
    cache: Option<Mutex<BTreeMap<u64, String>>>,
}

impl Service {
    pub(crate) fn new(node: Node, settings: Settings) -> Self {
        Self { node, tally: Tally::default(), cache: settings.stale_reads.then(Mutex::default) }
    }

    pub(crate) fn respond(&self, request: &str) -> String {
        let (name, arguments) = request.split_once(' ').unwrap_or((request, ""));
        match name {
            "status" => return format!("ok {}", self.status()),
            "leaving" => return format!("ok {}", self.node.status().leaving.join(" ")),
            "unhealthy" => return format!("ok {}", self.unhealthy_shards()),
            "problems" => return format!("ok {}", self.problems()),
            "led" => return format!("ok {}", self.led()),
            "placement" => return format!("ok {}", self.placement()),
            "set-aside" => return format!("ok {}", self.health().set_aside.join(" ")),
            "recover" => return recover(self.node.shards(), arguments.parse().expect("a shard")),
            "declare-lost" => {
                return response(self.node.shards().declare_lost(arguments.split(' ')).wait().map(|()| ""));
            }
            "tally" => return format!("ok {}", self.tally.take()),
            "dump" => return response(self.node.dump()),
            "new-client" => return response(self.node.new_client().wait().map(|client| client.0)),
            "ping" => return response(self.node.plain().read_stale(|_| "").wait()),
            "remove" => return response(self.node.remove(arguments).wait().map(|()| "")),
            "move" => {
                let (old, new) = arguments.split_once(' ').expect("two URLs");
                return response(self.node.move_member(old, new).wait().map(|()| ""));
            }
            "transfer" => {
                return response(self.node.plain().transfer_leadership(arguments).wait().map(|()| ""));
            }
            "backup" => return response(self.back_up(arguments).map(|()| "")),
            "stop" => drop(self.node.stop()),
            "inject" => self.inject(arguments),
            "heal" => self.node.transport().mend_all(),
            _ => return self.read_or_write(request, name, &numbers(arguments)),
        }
        "ok".to_owned()
    }

    fn read_or_write(&self, request: &str, name: &str, arguments: &[u64]) -> String {
        let node = &self.node;
        let append = |key, value| format!("append {key} {value}\n");
        let written = |write: Pending<Vec<u8>>| response(write.wait().map(text));
        let is_local = || node.has_replica_of(arguments[0]);
        let was_local = is_local();
        let responses = match (name, arguments) {
            ("get", &[key]) => response(self.get(key)),
            ("put" | "cas" | "append", &[key, ..]) => written(node.write(key, request.to_owned())),
            ("append-padded", &[key, value, bytes]) => {
                written(node.write(key, append(key, value) + &" ".repeat(bytes as usize)))
            }
            ("append-once", &[key, value, client, number]) => {
                written(node.write_once(key, client, number, append(key, value)))
            }
            ("burst", &[key, gap, ref values @ ..]) => {
                let call = |value: &u64| {
                    thread::sleep(Duration::from_millis(gap));
                    node.write(key, append(key, *value))
                };
                let calls: Vec<_> = values.iter().map(call).collect();
                calls.into_iter().map(written).collect::<Vec<_>>().join("\t")
            }
            _ => panic!("unknown request: {request}"),
        };
        self.tally.note(&responses, was_local, is_local());
        responses
    }

    fn get(&self, key: u64) -> Result<String, Error> {
        let Some(cache) = &self.cache else { return self.node.get(key) };
        let cache = || cache.lock().expect("no thread has panicked");
        if !self.node.knows_leader_of(key) {
            return cache().get(&key).cloned().ok_or(Error::Unknown);
        }
        self.node.get(key).inspect(|result| drop(cache().insert(key, result.clone())))
    }

    fn status(&self) -> String {
        let status = self.node.status();
        let leader = status.leader.as_deref().unwrap_or("-");
        format!("{} {leader} {} / {}", status.term, status.voters.join(" "), status.replicas.join(" "))
    }

    fn health(&self) -> ShardHealth {
        self.node.status().shards.expect("the health of the shards")
    }

    fn unhealthy_shards(&self) -> String {
        let status = self.node.status();
        let health = status.shards.expect("the health of the shards");
        let is_spread = health.replicas > 0;
        let differing =
            self.node.shards().all().filter(|shard| !is_spread && shard.status().voters != status.voters);
        let lists = [
            ("leaderless", health.leaderless),
            ("under-replicated", health.under_replicated),
            ("failed", health.failed),
            ("moving", health.moving),
            ("with other voters than the root group", differing.map(|shard| shard.number()).collect()),
        ];
        let lists = lists.iter().filter(|(_, shards)| !shards.is_empty());
        let mut flaws: Vec<_> = lists.map(|(name, shards)| format!("{shards:?} {name}")).collect();
        if health.moves_left > 0 {
            flaws.push(format!("with {} moves left (obstacle: {:?})", health.moves_left, health.obstacle));
        }
        flaws.join(", ")
    }

    fn problems(&self) -> String {
        let problems = self.node.status().problems;
        Vec::from_iter(problems.iter().map(|it| format!("{} {}", it.kind(), it.reason()))).join("\t")
    }

    fn led(&self) -> u16 {
        let status = self.node.status();
        u16::from(status.leader == Some(status.url)) + status.shards.map_or(0, |health| health.led)
    }

    fn placement(&self) -> String {
        let voters = self.node.shards().all().map(|shard| shard.status().voters.join(" "));
        voters.collect::<Vec<_>>().join(",")
    }

    fn back_up(&self, arguments: &str) -> Result<(), Error> {
        let (path, shard) = arguments.split_once(' ').expect("a file and a shard");
        let mut backup = self.node.backup(numbers(shard)[0] as usize)?;
        let mut file = File::options().create(true).append(true).open(path).expect("a file");
        // A member that stops meanwhile may never deliver its snapshot. The judge discards such a backup.
        let size = io::copy(&mut backup, &mut file).map_err(|error| {
            eprintln!("the backup is cut short: {error}");
            Error::Unknown
        })?;
        assert_eq!(size, backup.size());
        Ok(())
    }

    fn inject(&self, arguments: &str) {
        let [fault, side, delay] = arguments.split(' ').collect::<Vec<_>>()[..] else {
            panic!("give FAULT SIDE DELAY_MS: {arguments}");
        };
        let max = Duration::from_millis(numbers(delay)[0]);
        let fault = match fault {
            "cut" => Fault::Cut,
            "pause" => Fault::Pause,
            "delay" => Fault::Delay { min: Duration::ZERO, max },
            "drop" => Fault::Drop { probability: 0.3 },
            "duplicate" => Fault::Duplicate { probability: 0.5 },
            "reorder" => Fault::Reorder { window: 8 },
            _ => panic!("unknown fault: {fault}"),
        };
        let side = if side == "sending" { Side::Sending } else { Side::Receiving };
        self.node.transport().inject(Injection::new(fault).side(side)).expect("a valid fault");
    }
}

pub(crate) fn response(result: Result<impl ToString, Error>) -> String {
    match result {
        Ok(result) => format!("ok {}", result.to_string()),
        Err(Error::Refused(cause)) => format!("refused {cause:?}"),
        Err(Error::AppliedBefore) => "applied-before".to_owned(),
        Err(_) => "unknown".to_owned(),
    }
}
