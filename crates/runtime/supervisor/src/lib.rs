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
//! A driver's [`assert_invariant!`](types::assert_invariant) is such a panic. It restarts only the task under whose [`supervise`] it
//! stands, and is reported by name until the process ends. A service passes on its child tasks' panics with [`propagate_panic`].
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
use types::BrokenInvariant;
use types::sync::lock;

pub use spawn::{BlockingHandle, propagate_panic, spawn, spawn_blocking, spawn_in};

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
    /// The name of the invariant that one of the tasks has broken last. Its details are only logged, because they may quote data.
    pub broken_invariant: Option<String>,
    last_at: Instant,
}

/// Why one run of a task has failed.
struct Failure {
    message: String,
    broken_invariant: Option<BrokenInvariant>,
}

/// Runs `task(state.clone())` until it returns without an error. After a panic or an error, runs it again.
///
/// `name` is a label of a metric and is shown to every user, so it names the kind of work, as in "backup schedule".
pub fn supervise<'a, S, F>(name: &'static str, state: S, mut task: impl FnMut(S) -> F + Send + 'a) -> Task<'a>
where
    S: Clone + Send + 'a,
    F: Future<Output: Exit> + Send + 'a,
{
    let start = move || -> Task<'a, Option<Failure>> {
        let run = task(state.clone());
        Box::pin(async move { run.await.error().map(|message| Failure { message, broken_invariant: None }) })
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
    unwind(step).await.inspect_err(|panic| record(name, panic, false)).map_err(|panic| panic.message)
}

/// As [`catch_panic`], for a step that does not wait.
///
/// # Errors
/// The step panicked. That has been logged and counted.
pub fn catch_panic_now<T>(name: &'static str, step: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|payload| {
        let panic = describe(&*payload);
        record(name, &panic, false);
        panic.message
    })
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
    mut start: Box<dyn FnMut() -> Task<'a, Option<Failure>> + Send + 'a>,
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

async fn unwind<T>(mut task: Task<'_, T>) -> Result<T, Failure> {
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(payload) => Poll::Ready(Err(describe(&*payload))),
    })
    .await
}

fn describe(payload: &(dyn Any + Send)) -> Failure {
    let text =
        payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
    Failure {
        message: format!("panic: {}", text.unwrap_or("no message")),
        broken_invariant: BrokenInvariant::from_panic(payload),
    }
}

fn record(task: &str, failure: &Failure, has_stopped: bool) {
    let error = &failure.message;
    match has_stopped {
        true => tracing::error!(task, "a background task failed and has stopped: {error}"),
        false => tracing::error!(task, "a background task failed and will be retried: {error}"),
    }
    let mut table = table();
    let now = Instant::now();
    let first =
        || Failures { task: task.to_owned(), count: 0, has_stopped, broken_invariant: None, last_at: now };
    let failures = table.entry(task.to_owned()).or_insert_with(first);
    failures.count += 1;
    failures.has_stopped |= has_stopped;
    let name = failure.broken_invariant.as_ref().map(|broken| broken.name.clone());
    failures.broken_invariant = name.or(failures.broken_invariant.take());
    failures.last_at = now;
}

fn table() -> MutexGuard<'static, BTreeMap<String, Failures>> {
    lock(&FAILURES)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[sim_test::test]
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

    #[sim_test::test]
    async fn a_panic_is_reported_even_if_nothing_restarts() {
        report_panic("listener", Box::pin(async { panic!("a bug") })).await;
        assert!(of("listener").has_stopped);

        let caught = catch_panic::<()>("step", Box::pin(async { panic!("a bug") })).await;
        assert_eq!((caught, of("step").has_stopped), (Err("panic: a bug".to_owned()), false));
    }

    #[test]
    fn a_step_that_does_not_wait_is_reported_with_its_invariant() {
        let holders = 2;
        let caught = catch_panic_now("index", || {
            types::assert_invariant!(holders <= 1, OneHolder, "{holders} holders");
        });
        assert!(caught.is_err());
        assert_eq!(of("index").broken_invariant.as_deref(), Some("OneHolder"));
    }

    #[sim_test::test]
    async fn a_broken_invariant_in_a_child_restarts_only_its_service_and_stays_named() {
        let runs = AtomicU32::new(0);
        let service = async |runs: &AtomicU32| {
            let run = runs.fetch_add(1, Ordering::Relaxed);
            let child = spawn(async move {
                types::assert_invariant!(run > 0, PublishedOnce, "in run {run}");
            });
            propagate_panic(child.await);
            if run == 1 { Err("a later error") } else { Ok(()) }
        };
        let neighbour_runs = AtomicU32::new(0);
        let neighbour = async |own: &AtomicU32| {
            own.fetch_add(1, Ordering::Relaxed);
            while runs.load(Ordering::Relaxed) < 3 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };

        tokio::join!(supervise("outbox", &runs, service), supervise("neighbour", &neighbour_runs, neighbour));

        assert_eq!(neighbour_runs.into_inner(), 1);
        assert_eq!(of("outbox").broken_invariant.as_deref(), Some("PublishedOnce"));
        assert_eq!(of("outbox").count, 2);
    }

    fn of(task: &str) -> Failures {
        failures().into_iter().find(|failures| failures.task == task).unwrap()
    }
}
