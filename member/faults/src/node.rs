//! A member with or without shards, and the calls that both have.

use std::path::Path;

use raftring_member::raftring::Transport;
use raftring_member::{
    Backup, ClientId, Config, Error, Failure, Member, Pending, Refusal, Shard, Sharded, Shards, Status,
};

use crate::settings::Settings;
use crate::state::State;

pub(crate) enum Node {
    Plain(Member<State>),
    Sharded(Shards<State>),
}

/// Makes a call that has the same name in [`Member`] and [`Shards`], or with a key, in [`Member`] and [`Shard`].
macro_rules! call {
    ($node:expr, $($key:ident,)? .$($call:tt)*) => {
        match $node {
            Node::Plain(member) => member.$($call)*,
            Node::Sharded(shards) => shards$(.of($key.to_string()))?.$($call)*,
        }
    };
}

impl Node {
    pub(crate) fn open(volume: &Path, config: Config, settings: Settings) -> Result<Self, Failure> {
        let (directory, volume) = (volume.join("data"), volume.to_owned());
        let Some(layout) = settings.layout else {
            return Member::open(directory, config, State::open(&volume, &volume, settings)).map(Self::Plain);
        };
        let new = move |_, own: &Path| Ok(State::open(&volume, own, settings));
        Shards::open(directory, config, layout, new).map(Self::Sharded)
    }

    pub(crate) fn plain(&self) -> &Member<State> {
        let Self::Plain(member) = self else { panic!("shards do not have this call") };
        member
    }

    pub(crate) fn shards(&self) -> &Shards<State> {
        let Self::Sharded(shards) = self else { panic!("only shards have this call") };
        shards
    }

    pub(crate) fn write(&self, key: u64, data: String) -> Pending<Vec<u8>> {
        call!(self, key, .write(data))
    }

    pub(crate) fn write_once(&self, key: u64, client: u64, number: u64, data: String) -> Pending<Vec<u8>> {
        call!(self, key, .write_once(ClientId(client), number, data))
    }

    pub(crate) fn get(&self, key: u64) -> Result<String, Error> {
        let query = key.to_string();
        match self {
            Self::Plain(member) => member.read(move |state| state.query(query.as_bytes())),
            Self::Sharded(shards) => shards.of(&query).query(query),
        }
        .wait()
        .map(text)
    }

    /// One read of each shard, from this member's replica if it has one. Tabs separate the results.
    pub(crate) fn dump(&self) -> Result<String, Error> {
        match self {
            Self::Plain(member) => member.read(State::dump).wait(),
            Self::Sharded(shards) => {
                let dumps = shards.all().map(|shard| match shard.local() {
                    Some(replica) => replica.read(State::dump).wait(),
                    None => shard.query("dump").wait().map(text),
                });
                Ok(dumps.collect::<Result<Vec<_>, _>>()?.join("\t"))
            }
        }
    }

    pub(crate) fn backup(&self, shard: usize) -> Result<Backup, Error> {
        match self {
            Self::Plain(member) => member.backup().wait(),
            Self::Sharded(shards) => {
                let replica = shards.all().nth(shard).as_ref().and_then(Shard::local);
                replica.ok_or(Error::Refused(Refusal::NoReplica))?.backup().wait()
            }
        }
    }

    pub(crate) fn has_replica_of(&self, key: u64) -> bool {
        match self {
            Self::Plain(_) => true,
            Self::Sharded(shards) => shards.of(key.to_string()).local().is_some(),
        }
    }

    pub(crate) fn knows_leader_of(&self, key: u64) -> bool {
        call!(self, key, .status()).leader.is_some()
    }

    pub(crate) fn new_client(&self) -> Pending<ClientId> {
        call!(self, .new_client())
    }

    pub(crate) fn remove(&self, url: &str) -> Pending<()> {
        call!(self, .remove(url))
    }

    pub(crate) fn move_member(&self, old: &str, new: &str) -> Pending<()> {
        call!(self, .move_member(old, new))
    }

    pub(crate) fn status(&self) -> Status {
        call!(self, .status())
    }

    pub(crate) fn transport(&self) -> &Transport {
        call!(self, .transport())
    }

    pub(crate) fn stop(&self) -> Pending<(), Failure> {
        call!(self, .stop())
    }

    pub(crate) fn ended(&self) -> Pending<(), Failure> {
        call!(self, .ended())
    }
}

pub(crate) fn text(answer: Vec<u8>) -> String {
    String::from_utf8(answer).expect("the state answers with text")
}
