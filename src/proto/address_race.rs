//! Decides which address of a name to connect to, and when: "Happy Eyeballs", RFC 8305. If an attempt has not
//! succeeded after 250 ms, the next address is tried in parallel, and the first connection wins.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Maximum number of addresses tried per name; further ones are ignored.
pub(crate) const ADDRESSES_MAX: usize = 16;

/// Time between the starts of two attempts, unless one fails earlier.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// An address that has accepted a connection and failed waits this long. Otherwise it would always win against a distant member.
const DOUBTED_DELAY: Duration = Duration::from_secs(1);

/// The attempts to connect to one name. The caller makes them and reports failures.
#[derive(Clone, Debug)]
pub(crate) struct AddressRace {
    untried: VecDeque<SocketAddr>,
    /// So many addresses at the back of `untried` have failed in earlier dials.
    doubted: usize,
    /// Retried while other attempts are in progress, because a restarting member refuses connections for a
    /// moment.
    failed: VecDeque<SocketAddr>,
    under_way: usize,
    /// The longest delay with which each address still gets its turn.
    share: Duration,
    next_at: Instant,
}

impl AddressRace {
    /// A race that ends after `timeout`. `addresses` are in the system's order; the address that worked last
    /// is tried first. Those in `doubted` follow all others.
    pub(crate) fn new(
        addresses: &[SocketAddr],
        worked_last: Option<SocketAddr>,
        doubted: &[SocketAddr],
        now: Instant,
        timeout: Duration,
    ) -> Self {
        let mut untried = in_order(addresses, worked_last);
        let doubted = &doubted[..doubted.len().min(ADDRESSES_MAX - untried.len())];
        untried.extend(doubted);
        let share = timeout / u32::try_from(untried.len().max(1)).unwrap_or(u32::MAX);
        Self { untried, doubted: doubted.len(), failed: VecDeque::new(), under_way: 0, share, next_at: now }
    }

    fn is_next_doubted(&self) -> bool {
        (1..=self.doubted).contains(&self.untried.len())
    }

    fn delay(&self) -> Duration {
        self.share.min(if self.is_next_doubted() { DOUBTED_DELAY } else { ATTEMPT_DELAY })
    }

    /// The next address to connect to, if an attempt is due.
    pub(crate) fn poll_attempt(&mut self, now: Instant) -> Option<SocketAddr> {
        if self.next_attempt_at().is_none_or(|at| now < at) {
            return None;
        }
        let address = self.untried.pop_front().or_else(|| self.failed.pop_front())?;
        self.under_way += 1;
        self.next_at = now + self.delay();
        Some(address)
    }

    /// When the next attempt is due if none fails earlier; `None` if there is no address left.
    pub(crate) fn next_attempt_at(&self) -> Option<Instant> {
        let has_next = !self.untried.is_empty() || (self.under_way > 0 && !self.failed.is_empty());
        has_next.then_some(self.next_at)
    }

    /// The attempt to connect to `address` failed: the next untried address is due at once, unless it is doubted.
    pub(crate) fn handle_failure(&mut self, address: SocketAddr, now: Instant) {
        self.under_way = self.under_way.saturating_sub(1);
        self.failed.push_back(address);
        if self.untried.is_empty() {
            self.next_at = now + self.delay();
        } else if !self.is_next_doubted() || self.under_way == 0 {
            self.next_at = now;
        }
    }
}

/// Alternates between IPv4 and IPv6, so that a family without a route costs only one delay.
fn in_order(addresses: &[SocketAddr], worked_last: Option<SocketAddr>) -> VecDeque<SocketAddr> {
    let first = worked_last.filter(|address| addresses.contains(address));
    let mut left: VecDeque<_> = first.into_iter().chain(addresses.iter().copied()).collect();
    let mut ordered = VecDeque::<SocketAddr>::new();
    while ordered.len() < ADDRESSES_MAX {
        let last = ordered.back();
        let is_next = |address: &SocketAddr| last.is_none_or(|last| last.is_ipv4() != address.is_ipv4());
        let at = left.iter().position(is_next).unwrap_or(0);
        let Some(next) = left.remove(at) else { break };
        if !ordered.contains(&next) {
            ordered.push_back(next);
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);
    const MS: fn(u64) -> Duration = Duration::from_millis;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().expect("an address")).collect()
    }

    /// The order in which unresponsive addresses are tried, by index, and when each attempt starts.
    fn tried(
        addresses: &[SocketAddr],
        worked_last: Option<SocketAddr>,
        timeout: Duration,
    ) -> Vec<(usize, Duration)> {
        let start = Instant::now();
        let mut race = AddressRace::new(addresses, worked_last, &[], start, timeout);
        let mut tried = Vec::new();
        while let Some(at) = race.next_attempt_at() {
            assert_eq!(race.clone().poll_attempt(at - MS(1)).filter(|_| at > start), None, "too early");
            let address = race.poll_attempt(at).expect("an attempt is due");
            assert_eq!(race.poll_attempt(at), None, "one at a time");
            let place = addresses.iter().position(|other| *other == address).expect("one of them");
            tried.push((place, at - start));
        }
        tried
    }

    #[test]
    fn an_unresponsive_address_delays_the_next_by_250_ms() {
        let both = addresses(&["[2001:db8::2]:1", "192.0.2.2:1"]);
        assert_eq!(tried(&both, None, TIMEOUT), [(0, MS(0)), (1, MS(250))]);
    }

    #[test]
    fn the_address_that_worked_last_goes_first() {
        let all = addresses(&["[2001:db8::2]:1", "[2001:db8::3]:1", "192.0.2.2:1", "192.0.2.3:1"]);
        let order = |worked_last| {
            tried(&all, worked_last, TIMEOUT).into_iter().map(|(place, _)| place).collect::<Vec<_>>()
        };
        assert_eq!(order(Some(all[3])), [3, 0, 2, 1]);
        assert_eq!(order(Some(all[1])), [1, 2, 0, 3]);
        let gone = "192.0.2.9:1".parse().ok();
        assert_eq!(order(gone), [0, 2, 1, 3], "the name no longer has it");
    }

    #[test]
    fn an_address_that_fails_lets_the_next_start_at_once() {
        let both = addresses(&["[2001:db8::2]:1", "192.0.2.2:1"]);
        let now = Instant::now();
        let mut race = AddressRace::new(&both, None, &[], now, TIMEOUT);
        assert_eq!(race.poll_attempt(now), Some(both[0]));
        race.handle_failure(both[0], now + MS(3));
        assert_eq!(race.poll_attempt(now + MS(3)), Some(both[1]));
        race.handle_failure(both[1], now + MS(5));
        assert_eq!(race.next_attempt_at(), None, "all of them failed");
    }

    /// Otherwise a restarting member is not reached before the unresponsive address times out.
    #[test]
    fn a_failed_address_is_retried_beside_an_unresponsive_one() {
        let both = addresses(&["192.0.2.2:1", "[2001:db8::2]:1"]);
        let mut now = Instant::now();
        let mut race = AddressRace::new(&both, None, &[], now, TIMEOUT);
        assert_eq!(race.poll_attempt(now), Some(both[0]));
        race.handle_failure(both[0], now);
        assert_eq!(race.poll_attempt(now), Some(both[1]));
        for _ in 0..3 {
            now += MS(250);
            assert_eq!(race.poll_attempt(now - MS(1)), None);
            assert_eq!(race.poll_attempt(now), Some(both[0]));
            race.handle_failure(both[0], now);
        }
        race.handle_failure(both[1], now);
        assert_eq!(race.next_attempt_at(), None);
    }

    #[test]
    fn all_attempts_start_in_time_and_their_number_is_bounded() {
        let both = addresses(&["192.0.2.2:1", "192.0.2.3:1"]);
        assert_eq!(tried(&both, None, MS(200)), [(0, MS(0)), (1, MS(100))]);
        let many: Vec<_> = (1..=200).map(|n| SocketAddr::from(([192, 0, 2, n], 1))).collect();
        let tried = tried(&many, None, TIMEOUT);
        assert_eq!(tried.len(), ADDRESSES_MAX);
        assert!(tried.iter().all(|(_, at)| *at < TIMEOUT));
    }

    #[test]
    fn a_duplicate_address_is_tried_once() {
        let twice = addresses(&["192.0.2.2:1", "192.0.2.2:1", "192.0.2.3:1"]);
        assert_eq!(tried(&twice, None, TIMEOUT), [(0, MS(0)), (2, MS(250))]);
        assert_eq!(tried(&[], None, TIMEOUT), []);
    }
}
