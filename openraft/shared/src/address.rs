//! Parses node addresses.

/// The peer URLs in an address: `host:port` or URLs, separated by commas.
#[must_use]
pub fn urls(address: &str) -> Vec<String> {
    address.split(',').map(str::trim).filter(|url| !url.is_empty()).map(url).collect()
}

fn url(text: &str) -> String {
    match text.split_once("://") {
        None => format!("http://{}", text.trim_end_matches('/')),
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
        assert!(urls("").is_empty());
    }
}
