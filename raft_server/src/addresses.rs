//! Compares peer URLs by the addresses that their hosts resolve to. Ids are computed from the text of URLs
//! instead.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};

use raftring::proto::peer_url::{PeerUrl, Scheme};

/// Whether two lists have the same text, or each URL has an address in common with one of the other list.
pub(crate) fn have_same_addresses(one: &[String], other: &[String]) -> bool {
    if one == other {
        return true;
    }
    let resolve_all = |urls: &[String]| urls.iter().map(|url| resolve(url)).collect::<Option<Vec<_>>>();
    let (Some(one), Some(other)) = (resolve_all(one), resolve_all(other)) else { return false };
    let meet = |a: &Resolved, b: &Resolved| a.0 == b.0 && !a.1.is_disjoint(&b.1);
    one.len() == other.len()
        && one.iter().all(|a| other.iter().any(|b| meet(a, b)))
        && other.iter().all(|b| one.iter().any(|a| meet(a, b)))
}

type Resolved = (Scheme, BTreeSet<SocketAddr>);

/// `None` if the host has no address; a unix socket never has one.
fn resolve(url: &str) -> Option<Resolved> {
    let url = PeerUrl::parse(url).ok()?;
    let addresses = (url.host(), url.port()?).to_socket_addrs().ok()?;
    Some((url.scheme(), addresses.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_the_same_by_their_addresses() {
        let are_same = |one: &[&str], other: &[&str]| {
            let list = |urls: &[&str]| urls.iter().map(|&url| url.to_owned()).collect::<Vec<_>>();
            have_same_addresses(&list(one), &list(other))
        };
        assert!(are_same(&["unix:///a"], &["unix:///a"]) && !are_same(&["unix:///a"], &["unix:///b"]));
        assert!(are_same(&["http://localhost:1"], &["http://127.0.0.1:1"]));
        assert!(are_same(
            &["http://127.0.0.1:1", "http://127.0.0.1:2"],
            &["http://127.0.0.1:2", "http://localhost:1"]
        ));
        for other in ["http://127.0.0.1:2", "https://127.0.0.1:1", "http://127.0.0.2:1"] {
            assert!(!are_same(&["http://localhost:1"], &[other]), "{other}");
        }
        assert!(!are_same(&["http://localhost:1"], &["http://127.0.0.1:1", "http://127.0.0.1:2"]));
    }
}
