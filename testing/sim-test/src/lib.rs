//! Runs a test in a fresh process, on simulated time and a private network.
//!
//! ```text
//! #[sim_test::test]
//! async fn a_lease_expires() { … }
//! ```
//!
//! The test program starts itself again for each such test, and the child runs the test's body under `sim-env` with a fixed seed.
//! Computation takes no simulated time, and time jumps when every thread waits. So the result does not depend on the machine's speed
//! or load, a wait costs nothing, and no other test can take a port. The child also has its own statics, descriptors and temporary
//! directory, and none of the developer's environment variables.
//!
//! | `SIM_TEST_SEED` | effect |
//! |---|---|
//! | a number | Another order of threads, and other random numbers |
//! | `real` | No simulation. This is the only mode where `sim-env` cannot run, as on macOS |

mod child;
mod parent;
mod ports;

use std::env;
use std::pin::Pin;

pub use ports::{free_address, free_port};
pub use sim_test_macro::test;

/// Set in the process that runs a test's body.
const CHILD_VARIABLE: &str = "SIM_TEST_CHILD";
const SEED_VARIABLE: &str = "SIM_TEST_SEED";
const DEFAULT_SEED: u64 = 1;

/// The child's exit code after the body has returned. It is not 0, with which a test program also ends if it finds no such test.
const PASSED: i32 = 42;

/// What a test runs on.
#[derive(Clone, Copy)]
enum Mode {
    Simulated { seed: u64 },
    Real,
}

/// What [`test`] expands to.
#[doc(hidden)]
#[track_caller]
pub fn run(module: &str, function: &str, is_real: bool, body: fn()) {
    // The test program's names lack the crate.
    let name = match module.split_once("::") {
        Some((_, module)) => format!("{module}::{function}"),
        None => function.to_owned(),
    };
    let mode = if is_real { Mode::Real } else { requested_mode() };
    if env::var_os(CHILD_VARIABLE).is_some() {
        child::run(name, mode, body);
    }
    parent::run(&name, mode);
}

/// Runs the body of an `async` test.
#[doc(hidden)]
pub fn block_on(is_multi_thread: bool, body: Pin<Box<dyn Future<Output = ()>>>) {
    let mut builder = match is_multi_thread {
        true => tokio::runtime::Builder::new_multi_thread(),
        false => tokio::runtime::Builder::new_current_thread(),
    };
    builder.worker_threads(2).enable_all().build().expect("a runtime can be built").block_on(body);
}

fn requested_mode() -> Mode {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        return Mode::Real;
    }
    match env::var(SEED_VARIABLE).as_deref() {
        Ok("real") => Mode::Real,
        Ok(seed) => Mode::Simulated { seed: seed.parse().expect("SIM_TEST_SEED is a number or `real`") },
        Err(_) => Mode::Simulated { seed: DEFAULT_SEED },
    }
}
