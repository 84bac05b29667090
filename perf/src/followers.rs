//! The flag `--followers`: how many followers a run has, and where they are.

use std::fmt;

use anyhow::{Result, ensure};

use crate::quantity::count;

/// More followers would need more descriptors and memory than a laptop has.
pub(crate) const FOLLOWERS_MAX: usize = 1024;

/// The followers of one `raftring-perf follow`, at consecutive ports.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ports {
    /// As it was typed.
    pub host: String,
    /// The port of the first follower.
    pub first: u16,
    /// The number of followers.
    pub count: usize,
}

impl Ports {
    /// Parses `HOST:PORT` or `HOST:FIRST-LAST`. The host may be empty.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (host, ports) = text.trim().rsplit_once(':')?;
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
        let count = usize::from(last.checked_sub(first)?) + 1;
        (first > 0 || count == 1).then(|| Self { host: host.to_owned(), first, count })
    }

    /// The address of each follower.
    pub fn addresses(&self) -> impl Iterator<Item = String> {
        (usize::from(self.first)..).take(self.count).map(|port| format!("{}:{port}", self.host))
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => write!(f, "{}:{}", self.host, self.first),
            count => write!(f, "{}:{}-{}", self.host, self.first, usize::from(self.first) + count - 1),
        }
    }
}

/// Numbers of followers, and the processes that have them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Followers {
    /// Each has its own run. Without any, the run has all followers of `processes`.
    pub counts: Vec<usize>,
    /// Without any, the followers are in the leader's process.
    pub processes: Vec<Ports>,
}

impl Followers {
    /// Parses a list of numbers and addresses.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut followers = Self::default();
        // A list may end with a comma.
        let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
        for part in if parts.is_empty() { vec![text] } else { parts } {
            if let Ok(count) = count(part) {
                followers.counts.push(count);
                continue;
            }
            let Some(ports) = Ports::parse(part).filter(|ports| !ports.host.is_empty() && ports.first > 0)
            else {
                return Err(format!(
                    "{part:?} is neither a number nor the address of followers: write 3, or 3,15,255, or \
                     10.0.0.2:7000,10.0.0.3:7000-7127"
                ));
            };
            let end = |ports: &Ports| usize::from(ports.first) + ports.count;
            let overlaps = |other: &Ports| {
                other.host == ports.host
                    && usize::from(other.first.max(ports.first)) < end(other).min(end(&ports))
            };
            if followers.processes.iter().any(overlaps) {
                return Err(format!("a port of {part:?} is there twice: give each follower its own port"));
            }
            followers.processes.push(ports);
        }
        Ok(followers)
    }

    /// The number of followers in other processes.
    #[must_use]
    pub fn remote(&self) -> usize {
        self.processes.iter().map(|ports| ports.count).sum()
    }

    /// One value for each run.
    #[must_use]
    pub fn each(&self) -> Vec<Self> {
        if self.counts.is_empty() {
            return vec![self.clone()];
        }
        self.counts.iter().map(|&count| Self { counts: vec![count], ..self.clone() }).collect()
    }

    /// The number of followers of a single run, and the ports that it uses. The processes get equal shares, as far as
    /// they have ports.
    ///
    /// # Errors
    /// If there are several numbers, or too few ports.
    pub fn of_one_run(&self) -> Result<(usize, Vec<Ports>)> {
        ensure!(self.counts.len() <= 1, "this command measures one number of --followers: give only one");
        let count = self.counts.first().copied().unwrap_or_else(|| self.remote());
        if self.processes.is_empty() {
            return Ok((count, Vec::new()));
        }
        ensure!(
            count <= self.remote(),
            "--followers {count} is more than the {} ports of its addresses: give a range such as HOST:7000-7127",
            self.remote()
        );
        let mut used = Vec::from_iter(self.processes.iter().map(|ports| Ports { count: 0, ..ports.clone() }));
        let layers = (0..).flat_map(|layer| (0..self.processes.len()).map(move |at| (layer, at)));
        for (_, at) in layers.filter(|&(layer, at)| layer < self.processes[at].count).take(count) {
            used[at].count += 1;
        }
        used.retain(|ports| ports.count > 0);
        Ok((count, used))
    }
}

impl fmt::Display for Followers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.counts.iter().map(ToString::to_string);
        f.write_str(&Vec::from_iter(counts.chain(self.processes.iter().map(ToString::to_string))).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_numbers_and_addresses() {
        let clean = |text| Followers::parse(text).map(|followers| followers.to_string());
        assert_eq!(clean("16,").as_deref(), Ok("16"));
        assert_eq!(clean("a:7000-7127, 3,,1k,[::1]:7000,").as_deref(), Ok("3,1000,a:7000-7127,[::1]:7000"));
        for wrong in
            ["", "-1", "10.0.0.2", "a:", ":7000", "a:0", "a:70000", "a:9-8", "a:1,a:1", "a:1-5,a:5-6", ","]
        {
            let error = clean(wrong).expect_err(wrong);
            assert!(error.contains(":7000") || error.contains("twice"), "{error}");
        }
    }

    #[test]
    fn a_run_takes_equal_shares_of_the_processes() {
        let used = |text| {
            let (count, processes) = Followers::parse(text).expect("a list").of_one_run()?;
            anyhow::Ok(Followers { counts: vec![count], processes }.to_string())
        };
        assert_eq!(used("a:1-9,b:1-2").expect("all"), "11,a:1-9,b:1-2");
        assert_eq!(used("3,a:1-9,b:1-2").expect("three"), "3,a:1-2,b:1");
        assert_eq!(used("7,a:1-9,b:1-2").expect("seven"), "7,a:1-5,b:1-2");
        assert_eq!(used("1,a:1-9,b:1-2").expect("one"), "1,a:1");
        assert!(used("12,a:1-9,b:1-2").expect_err("too many").to_string().contains("11 ports"));
    }
}
