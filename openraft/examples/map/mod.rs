//! A replicated map from text to text.

use std::collections::BTreeMap;
use std::fmt;

use raftring_openraft::State;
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

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Map(pub(crate) BTreeMap<String, String>);

impl State<Types> for Map {
    fn apply(&mut self, Set { key, value }: Set) -> Option<String> {
        self.0.insert(key, value)
    }
}
