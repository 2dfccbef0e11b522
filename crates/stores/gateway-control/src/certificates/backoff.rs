//! How long a host waits after a failed order. Times are in seconds.

const HOUR: u64 = 3600;
/// Let's Encrypt allows five failures an hour for a host, and pauses a host that keeps failing more than once a day.
const PAUSES: [u64; 8] = [5, 30, 120, 600, SHORT_PAUSE_MAX, 2 * HOUR, 8 * HOUR, 24 * HOUR];
const SHORT_PAUSE_MAX: u64 = HOUR / 2;
/// The longest of Let's Encrypt's rate limits lasts a week.
const RETRY_AFTER_MAX: u64 = 7 * 24 * HOUR;

/// An order that has failed.
#[derive(Clone, Copy, Default)]
pub(super) struct FailedOrder {
    /// How many had failed in a row before it.
    pub(super) earlier_failures: u32,
    /// The CA counts no order that does not reach it.
    pub(super) is_unreachable: bool,
    /// What the CA has asked for.
    pub(super) retry_after: u64,
    /// The remaining life of the host's certificate, if it has a valid one.
    pub(super) expires_in: Option<u64>,
}

impl FailedOrder {
    /// Unless the CA asks for it, no long pause outlasts the certificate.
    pub(super) fn pause(self) -> u64 {
        let pause = PAUSES[(self.earlier_failures as usize).min(PAUSES.len() - 1)];
        let limit = if self.is_unreachable { 0 } else { self.expires_in.map_or(u64::MAX, |left| left / 2) };
        pause.min(limit.max(SHORT_PAUSE_MAX)).max(self.retry_after.min(RETRY_AFTER_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_day_and_are_never_shorter_than_the_ca_asks() {
        let first = FailedOrder::default();
        let lasting = FailedOrder { earlier_failures: 50, ..first };
        for (order, pause) in [
            (first, 5),
            (FailedOrder { retry_after: HOUR, expires_in: Some(60), ..first }, HOUR),
            (FailedOrder { retry_after: u64::MAX, ..first }, RETRY_AFTER_MAX),
            (FailedOrder { retry_after: 1, ..lasting }, 24 * HOUR),
            (FailedOrder { expires_in: Some(6 * HOUR), ..lasting }, 3 * HOUR),
            (FailedOrder { is_unreachable: true, ..lasting }, HOUR / 2),
        ] {
            assert_eq!(order.pause(), pause);
        }
    }
}
