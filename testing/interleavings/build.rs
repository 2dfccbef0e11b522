//! Prepares the shipped source files for shuttle: redirects `std::sync`, and adds planted bugs that a test can switch on.
//!
//! If a file changes so that a bug's text is no longer found, the test of that bug fails.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const SOURCES: [(&str, &str); 3] = [
    ("runtime/node", "mailbox"),
    ("runtime/node", "combining_lock"),
    ("machines/state-machine", "read_lease"),
];

/// A name, an expression of the source, and what the bug evaluates instead.
const BUGS: [(&str, &str, &str); 8] = [
    ("room-is-not-announced", "inner.senders_sleeping > 0", "false"),
    ("leftovers-wake-nobody", "inner.items.is_empty() && !inner.closed", "!inner.closed"),
    ("close-is-overlooked", "inner.items.is_empty() && !inner.closed", "inner.items.is_empty()"),
    ("earlier-deadline-wakes-nobody", "deadline + DEADLINE_TOLERANCE < alarm", "false"),
    ("rung-timer-counts-as-set", "inner.alarm = None", "()"),
    ("offer-is-not-dispatched", "inner.items.is_empty() && inner.state == State::Idle", "false"),
    (
        "lease-is-stored-before-its-slot",
        "self.committed.store(committed.0, Ordering::SeqCst)",
        "self.until.store(until.map_or(0, |until| until.0), Ordering::SeqCst); self.committed.store(committed.0, Ordering::SeqCst)",
    ),
    ("reader-ignores-the-applied-slot", "self.applied.load(Ordering::Acquire)", "u64::MAX"),
];

fn main() -> Result<(), Box<dyn Error>> {
    let mut modules = String::new();
    for (package, module) in SOURCES {
        let path = format!("../../crates/{package}/src/{module}.rs");
        println!("cargo::rerun-if-changed={path}");
        let source = fs::read_to_string(&path)?;
        let shipped = source.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        modules += &format!("#[allow(unused, clippy::all)]\nmod {module} {{\n{shipped}}}\n");
    }
    for (bug, right, wrong) in BUGS {
        modules = modules
            .replace(right, &format!("(if crate::is_planted({bug:?}) {{ {wrong} }} else {{ {right} }})"));
    }
    let out = Path::new(&env::var("OUT_DIR")?).join("shipped.rs");
    Ok(fs::write(out, modules.replace("std::sync::", "crate::sync::"))?)
}
