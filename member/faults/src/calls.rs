//! The protocol of clients. A response is `ok RESULT`, `refused CAUSE`, `applied-before` or `unknown`.
//!
//! | request | result |
//! |---|---|
//! | `get KEY` | the last value and the length |
//! | `put KEY VALUE`, `cas KEY VALUE EXPECTED` | the former value |
//! | `append KEY VALUE` | the new length |
//! | `append-padded KEY VALUE BYTES`, `append-once KEY VALUE CLIENT NUMBER` | the same |
//! | `burst KEY VALUE...` | the responses to appends that are in flight together, separated by tabs |
//! | `new-client` | an id for `append-once` |
//! | `dump` | the whole state |
//! | `status` | the term, the leader's URL or `-`, the voters' URLs, `/`, and the replicas' URLs |
//! | `ping` | nothing, from the state machine's thread by way of the raft thread |
//! | `remove URL`, `move OLD NEW`, `transfer URL`, `backup FILE` | nothing |
//! | `stop`, `inject FAULT SIDE DELAY_MS`, `heal` | nothing |

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use raftring_member::raftring::{Fault, Injection, Side};
use raftring_member::{ClientId, Error, Member};

use crate::settings::Settings;
use crate::state::{State, numbers};

pub(crate) struct Service {
    member: Member<State>,
    /// The last result for each key, with [`Settings::stale_reads`].
    cache: Option<Mutex<BTreeMap<u64, String>>>,
}

impl Service {
    pub(crate) fn new(member: Member<State>, settings: Settings) -> Self {
        Self { member, cache: settings.stale_reads.then(Mutex::default) }
    }

    pub(crate) fn respond(&self, request: &str) -> String {
        let (name, arguments) = request.split_once(' ').unwrap_or((request, ""));
        match name {
            "status" => return format!("ok {}", self.status()),
            "ping" => return response(self.member.read_stale(|_| "").wait()),
            "remove" => return response(self.member.remove(arguments).wait().map(|()| "")),
            "move" => {
                let (old, new) = arguments.split_once(' ').expect("two URLs");
                return response(self.member.move_member(old, new).wait().map(|()| ""));
            }
            "transfer" => return response(self.member.transfer_leadership(arguments).wait().map(|()| "")),
            "backup" => return response(self.back_up(arguments).map(|()| "")),
            "stop" => drop(self.member.stop()),
            "inject" => self.inject(arguments),
            "heal" => self.member.transport().mend_all(),
            _ => return self.read_or_write(request, name, &numbers(arguments)),
        }
        "ok".to_owned()
    }

    fn read_or_write(&self, request: &str, name: &str, arguments: &[u64]) -> String {
        let member = &self.member;
        let append = |key, value| format!("append {key} {value}\n");
        match (name, arguments) {
            ("get", &[key]) => response(self.get(key)),
            ("dump", []) => response(member.read(State::dump).wait()),
            ("put" | "cas" | "append", _) => response(member.write(request).wait()),
            ("append-padded", &[key, value, bytes]) => {
                response(member.write(append(key, value) + &" ".repeat(bytes as usize)).wait())
            }
            ("append-once", &[key, value, client, number]) => {
                response(member.write_once(ClientId(client), number, append(key, value)).wait())
            }
            ("burst", &[key, ref values @ ..]) => {
                let calls: Vec<_> = values.iter().map(|value| member.write(append(key, *value))).collect();
                let responses: Vec<_> = calls.into_iter().map(|call| response(call.wait())).collect();
                responses.join("\t")
            }
            ("new-client", []) => response(member.new_client().wait().map(|client| client.0)),
            _ => panic!("unknown request: {request}"),
        }
    }

    fn get(&self, key: u64) -> Result<String, Error> {
        let read = || self.member.read(move |state| state.get(key)).wait();
        let Some(cache) = &self.cache else { return read() };
        let cache = || cache.lock().expect("no thread has panicked");
        if self.member.status().leader.is_none() {
            return cache().get(&key).cloned().ok_or(Error::Unknown);
        }
        read().inspect(|result| drop(cache().insert(key, result.clone())))
    }

    fn status(&self) -> String {
        let status = self.member.status();
        let leader = status.leader.as_deref().unwrap_or("-");
        format!("{} {leader} {} / {}", status.term, status.voters.join(" "), status.replicas.join(" "))
    }

    fn back_up(&self, path: &str) -> Result<(), Error> {
        let mut backup = self.member.backup().wait()?;
        let size = io::copy(&mut backup, &mut File::create(path).expect("a file")).expect("a whole backup");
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
        self.member.transport().inject(Injection::new(fault).side(side)).expect("a valid fault");
    }
}

fn response(result: Result<impl ToString, Error>) -> String {
    match result {
        Ok(result) => format!("ok {}", result.to_string()),
        Err(Error::Refused(cause)) => format!("refused {cause:?}"),
        Err(Error::AppliedBefore) => "applied-before".to_owned(),
        Err(_) => "unknown".to_owned(),
    }
}
