//! The time limits that follow from the election timeout.

use std::time::Duration;

/// How long one request to a group may take: disk and network, and two elections.
pub fn request_timeout(election_timeout: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election_timeout
}

/// The shortest lease: one and a half election timeouts, rounded up to whole seconds, so that a lease outlives a change of leader.
pub fn lease_ttl_min_seconds(election_timeout: Duration) -> i64 {
    let half_millis = election_timeout.as_millis().saturating_mul(3);
    i64::try_from(half_millis.div_ceil(2000)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With its default election timeout of 1 s, etcd grants 2 s to a client that asks for 1.
    #[test]
    fn the_shortest_lease_is_one_and_a_half_election_timeouts_rounded_up() {
        assert_eq!(
            [1000, 2000, 100].map(|millis| lease_ttl_min_seconds(Duration::from_millis(millis))),
            [2, 3, 1]
        );
    }
}
