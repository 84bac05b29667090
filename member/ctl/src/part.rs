//! One part of a backup of spread shards: what `restore --part` gives to one member.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::str::FromStr;

use raftring_member::ctl::inspect_backup_part;
use raftring_member::{Failure, InspectedBackup, MEMBERS_MAX};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Part {
    /// This number counts from 0, and users count from 1.
    place: usize,
    members: usize,
}

impl Part {
    /// The part of the member at `url`, which is one of `urls`.
    pub(crate) fn of_member(url: &String, urls: &[String]) -> Self {
        let sorted = BTreeSet::from_iter(urls);
        Self { place: sorted.iter().filter(|other| **other < url).count(), members: sorted.len() }
    }

    /// The part's shards, in a cluster with this many shards.
    pub(crate) fn shards(self, count: u16) -> Vec<u16> {
        (0..count).skip(self.place).step_by(self.members).collect()
    }

    pub(crate) fn inspect(self, backup: impl Read) -> Result<InspectedBackup, Failure> {
        inspect_backup_part(backup, self.place, self.members)
    }
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text
            .split_once('/')
            .map(|(number, members)| (number.trim().parse::<usize>(), members.trim().parse()))
        {
            Some((Ok(number @ 1..), Ok(members @ ..=MEMBERS_MAX))) if number <= members => {
                Ok(Self { place: number - 1, members })
            }
            _ => Err(format!("write 2/6 for the second of 6 members, of {MEMBERS_MAX} at most")),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.place + 1, self.members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_count_from_one_in_the_order_of_the_urls_as_text() {
        let urls = ["http://a:9", "http://b:1", "http://a:10", "http://a:9"].map(str::to_owned);
        let part = Part::of_member(&urls[0], &urls);
        assert_eq!("2/3".parse(), Ok(part));
        assert_eq!(part.shards(8), [1, 4, 7]);
        for text in ["", "2", "0/3", "4/3", "1/0", "1/65", "-1/3", "1/2/3"] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }
}
