//! Named steps of a long run, and the table of their times that ends it.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The steps that have finished: name, duration, and whether the step passed.
#[derive(Default)]
pub struct Steps(Mutex<Vec<(String, Duration, bool)>>);

impl Steps {
    /// Runs `body`, then prints how long each of its steps took.
    ///
    /// # Errors
    /// Those of `body`.
    pub fn timed(body: impl FnOnce(&Steps) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let (steps, started) = (Steps::default(), Instant::now());
        let result = body(&steps);
        println!("\n── {}", if result.is_ok() { "all steps passed" } else { "a step failed" });
        for (name, time, passed) in steps.0.into_inner().unwrap_or_else(PoisonError::into_inner) {
            println!("{name:<44} {:>5} s{}", time.as_secs(), if passed { "" } else { "  FAILED" });
        }
        println!("{:<44} {:>5} s", "total", started.elapsed().as_secs());
        result
    }

    /// Announces, runs and records one step.
    ///
    /// # Errors
    /// Those of `step`.
    pub fn run<T>(&self, name: &str, step: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        println!("\n── {name}");
        let started = Instant::now();
        let result = step();
        let mut steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        steps.push((name.to_owned(), started.elapsed(), result.is_ok()));
        result
    }
}
