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
    ("leftovers-wake-nobody", "!inner.items.is_empty() || !inner.owner_sleeps", "!inner.owner_sleeps"),
    ("awake-owner-keeps-its-deadline", "inner.must_wake = true", "inner.must_wake = inner.owner_sleeps"),
    ("earlier-deadline-wakes-nobody", "deadline.is_some_and(is_earlier)", "false"),
    ("owner-forgets-its-deadline", "deadline = next", "deadline = None"),
    (
        "owner-does-not-wait-for-the-lock",
        "self.run_batch(lock(), BlockingBudget::Short)",
        "self.worker.try_lock().map_err(|_| drop(lock())).ok().and_then(|slot| self.run_batch(slot, BlockingBudget::Short))",
    ),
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
