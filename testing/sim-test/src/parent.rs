//! The side of the test program that Cargo started: it starts the child, and reports its result.

use std::env;
use std::ffi::OsStr;
use std::process::{Command, Output};
use std::sync::{Condvar, Mutex, PoisonError};

use crate::{CHILD_VARIABLE, Mode, PASSED, SEED_VARIABLE};

/// How the names begin of the variables that a test inherits. Any other could configure the product, or send it to a proxy.
const INHERITED: [&str; 9] =
    ["CARGO", "DYLD_", "INSTA_", "LD_", "LLVM_", "PATH", "RUST_", "SIM_TEST_", "UPDATE_"];

/// Tests on the real clock that may run at once. More would slow each other down until their time limits pass.
const REAL_TESTS_MAX: usize = 2;

static REAL_TESTS: Mutex<usize> = Mutex::new(0);
static REAL_TEST_ENDED: Condvar = Condvar::new();

/// Runs the test `name` in a child, and panics with the child's standard error if it fails. So `#[should_panic]` works as usual.
#[track_caller]
pub(crate) fn run(name: &str, mode: Mode) {
    let output = match mode {
        Mode::Simulated { .. } => run_child(name),
        Mode::Real => {
            let _permit = RealTestPermit::acquire();
            run_child(name)
        }
    };
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    print!("{}", stdout.trim_start_matches("\nrunning 1 test\n"));
    if output.status.code() != Some(PASSED) {
        let setting = match mode {
            Mode::Simulated { seed } => format!("{SEED_VARIABLE}={seed}"),
            Mode::Real => "not simulated".to_owned(),
        };
        panic!("the test's process failed ({}; {setting}):\n{stderr}", output.status);
    }
    eprint!("{stderr}");
}

fn run_child(name: &str) -> Output {
    // Children draw the same random names, so each needs a directory of its own.
    let temporary = tempfile::tempdir().expect("a temporary directory can be created");
    // Some hashers take their seed from an address. If the host refuses, only an exact replay is lost.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    sim_env::disable_address_randomization();
    Command::new(env::current_exe().expect("the test program has a path"))
        .args(["--exact", name, "--include-ignored", "--nocapture", "--quiet"])
        .env_clear()
        .envs(env::vars_os().filter(|(variable, _)| is_inherited(variable)))
        .env("TMPDIR", temporary.path())
        .env(CHILD_VARIABLE, "1")
        .output()
        .expect("the test program can start itself")
}

fn is_inherited(variable: &OsStr) -> bool {
    INHERITED.iter().any(|start| variable.as_encoded_bytes().starts_with(start.as_bytes()))
}

/// One of the [`REAL_TESTS_MAX`] places.
struct RealTestPermit;

impl RealTestPermit {
    fn acquire() -> RealTestPermit {
        let running = REAL_TESTS.lock().unwrap_or_else(PoisonError::into_inner);
        let running = REAL_TEST_ENDED.wait_while(running, |running| *running == REAL_TESTS_MAX);
        *running.unwrap_or_else(PoisonError::into_inner) += 1;
        RealTestPermit
    }
}

impl Drop for RealTestPermit {
    fn drop(&mut self) {
        *REAL_TESTS.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        REAL_TEST_ENDED.notify_one();
    }
}
