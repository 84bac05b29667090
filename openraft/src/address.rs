//! The addresses of nodes.

use openraft::{BasicNode, EmptyNode, NodeInfo};

/// The address of a node of the cluster. Implement it for your own `Node` type.
///
/// An address is `host:port`, or a URL that [`Transport::add_peer`](raftring::Transport::add_peer) accepts:
/// `http://`, `https://`, `unix://` or `unixs://`. `host:port` has the scheme of this member's listener. Several addresses are
/// separated by commas. For a node without an address, see [`Network::with_addresses`](crate::Network::with_addresses).
pub trait NodeAddress {
    /// Returns the address.
    fn address(&self) -> &str;
}

impl NodeAddress for BasicNode {
    fn address(&self) -> &str {
        &self.addr
    }
}

impl NodeAddress for NodeInfo {
    fn address(&self) -> &str {
        &self.raft_addr
    }
}

impl NodeAddress for EmptyNode {
    fn address(&self) -> &'static str {
        ""
    }
}
