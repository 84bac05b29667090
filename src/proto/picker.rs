//! Selects which of a member's URLs to dial. See [the protocol](crate::manual::protocol), "Choice of the URL", and etcd's `urlpick.go`.

use super::peer_url::{PeerUrl, PeerUrls};

/// The URLs of one member, and which of them is current. Shared by all connections to this member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Picker {
    urls: PeerUrls,
    /// Always less than the number of URLs, which is at least one.
    index: usize,
    /// The URLs that have refused a connection since the last attempt with another outcome.
    refusing: Vec<PeerUrl>,
}

impl Picker {
    pub(crate) const fn new(urls: PeerUrls) -> Self {
        Self { urls, index: 0, refusing: Vec::new() }
    }

    /// Replaces the list and starts with its first URL. Existing connections stay.
    pub(crate) fn update(&mut self, urls: PeerUrls) {
        *self = Self::new(urls);
    }

    /// `url` did not work: selects the next URL, unless an earlier failure already has.
    pub(crate) fn unreachable(&mut self, url: &PeerUrl) {
        if url == self.pick() {
            self.index = (self.index + 1) % self.urls.as_slice().len();
        }
    }

    /// An attempt to connect to `url` has finished.
    pub(crate) fn handle_connect(&mut self, url: &PeerUrl, is_refused: bool) {
        if !is_refused {
            self.refusing.clear();
        } else if self.urls.as_slice().contains(url) && !self.refusing.contains(url) {
            self.refusing.push(url.clone());
        }
    }

    /// True if nothing listens at any of the URLs.
    pub(crate) fn all_refuse(&self) -> bool {
        self.urls.as_slice().iter().all(|url| self.refusing.contains(url))
    }

    pub(crate) const fn pick(&self) -> &PeerUrl {
        &self.urls.as_slice()[self.index]
    }

    pub(crate) const fn urls(&self) -> &PeerUrls {
        &self.urls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picker(urls: &[&str]) -> Picker {
        Picker::new(PeerUrls::parse(urls).expect("valid"))
    }

    /// `TestURLPickerPickTwice`.
    #[test]
    fn picking_twice_gives_the_same_url() {
        let picker = picker(&["http://127.0.0.1:7001", "http://127.0.0.1:2380"]);
        assert_eq!(picker.pick().as_str(), "http://127.0.0.1:2380", "the first of the sorted list");
        assert_eq!(picker.pick(), picker.pick());
    }

    /// `TestURLPickerUpdate`.
    #[test]
    fn an_update_starts_the_new_list() {
        let mut picker = picker(&["http://127.0.0.1:2380", "http://127.0.0.1:7001"]);
        picker.unreachable(&picker.pick().clone());
        picker.update(PeerUrls::parse(["http://localhost:2380", "http://localhost:7001"]).expect("valid"));
        assert_eq!(picker.pick().as_str(), "http://localhost:2380");
    }

    /// `TestURLPickerUnreachable`.
    #[test]
    fn failures_on_one_url_rotate_once() {
        let mut picker = picker(&["http://a:1", "http://b:1"]);
        let first = picker.pick().clone();
        picker.unreachable(&first);
        picker.unreachable(&first);
        let second = picker.pick().clone();
        assert_ne!(second, first);
        picker.unreachable(&second);
        assert_eq!(*picker.pick(), first, "after the last comes the first");
    }

    #[test]
    fn all_urls_must_refuse_without_another_outcome_in_between() {
        let mut picker = picker(&["http://a:1", "http://b:1"]);
        let urls = picker.urls().as_slice().to_vec();
        let attempts = [(0, true), (0, true), (1, false), (1, true), (0, true), (0, false)];
        let verdicts = attempts.map(|(url, is_refused)| {
            picker.handle_connect(&urls[url], is_refused);
            picker.all_refuse()
        });
        assert_eq!(verdicts, [false, false, false, false, true, false]);
    }

    #[test]
    fn a_single_url_stays() {
        let mut picker = picker(&["http://a:1"]);
        picker.unreachable(&picker.pick().clone());
        assert_eq!(picker.pick().as_str(), "http://a:1");
    }
}
