//! Repeats something at a fixed interval until a time limit. It is always tried once, and an attempt is never cancelled.

use std::future::ready;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Repeats `attempt` while it fails with a transient error and `limit` has not passed.
///
/// # Errors
/// That of the last attempt.
pub async fn retry_until<T, E, F: Future<Output = Result<T, E>>>(
    limit: Duration,
    pause: Duration,
    mut attempt: impl FnMut() -> F,
    is_transient: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(error) if is_transient(&error) && started.elapsed() < limit => {}
            outcome => return outcome,
        }
        sleep(pause).await;
    }
}

/// Waits until `condition` holds or `limit` has passed, and returns whether it holds.
pub async fn wait_until(limit: Duration, pause: Duration, mut condition: impl FnMut() -> bool) -> bool {
    retry_until(limit, pause, || ready(condition().then_some(()).ok_or(())), |()| true).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[sim_test::test]
    async fn only_transient_errors_are_retried_and_only_within_the_limit() {
        for (limit, outcomes, expected) in [
            (HOUR, [Err("busy"), Err("busy"), Ok(3)], Ok(3)),
            (HOUR, [Err("busy"), Err("refused"), Ok(3)], Err("refused")),
            (Duration::ZERO, [Err("busy"), Ok(2), Ok(3)], Err("busy")),
            (Duration::ZERO, [Ok(1), Ok(2), Ok(3)], Ok(1)),
        ] {
            let mut outcomes = outcomes.into_iter();
            let attempt = || ready(outcomes.next().unwrap());
            assert_eq!(retry_until(limit, Duration::ZERO, attempt, |error| *error == "busy").await, expected);
        }
    }

    #[sim_test::test]
    async fn a_wait_says_whether_the_condition_came_to_hold() {
        let mut answers = [false, false, true].into_iter();
        assert!(wait_until(HOUR, Duration::ZERO, || answers.next().unwrap()).await);
        assert!(!wait_until(Duration::from_millis(2), Duration::ZERO, || false).await);
    }
}
