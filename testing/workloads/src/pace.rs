//! How long clients pause between their operations.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

static FACTOR: AtomicU32 = AtomicU32::new(1);

/// Multiplies the pauses of this process's later workloads. It is for tests with more members than the machine can keep up with.
pub fn set_factor(factor: u32) {
    FACTOR.store(factor, Ordering::Relaxed);
}

pub(crate) fn scaled(pause: Duration) -> Duration {
    pause * FACTOR.load(Ordering::Relaxed)
}
