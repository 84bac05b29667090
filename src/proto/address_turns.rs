//! Remembers what has happened at the addresses of names, and so decides which address the next dial tries first.
//!
//! An outdated address may accept connections: another member has it now, or a process hangs there. So an address has worked only
//! when the right member has answered. Until then the other addresses get their turns.

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::address_race::{ADDRESSES_MAX, AddressRace};
use crate::rules::Rule;

/// So many addresses are remembered. Beyond that, the oldest counts as untried again.
const RECORDS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Answered,
    Failed,
    /// It has failed, and is left out until this time if the name has another address.
    Paused(Instant),
}

#[derive(Debug, Default)]
pub(crate) struct AddressTurns {
    /// The latest outcome at each address, oldest first.
    records: VecDeque<(SocketAddr, Outcome)>,
}

/// The address of a name at which a dial has connected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    pub(crate) address: SocketAddr,
    /// The number of addresses among which the dial could choose.
    pub(crate) choices: usize,
    /// The last dial of this address has failed too.
    pub(crate) is_repeated: bool,
}

impl Turn {
    /// True if another address may lead to the member, in case this one does not.
    pub(crate) const fn has_alternative(self) -> bool {
        self.choices > 1 && !self.is_repeated
    }

    /// The text of an error, with the address if a name was dialled.
    pub(crate) fn describe(turn: Option<Self>, error: &impl fmt::Display) -> String {
        turn.map_or_else(|| error.to_string(), |turn| format!("{}: {error}", turn.address))
    }
}

impl AddressTurns {
    /// Begins a dial of these addresses. The one that has answered last goes first, and the one that has failed last goes last.
    pub(crate) fn race(&self, addresses: &[SocketAddr], now: Instant, timeout: Duration) -> AddressRace {
        let mut choices = self.choices(addresses, now);
        let records = self.records.iter().filter(|(address, _)| choices.contains(address));
        let (answered, failed): (Vec<_>, Vec<_>) =
            records.partition(|(_, outcome)| *outcome == Outcome::Answered);
        let failed = Vec::from_iter(failed.into_iter().map(|(address, _)| address));
        choices.retain(|address| !failed.contains(address));
        AddressRace::new(&choices, answered.last().map(|(address, _)| *address), &failed, now, timeout)
    }

    /// A dial of `addresses` has connected to `address`.
    pub(crate) fn turn(&self, addresses: &[SocketAddr], address: SocketAddr, now: Instant) -> Turn {
        let is_repeated = self.outcome(address).is_some_and(|outcome| outcome != Outcome::Answered);
        Turn { address, choices: self.choices(addresses, now).len().min(ADDRESSES_MAX), is_repeated }
    }

    /// The right member has answered at this address, or has connected from there.
    pub(crate) fn handle_answer(&mut self, address: SocketAddr) {
        self.record(address, Outcome::Answered);
    }

    /// Something has accepted a connection at this address, and has not answered as the member.
    pub(crate) fn handle_failure(&mut self, address: SocketAddr) {
        if Rule::FailedAddressGoesLast.holds() {
            self.record(address, Outcome::Failed);
        }
    }

    /// Leaves an address out until this time.
    pub(crate) fn pause(&mut self, address: SocketAddr, until: Instant) {
        self.record(address, Outcome::Paused(until));
    }

    /// The addresses that are not paused, or all if there is no such address.
    fn choices(&self, addresses: &[SocketAddr], now: Instant) -> Vec<SocketAddr> {
        let is_paused =
            |address| matches!(self.outcome(address), Some(Outcome::Paused(until)) if now < until);
        let choices = Vec::from_iter(addresses.iter().copied().filter(|address| !is_paused(*address)));
        if choices.is_empty() { addresses.to_vec() } else { choices }
    }

    fn outcome(&self, address: SocketAddr) -> Option<Outcome> {
        self.records.iter().find(|(other, _)| *other == address).map(|(_, outcome)| *outcome)
    }

    fn record(&mut self, address: SocketAddr, outcome: Outcome) {
        self.records.retain(|(other, _)| *other != address);
        if self.records.len() == RECORDS_MAX {
            self.records.pop_front();
        }
        self.records.push_back((address, outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    fn address(port: u16) -> SocketAddr {
        ([192, 0, 2, 1], port).into()
    }

    /// The ports of three silent addresses in the order of their attempts, each with the millisecond at which it begins.
    fn attempts(turns: &AddressTurns, now: Instant) -> Vec<(u16, u128)> {
        let mut race = turns.race(&[1, 2, 3].map(address), now, TIMEOUT);
        let next = || {
            let at = race.next_attempt_at()?;
            Some((race.poll_attempt(at)?.port(), (at - now).as_millis()))
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn failed_addresses_go_last_and_give_a_distant_one_time() {
        let mut turns = AddressTurns::default();
        let now = Instant::now();
        turns.handle_failure(address(1));
        assert_eq!(attempts(&turns, now), [(2, 0), (3, 250), (1, 1_250)]);
        turns.handle_failure(address(2));
        turns.handle_failure(address(3));
        turns.handle_failure(address(1));
        assert_eq!(attempts(&turns, now), [(2, 0), (3, 1_000), (1, 2_000)]);
        turns.handle_answer(address(1));
        turns.handle_answer(address(3));
        assert_eq!(attempts(&turns, now), [(3, 0), (1, 250), (2, 1_250)]);
    }

    #[test]
    fn a_closed_address_does_not_let_a_failed_one_overtake_the_attempts_under_way() {
        let mut turns = AddressTurns::default();
        let now = Instant::now();
        turns.handle_failure(address(1));
        let mut race = turns.race(&[1, 2, 3].map(address), now, TIMEOUT);
        assert_eq!(race.poll_attempt(now), Some(address(2)));
        let now = race.next_attempt_at().expect("two are left");
        assert_eq!(race.poll_attempt(now), Some(address(3)));
        race.handle_failure(address(3), now);
        assert_eq!(race.poll_attempt(now), None);
        race.handle_failure(address(2), now);
        assert_eq!(race.poll_attempt(now), Some(address(1)));
    }

    #[test]
    fn a_paused_address_is_left_out_while_there_is_another() {
        let mut turns = AddressTurns::default();
        let now = Instant::now();
        turns.pause(address(1), now + TIMEOUT);
        assert_eq!([now, now + TIMEOUT].map(|at| attempts(&turns, at).len()), [2, 3]);
        assert_eq!(turns.race(&[address(1)], now, TIMEOUT).poll_attempt(now), Some(address(1)));
    }

    #[test]
    fn the_records_are_bounded() {
        let mut turns = AddressTurns::default();
        (0..1_000).for_each(|port| turns.handle_failure(address(port)));
        assert_eq!(turns.records.len(), RECORDS_MAX);
    }
}
