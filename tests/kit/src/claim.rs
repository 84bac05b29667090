//! Exclusive use of a name, among all threads and processes that share a network.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::thread;
use std::time::Duration;

/// The pause between two tries to take a turn.
const PAUSE: Duration = Duration::from_millis(20);

/// The exclusive use of a name, until it is dropped.
///
/// It is an abstract Unix socket. The kernel frees that when its process dies, and it needs no file that another user
/// could own. Like ports, it belongs to a network namespace.
#[derive(Debug)]
#[must_use = "the name is free again when this is dropped"]
pub struct Claim {
    _socket: UnixDatagram,
}

impl Claim {
    /// Returns `None` if the name is in use.
    pub(crate) fn new(name: &str) -> Option<Self> {
        let address = SocketAddr::from_abstract_name(format!("raftring-tests/{name}")).expect("a short name");
        match UnixDatagram::bind_addr(&address) {
            Ok(socket) => Some(Self { _socket: socket }),
            Err(error) if error.kind() == ErrorKind::AddrInUse => None,
            Err(error) => panic!("cannot claim {name}: {error}"),
        }
    }
}

/// Waits until no other test has this name. It is for what a test cannot choose, such as the URL in a stored directory.
pub fn take_turn(name: &str) -> Claim {
    loop {
        if let Some(claim) = Claim::new(name) {
            return claim;
        }
        thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_user_at_a_time() {
        let name = "the test of claims";
        let first = take_turn(name);
        assert!(Claim::new(name).is_none());
        drop(first);
        let _second = take_turn(name);
        assert!(Claim::new(name).is_none());
    }
}
