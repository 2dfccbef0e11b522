//! Keeps background tasks from failing unnoticed: logs and counts their panics and errors, and restarts them.
//!
//! Each function below wraps a future, and the caller spawns the result. So a task still ends with whatever owns it.
//!
//! ```text
//!   supervise     starts the task again after a back-off
//!   report_panic  for a task that cannot start again; the failure is reported until the process ends
//!   catch_panic   for a step whose caller handles the failure
//! ```
//!
//! Off the path of a request, tasks start by [`spawn()`], [`spawn_in`] and [`spawn_blocking`], which are compiled once.
//!
//! Not here: the threads of a replica, whose failure stops that replica.

mod spawn;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;
use std::time::{Duration, Instant};

use timing::Backoff;
use types::sync::lock;

pub use spawn::{BlockingHandle, spawn, spawn_blocking, spawn_in};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// A restarted task counts as healthy after this long without a failure.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);

sim_hooks::process_local! {
    static FAILURES: Mutex<BTreeMap<String, Failures>> = Mutex::new(BTreeMap::new());
}

/// A wrapped task.
pub type Task<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What a task may return: `()` or a `Result`.
pub trait Exit {
    /// Why the task failed, if it did.
    fn error(self) -> Option<String>;
}

/// The failures of all tasks with one name.
#[derive(Clone, Debug)]
pub struct Failures {
    /// The tasks' name.
    pub task: String,
    /// How many since the process started.
    pub count: u64,
    /// Whether one of the tasks has ended for good.
    pub has_stopped: bool,
    last_at: Instant,
}

/// Runs `task(state.clone())` until it returns without an error. After a panic or an error, runs it again.
///
/// `name` is a label of a metric and is shown to every user, so it names the kind of work, as in "backup schedule".
pub fn supervise<'a, S, F>(name: &'static str, state: S, mut task: impl FnMut(S) -> F + Send + 'a) -> Task<'a>
where
    S: Clone + Send + 'a,
    F: Future<Output: Exit> + Send + 'a,
{
    let start = move || -> Task<'a, Option<String>> {
        let run = task(state.clone());
        Box::pin(async move { run.await.error() })
    };
    restart_on_failure(name, Box::new(start))
}

/// Runs a task that cannot be started again.
pub fn report_panic<'a>(name: impl Display + Send + 'a, task: Task<'a>) -> Task<'a> {
    Box::pin(async move {
        if let Err(panic) = unwind(task).await {
            record(&name.to_string(), &panic, true);
        }
    })
}

/// Runs one step of some work that goes on after a failure.
///
/// # Errors
/// The step panicked. That has been logged and counted.
pub async fn catch_panic<T>(name: &'static str, step: Task<'_, T>) -> Result<T, String> {
    unwind(step).await.inspect_err(|panic| record(name, panic, false))
}

/// Every task that has failed in this process, by name.
pub fn failures() -> Vec<Failures> {
    table().values().cloned().collect()
}

impl Failures {
    /// Whether a task has stopped, or has failed recently.
    pub fn is_current(&self) -> bool {
        self.has_stopped || self.last_at.elapsed() < HEALTHY_AFTER
    }
}

impl Exit for () {
    fn error(self) -> Option<String> {
        None
    }
}

impl<T, E: Display> Exit for Result<T, E> {
    fn error(self) -> Option<String> {
        self.err().map(|error| error.to_string())
    }
}

fn restart_on_failure<'a>(
    name: &'static str,
    mut start: Box<dyn FnMut() -> Task<'a, Option<String>> + Send + 'a>,
) -> Task<'a> {
    Box::pin(async move {
        let mut backoff = BACKOFF;
        loop {
            let started = Instant::now();
            let Some(error) = unwind(Box::pin(async { start().await })).await.unwrap_or_else(Some) else {
                return;
            };
            record(name, &error, false);
            if started.elapsed() > HEALTHY_AFTER {
                backoff = BACKOFF;
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    })
}

async fn unwind<T>(mut task: Task<'_, T>) -> Result<T, String> {
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(payload) => Poll::Ready(Err(describe(&*payload))),
    })
    .await
}

fn describe(payload: &(dyn Any + Send)) -> String {
    let text =
        payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
    format!("panic: {}", text.unwrap_or("no message"))
}

fn record(task: &str, error: &str, has_stopped: bool) {
    match has_stopped {
        true => tracing::error!(task, "a background task failed and has stopped: {error}"),
        false => tracing::error!(task, "a background task failed and will be retried: {error}"),
    }
    let (mut table, now) = (table(), Instant::now());
    let first = || Failures { task: task.to_owned(), count: 0, has_stopped, last_at: now };
    let failures = table.entry(task.to_owned()).or_insert_with(first);
    failures.count += 1;
    failures.has_stopped |= has_stopped;
    failures.last_at = now;
}

fn table() -> MutexGuard<'static, BTreeMap<String, Failures>> {
    lock(&FAILURES)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_task_is_restarted_after_a_panic_and_after_an_error_until_it_succeeds() {
        let runs = AtomicU32::new(0);
        let flaky = async |runs: &AtomicU32| match runs.fetch_add(1, Ordering::Relaxed) {
            0 => panic!("a bug"),
            1 => Err("an error"),
            _ => Ok(()),
        };
        supervise("flaky", &runs, flaky).await;
        let failures = of("flaky");
        assert_eq!((runs.into_inner(), failures.count), (3, 2));
        assert!(failures.is_current() && !failures.has_stopped);
    }

    #[tokio::test]
    async fn a_panic_is_reported_even_if_nothing_restarts() {
        report_panic("listener", Box::pin(async { panic!("a bug") })).await;
        assert!(of("listener").has_stopped);

        let caught = catch_panic::<()>("step", Box::pin(async { panic!("a bug") })).await;
        assert_eq!((caught, of("step").has_stopped), (Err("panic: a bug".to_owned()), false));
    }

    fn of(task: &str) -> Failures {
        failures().into_iter().find(|failures| failures.task == task).unwrap()
    }
}
