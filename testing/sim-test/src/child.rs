//! The process that runs the body of one test.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{process, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{Mode, PASSED};

/// A test fails after this long on its own clock, so that no wait or poll is endless.
const TIME_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Unoptimised futures are large.
const STACK_BYTES: usize = 8 << 20;

const FAILED: i32 = 101;

/// Ends the process with the test's result. It cannot return to the test program, whose locks a simulated thread may hold for ever.
pub(crate) fn run(name: String, mode: Mode, body: fn()) -> ! {
    set_limits();
    let code = match mode {
        Mode::Simulated { seed } => simulate(seed, || run_with_limit(name, body)),
        Mode::Real => run_with_limit(name, body),
    };
    process::exit(code)
}

/// A host that refuses a limit keeps its own, with which most tests pass too.
fn set_limits() {
    // As a server does when it starts.
    let descriptors = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: descriptors.maximum, ..descriptors }).ok();
    // A loop that never blocks stops simulated time, so only a limit on processor time can end it.
    setrlimit(Resource::Cpu, Rlimit { current: Some(TIME_LIMIT.as_secs()), ..getrlimit(Resource::Cpu) }).ok();
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).ok();
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
use sim_env::run as simulate;

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn simulate(_seed: u64, _main: impl FnOnce() -> i32) -> i32 {
    unreachable!("this platform has only `Mode::Real`")
}

/// The body gets a new thread also because the calling one may have drawn real keys for its hash maps.
fn run_with_limit(name: String, body: fn()) -> i32 {
    let (passed, result) = mpsc::channel();
    let test = move || {
        body();
        passed.send(()).ok();
    };
    thread::Builder::new().name(name).stack_size(STACK_BYTES).spawn(test).expect("a thread can start");
    match result.recv_timeout(TIME_LIMIT) {
        Ok(()) => PASSED,
        // The body has panicked, and has printed why.
        Err(RecvTimeoutError::Disconnected) => FAILED,
        Err(RecvTimeoutError::Timeout) => {
            eprintln!("the test has not ended after {TIME_LIMIT:?} on its clock");
            FAILED
        }
    }
}
