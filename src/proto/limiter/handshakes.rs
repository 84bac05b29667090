//! Limits failed handshakes, by address and by member.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Instant;

use super::{Bucket, Sender};
use crate::id::MemberId;

/// Failures per second from one address that get a response: enough for one etcd member whose two streams are
/// both rejected, each dialled ten times a second.
const PER_ADDRESS: u32 = 20;

/// Failures per second from all addresses together that get a response.
const TOTAL: u32 = 200;

/// Failures per second of one known member, from any address, that get a response: twice what both its
/// streams need. Members have separate limits because 128 of them may share one address, and unknown senders
/// must not use up what members need.
const PER_MEMBER: u32 = 40;

/// Limit on the senders with a bucket. At most 400 address buckets can be missing a token at any time (a
/// burst of 200, and 200 more in the second in which they refill), and a cluster has far fewer members than
/// the rest, so removing the full buckets always makes room.
const SENDERS_MAX: usize = 2048;

/// How the address of a connection relates to the known members.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Standing {
    /// The address of a known member. Failures from other addresses do not lock it out.
    MemberAddress,
    OtherAddress,
}

/// Counts failed handshakes and decides which of them get a response.
///
/// A successful handshake is never limited. Only the request identifies the member: behind a NAT or a
/// port-forwarding proxy, a valid member has the same address as any number of outdated ones. So every
/// request is read, within the limits of [`Slots`](super::Slots), and when failures exceed the
/// limits, the connection is closed without a response.
///
/// A known member has its own buckets, so that it learns why it is rejected even while others fail. But any
/// sender can claim to be a known member. So requests from the member's own addresses and requests from
/// elsewhere have separate buckets, and a false claim from elsewhere takes nothing from the member.
#[derive(Clone, Debug, Default)]
pub(crate) struct HandshakeLimiter {
    total: Bucket,
    /// Full buckets may be omitted.
    senders: HashMap<Sender, Bucket>,
}

impl HandshakeLimiter {
    /// Counts a failed handshake from `address`. If true, send a response; otherwise just close the
    /// connection.
    ///
    /// `member` is the known peer that the request names, if any. `standing` says whether `address` belongs
    /// to that peer or, if none is named, to any peer.
    #[must_use = "a failure beyond the limits gets no response"]
    pub(crate) fn answers(
        &mut self,
        address: IpAddr,
        member: Option<MemberId>,
        standing: Standing,
        now: Instant,
    ) -> bool {
        if member.is_some_and(|member| self.take(Sender::Member(member, standing), PER_MEMBER, now)) {
            return true;
        }
        let answers = self.admits(address, standing, now);
        // Failures without a response take no tokens, so that one address that fails constantly does not use
        // up the total for all others.
        if answers {
            self.total.take(TOTAL, now);
            self.take(Sender::at(address), PER_ADDRESS, now);
        }
        answers
    }

    /// Whether a failure from `address` that names no member would get a response.
    fn admits(&self, address: IpAddr, standing: Standing, now: Instant) -> bool {
        let bucket = self.senders.get(&Sender::at(address));
        bucket.is_none_or(|bucket| bucket.has_token(PER_ADDRESS, now))
            && (standing == Standing::MemberAddress || self.total.has_token(TOTAL, now))
    }

    /// Takes a token from the bucket of a sender.
    fn take(&mut self, sender: Sender, per_second: u32, now: Instant) -> bool {
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&sender) {
            self.senders.retain(|_, bucket| !bucket.is_full(now));
            if self.senders.len() >= SENDERS_MAX {
                return false;
            }
        }
        self.senders.entry(sender).or_default().take(per_second, now)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::time::Duration;

    use super::*;

    impl HandshakeLimiter {
        fn charge(&mut self, address: IpAddr, member: Option<MemberId>, now: Instant) {
            let _ = self.answers(address, member, Standing::OtherAddress, now);
        }
    }

    fn address(last: u32) -> IpAddr {
        Ipv4Addr::from_bits(0x0a00_0000 + last).into()
    }

    #[test]
    fn an_address_that_keeps_failing_is_limited_alone() {
        let (mut limiter, now) = (HandshakeLimiter::default(), Instant::now());
        for _ in 0..20 {
            assert!(limiter.admits(address(1), Standing::OtherAddress, now));
            limiter.charge(address(1), None, now);
        }
        assert!(!limiter.admits(address(1), Standing::OtherAddress, now));
        assert!(!limiter.admits(address(1), Standing::MemberAddress, now), "its own failures");
        assert!(limiter.admits(address(2), Standing::OtherAddress, now));
        assert!(limiter.admits(address(1), Standing::OtherAddress, now + Duration::from_millis(50)));
    }

    #[test]
    fn the_total_limits_all_addresses_except_those_of_members() {
        let (mut limiter, now) = (HandshakeLimiter::default(), Instant::now());
        for i in 0..200 {
            limiter.charge(address(i), None, now);
        }
        assert!(!limiter.admits(address(1000), Standing::OtherAddress, now));
        assert!(limiter.admits(address(1000), Standing::MemberAddress, now));
    }

    #[test]
    fn rejected_members_behind_one_address_do_not_use_up_its_tokens() {
        let (mut limiter, mut now) = (HandshakeLimiter::default(), Instant::now());
        // 128 members, both streams of each rejected ten times a second.
        for _ in 0..100 {
            now += Duration::from_millis(100);
            for member in 1..=128 {
                limiter.charge(address(1), Some(MemberId(member)), now);
                limiter.charge(address(1), Some(MemberId(member)), now);
            }
            assert!(limiter.admits(address(1), Standing::OtherAddress, now));
        }
    }

    #[test]
    fn a_claimed_member_id_gets_no_more_than_that_member() {
        let (mut limiter, now) = (HandshakeLimiter::default(), Instant::now());
        for _ in 0..60 {
            limiter.charge(address(1), Some(MemberId(1)), now);
        }
        assert!(!limiter.admits(address(1), Standing::OtherAddress, now));
    }

    #[test]
    fn a_false_claim_takes_nothing_from_the_member() {
        let (mut limiter, now) = (HandshakeLimiter::default(), Instant::now());
        let member = Some(MemberId(1));
        let answered = |limiter: &mut HandshakeLimiter, from, standing| {
            (0..1_000).filter(|_| limiter.answers(address(from), member, standing, now)).count()
        };
        assert_eq!(answered(&mut limiter, 2, Standing::OtherAddress), 40 + 20);
        assert_eq!(answered(&mut limiter, 3, Standing::OtherAddress), 20, "no more from another address");
        assert_eq!(answered(&mut limiter, 1, Standing::MemberAddress), 40 + 20);
    }

    #[test]
    fn an_address_that_fails_constantly_does_not_use_up_the_total() {
        let (mut limiter, now) = (HandshakeLimiter::default(), Instant::now());
        let mut answers = |from| limiter.answers(address(from), None, Standing::OtherAddress, now);
        assert_eq!((0..1_000).filter(|_| answers(1)).count(), 20);
        assert_eq!((2..1_000).filter(|&from| answers(from)).count(), 180);
    }

    #[test]
    fn the_tables_are_bounded() {
        let (mut limiter, mut now) = (HandshakeLimiter::default(), Instant::now());
        for i in 0..20_000 {
            limiter.charge(address(i), Some(MemberId(u64::from(i))), now);
            limiter.charge(address(i), None, now);
            now += Duration::from_micros(100);
        }
        assert!(limiter.senders.len() <= SENDERS_MAX);
    }

    #[test]
    fn a_past_flood_does_not_exempt_the_next_address() {
        let (mut limiter, start) = (HandshakeLimiter::default(), Instant::now());
        // More addresses than the table holds, at the rate that the total allows.
        let mut now = start;
        for i in 0..2 * SENDERS_MAX as u32 {
            now += Duration::from_millis(5);
            limiter.charge(address(i), None, now);
        }
        now += Duration::from_secs(1);
        for _ in 0..20 {
            limiter.charge(address(1 << 20), None, now);
        }
        assert!(!limiter.admits(address(1 << 20), Standing::OtherAddress, now));
    }

    #[test]
    fn all_addresses_of_an_ipv6_prefix_count_as_one() {
        let key = |text: &str| Sender::at(text.parse::<Ipv6Addr>().expect("valid").into());
        assert_eq!(key("2001:db8::1"), key("2001:db8::ffff:2"));
        assert_ne!(key("2001:db8::1"), key("2001:db8:0:1::1"));
        assert_eq!(key("::ffff:10.0.0.1"), Sender::at(address(1)));
    }
}
