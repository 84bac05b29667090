//! Request ids.

/// Generates ids that are unique across members and restarts, as etcd does: the member's last 16 bits, 40
/// bits of its start time in milliseconds, and an 8-bit counter that overflows into the time. There are far
/// fewer than 256 requests a millisecond.
#[derive(Debug)]
pub(crate) struct RequestIds(u64);

/// Bits of the time and the counter.
const SUFFIX_BITS: u32 = 48;
const COUNTER_BITS: u32 = 8;

impl RequestIds {
    /// `started_unix_ms` is the current time.
    pub(crate) fn new(member: u64, started_unix_ms: u64) -> Self {
        let suffix = (started_unix_ms << COUNTER_BITS) & ((1 << SUFFIX_BITS) - 1);
        Self(member << SUFFIX_BITS | suffix)
    }

    /// The next id, never 0.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.0 = self.0.checked_add(1).unwrap_or(1);
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_of_its_member_and_its_time() {
        let mut ids = RequestIds::new(0x0012_3456_789a_bcde, 0x1_89ab_cdef);
        assert_eq!(ids.next_id(), 0xbcde_0189_abcd_ef01);
        assert_eq!(ids.next_id(), 0xbcde_0189_abcd_ef02);
    }

    #[test]
    fn an_id_is_never_0() {
        assert_eq!(RequestIds::new(0, 0).next_id(), 1);
        assert_eq!(RequestIds(u64::MAX).next_id(), 1);
    }
}
