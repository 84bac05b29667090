//! How a new member gets in: its question, and the answer of a seed.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftring::ClusterId;
use raftring::endpoints::GetOptions;
use raftring::errors::AskError;
use raftring::settings::Tls;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::members::{Member, Members};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A new member gives up after a minute.
const QUESTIONS_MAX: usize = 300;

/// Members connect only if they have the same ID of their cluster.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: u64,
}

impl Cluster {
    /// The ID is random, so a cluster that is created again never merges with the first one.
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), id: RandomState::new().hash_one(name) }
    }

    /// A cluster that the server of raftring 0.10.0 has created.
    pub(crate) fn without_stored_id(name: &str) -> Self {
        Self { name: name.to_owned(), id: ClusterId::from_name(name).0 }
    }
}

/// Decodes a question or an answer. Both end with their cluster, unless they are from the server of raftring 0.10.0.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Option<Cluster>)> {
    let (content, rest) = postcard::take_from_bytes(bytes)?;
    Ok((content, (!rest.is_empty()).then(|| postcard::from_bytes_exact(rest)).transpose()?))
}

/// Asks the seed until this member is a learner. The seed declines each question until that is committed.
pub(crate) async fn join(
    seed: &str,
    id: u64,
    own: &Member,
    wanted: &Cluster,
    tls: Option<Tls>,
) -> Result<(Members, Cluster)> {
    let question = postcard::to_vec(&((id, own), wanted))?;
    let mut options = GetOptions::default();
    options.tls = tls;
    for _ in 0..QUESTIONS_MAX {
        let answer = match raftring::ask(seed, question.clone(), &options).await {
            Err(AskError::Declined | AskError::Busy) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            answer => answer.with_context(|| format!("cannot join {seed}"))?,
        };
        let (members, cluster) = decode::<Members>(&answer)?;
        let cluster = cluster.unwrap_or_else(|| wanted.clone());
        ensure!(cluster.name == wanted.name, "{seed} is in the cluster {:?}: check --cluster", cluster.name);
        ensure!(!members.removed.contains(&id), "member {id} was removed: join with a new ID");
        members.check_own(id, own)?;
        return Ok((members, cluster));
    }
    bail!("{seed} has not added this member: check that its cluster has a leader")
}
