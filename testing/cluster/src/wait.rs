//! Polling for a condition.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

/// For what has no stated limit. Only a failing test reaches it, even on a slow and busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// Its last error, after [`PATIENCE`].
pub fn eventually<T>(attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually_within(PATIENCE, attempt)
}

/// The same with another limit.
///
/// # Errors
/// The last error of `attempt`, after `limit`.
pub fn eventually_within<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < limit => std::thread::sleep(pause(started)),
            result => return result,
        }
    }
}

/// [`eventually`], with an error that says what was awaited.
///
/// # Errors
/// As for [`eventually`].
pub fn until_ok<T>(what: &str, attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually(attempt).with_context(|| format!("waited in vain until {what}"))
}

/// Polls until `holds`.
///
/// # Errors
/// It fails once, or does not hold within [`PATIENCE`].
pub fn until(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    within(PATIENCE, what, || Ok(holds()?.then_some(())))
}

/// Polls until `look` finds something.
///
/// # Errors
/// It fails once, or finds nothing within `limit`. What it finds later does not count.
pub fn within<T>(
    limit: Duration,
    what: &str,
    look: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    poll(limit, Duration::MAX, what, look)
}

/// The same with short pauses, for a test that measures the time or looks for a passing state.
///
/// # Errors
/// As for [`within`].
pub fn closely<T>(
    limit: Duration,
    what: &str,
    look: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    poll(limit, Duration::from_millis(20), what, look)
}

fn poll<T>(
    limit: Duration,
    pause_max: Duration,
    what: &str,
    mut look: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        let found = look()?;
        ensure!(started.elapsed() < limit, "timed out after {limit:?}: {what}");
        if let Some(found) = found {
            return Ok(found);
        }
        std::thread::sleep(pause(started).min(pause_max));
    }
}

/// [`until_ok`] for async tests.
///
/// # Errors
/// As for [`eventually`].
pub async fn until_ok_async<T>(
    what: &str,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    by(Instant::now() + PATIENCE, what, attempt).await
}

/// The same, with a deadline.
///
/// # Errors
/// The last error of `attempt`, at the deadline.
pub async fn by<T>(
    deadline: Instant,
    what: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| format!("waited in vain until {what}"));
        }
        tokio::time::sleep(pause(started)).await;
    }
}

/// Grows with the wait: short waits end promptly, and long ones leave the CPU to the servers.
fn pause(started: Instant) -> Duration {
    (started.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(200))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eventually_repeats_after_errors_and_until_stops_at_the_first() {
        let mut attempts =
            (1..).map(|number| if number < 3 { Err(anyhow::anyhow!("no")) } else { Ok(number) });
        assert_eq!(eventually(|| attempts.next().unwrap()).unwrap(), 3);
        assert_eq!(until("it holds", || anyhow::bail!("broken")).unwrap_err().to_string(), "broken");
    }

    #[test]
    fn what_is_found_after_the_limit_does_not_count() {
        assert!(within(Duration::ZERO, "anything", || Ok(Some(()))).is_err());
    }
}
