//! Serves HTTP paths at a peer URL before the process has an id or a cluster.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};

use super::{Application, StopOnDrop, Transport};
use crate::config::Config;
use crate::cores::Cores;
use crate::error::StartError;
use crate::id::{ClusterId, MemberId};
use crate::raftpb::Message;

/// Serves `Config::routes` for a process that is not in a cluster yet. New members can then discover each
/// other with [`get`](crate::get) and [`post`](crate::post), at the URLs that their transports will have.
///
/// Every request under `/raft` is refused with `Refusal::ClusterIdMismatch` and reported to the observer.
/// Such a request shows that a member of an existing cluster expects a peer at this URL.
///
/// ```
/// use std::sync::Arc;
///
/// use raftring::{Answer, Config, Cores, CoresConfig, GetOptions, Listen, Reply, Request, RouteServer, post};
///
/// let cores = Cores::start(&CoresConfig::unpinned(1))?;
/// let mut config = Config::new(0, 0);
/// config.listen = Listen::Address("127.0.0.1:0".parse()?);
/// config.routes = Some(Arc::new(|request: Request, reply: Reply| reply.answer(Answer::text(request.body))));
/// let server = RouteServer::start(config, &cores)?;
/// let url = format!("http://{}", server.local_addrs()[0]);
/// assert_eq!(post(&cores, &GetOptions::default(), &url, "/hello", b"new")?.body, b"new");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "the server stops when it is dropped"]
#[derive(Debug)]
pub struct RouteServer(StopOnDrop);

impl RouteServer {
    /// Listens like a transport with this configuration. The ids in `config` are ignored, and may be 0.
    /// Dropping the server waits as a [`StopOnDrop`] does; then a transport can listen at the same address.
    ///
    /// # Errors
    /// As [`Transport::start`].
    pub fn start(mut config: Config, cores: &Cores) -> Result<Self, StartError> {
        (config.id, config.cluster_id) = (MemberId(1), ClusterId(1));
        config.validate()?;
        (config.id, config.cluster_id) = (MemberId(0), ClusterId(0));
        let no_raft = Arc::new(mpsc::sync_channel::<Message>(0).0);
        Ok(Self(Transport::start_valid(config, cores, Application::Raft(no_raft))?.stop_on_drop()))
    }

    /// The listen addresses, as for [`Transport::local_addrs`].
    #[must_use]
    pub fn local_addrs(&self) -> &[SocketAddr] {
        self.0.local_addrs()
    }
}
