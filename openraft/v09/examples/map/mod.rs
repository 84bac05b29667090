//! A replicated map from text to text.

use std::collections::BTreeMap;
use std::io::Cursor;

use raftring_openraft_09::State;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// A write sets one key, and returns its former value.
    pub(crate) Types: D = Set, R = Option<String>
);

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Set {
    pub(crate) key: String,
    pub(crate) value: String,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Map(pub(crate) BTreeMap<String, String>);

impl State<Types> for Map {
    fn apply(&mut self, Set { key, value }: Set) -> Option<String> {
        self.0.insert(key, value)
    }
}
