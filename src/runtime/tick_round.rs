//! Spreads one tick of a core's services over several turns, so that hundreds of peers do not keep it from its sockets.

/// A peer's tick takes about 3 us.
const SERVICES_PER_TURN: usize = 32;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TickRound {
    services: usize,
    next: usize,
    left: usize,
}

impl TickRound {
    /// A tick is due. A core with few turns goes on where it was, so that it leaves no service out.
    pub(super) const fn restart(self, services: usize) -> Self {
        Self { services, next: self.next, left: services }
    }

    /// The core has paused, and must read before any deadline applies. The next round goes on where this one has ended.
    pub(super) const fn pause(self) -> Self {
        Self { left: 0, ..self }
    }

    pub(super) const fn is_active(self) -> bool {
        self.left > 0
    }

    /// Returns the slots of the services for this turn.
    pub(super) fn next_turn(&mut self) -> impl Iterator<Item = usize> + use<> {
        let Self { services, next, left } = *self;
        let count = left.min(SERVICES_PER_TURN);
        *self = Self { services, next: (next + count) % services.max(1), left: left - count };
        (next..next + count).map(move |slot| slot % services)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_gets_its_tick_even_if_each_turn_begins_a_round() {
        let services = 3 * SERVICES_PER_TURN;
        for begins_rounds in [false, true] {
            let mut round = TickRound::default().restart(services);
            let mut slots = Vec::new();
            for _ in 0..3 {
                round = if begins_rounds { round.restart(services) } else { round };
                slots.extend(round.next_turn());
            }
            assert_eq!(slots, Vec::from_iter(0..services));
            assert_eq!(round.is_active(), begins_rounds);
        }
    }
}
