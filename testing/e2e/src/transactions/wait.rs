//! Waiting for a condition.

use std::time::{Duration, Instant};

use anyhow::Context;

/// Generous, for a slow and busy machine.
const LIMIT: Duration = Duration::from_secs(90);
const RETRY_DELAY: Duration = Duration::from_millis(150);

/// Repeats `attempt` until it succeeds.
pub async fn eventually<T>(what: &str, attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    by(Instant::now() + LIMIT, what, attempt).await
}

/// The same, with a deadline.
pub async fn by<T>(
    deadline: Instant,
    what: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| format!("waited in vain until {what}"));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
