//! Parses node addresses.

use std::sync::Arc;

/// The peer URLs in an address: `host:port` or URLs, separated by commas. `host:port` gets `http://`.
#[must_use]
pub fn urls(address: &str) -> Vec<String> {
    urls_with("http", address)
}

/// Like [`urls`], with this scheme for `host:port`.
pub(crate) fn urls_with(scheme: &str, address: &str) -> Vec<String> {
    address.split(',').map(str::trim).filter(|text| !text.is_empty()).map(|text| url(scheme, text)).collect()
}

/// The application's function from the ID and the `Node` of a member to its address, if it has one.
pub struct Addresses<I, N>(Option<Arc<Derive<I, N>>>);

type Derive<I, N> = dyn Fn(&I, &N) -> String + Send + Sync;

impl<I, N> Addresses<I, N> {
    /// Members have the addresses that this function returns.
    pub fn derived(derive: impl Fn(&I, &N) -> String + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(derive)))
    }

    /// The address of a member whose `Node` has the address `stored`.
    pub fn of(&self, id: &I, node: &N, stored: &str) -> String {
        self.0.as_ref().map_or_else(|| stored.to_owned(), |derive| derive(id, node))
    }
}

impl<I, N> Default for Addresses<I, N> {
    fn default() -> Self {
        Self(None)
    }
}

impl<I, N> Clone for Addresses<I, N> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

fn url(scheme: &str, text: &str) -> String {
    match text.split_once("://") {
        None => format!("{scheme}://{}", text.trim_end_matches('/')),
        // The slash may belong to the path of a socket.
        Some((scheme, _)) if scheme.to_ascii_lowercase().starts_with("unix") => text.to_owned(),
        Some(_) => text.trim_end_matches('/').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        for (address, expected) in [
            ("10.0.0.1:5001", "http://10.0.0.1:5001"),
            (" db-1:5001/ ", "http://db-1:5001"),
            ("http://10.0.0.1:5001/", "http://10.0.0.1:5001"),
            ("https://db-1:5001", "https://db-1:5001"),
            ("[::1]:5001", "http://[::1]:5001"),
            ("unix:///run/db/", "unix:///run/db/"),
        ] {
            assert_eq!(urls(address), [expected]);
        }
        assert_eq!(urls("a:1, http://b:2/,"), ["http://a:1", "http://b:2"]);
        assert_eq!(urls_with("https", "a:1,http://b:2"), ["https://a:1", "http://b:2"]);
        assert!(urls("").is_empty());
    }
}
