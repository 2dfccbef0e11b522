//! A failed check, and the conversion of a panic into one.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A safety or liveness property that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the check that failed.
    pub check: &'static str,
    /// The values that show it.
    pub detail: String,
}

impl AsRef<Violation> for Violation {
    fn as_ref(&self) -> &Violation {
        self
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.detail)
    }
}

/// Runs `run` and reports a panic as a violation: a failed assertion in the simulated code is a finding, and must not end
/// the search.
///
/// # Errors
/// The violation that `run` returns, or the check `no panic`.
pub fn catch_panic<T>(run: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|panic| Err(Violation { check: "no panic", detail: panic_text(panic.as_ref()) }))
}

/// The message of a caught panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message").to_owned()
}
