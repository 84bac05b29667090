//! openraft without a network: each request is a direct call of the other member's raft. No network can be
//! faster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{Stream, StreamExt};
use openraft::base::BoxStream;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{BasicNode, Raft, RaftNetworkFactory};

use super::memory::{Counter, Types};
use super::network::{Append, Appended, Called, Calls, Client, unreachable};

/// The members.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<BTreeMap<u64, Raft<Types, Counter>>>>);

impl Network {
    pub(crate) fn add(&self, raft: Raft<Types, Counter>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(*raft.node_id(), raft);
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client<Raft<Types, Counter>>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Self::Network {
        Client(self.0.lock().unwrap_or_else(PoisonError::into_inner)[&target].clone())
    }
}

impl Calls for Raft<Types, Counter> {
    async fn append(
        &self,
        input: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> Called<BoxStream<'_, Appended>> {
        Ok(self.stream_append(input).map(|result| result.map_err(unreachable)).boxed())
    }

    async fn vote(&self, request: VoteRequest<Types>) -> Called<VoteResponse<Types>> {
        Self::vote(self, request).await.map_err(unreachable)
    }
}
