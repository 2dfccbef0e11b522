//! Named invariants, checked in every build.
//!
//! An invariant is something that only our own bug can break. Bytes from a peer, a client or a disk are validated and refused
//! instead: they must never trip one.
//!
//! Both macros take a condition, the invariant's name, and a message with the numbers that show the fault. The message is only
//! formatted when the condition is false.

use std::any::Any;
use std::fmt;

const PREFIX: &str = "invariant ";
const INFIX: &str = " is broken: ";

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{PREFIX}{name}{INFIX}{detail}")]
pub struct BrokenInvariant {
    /// The name under which its module documents it, such as `ElectionSafety`.
    pub name: String,
    /// The numbers that show the fault.
    pub detail: String,
}

impl BrokenInvariant {
    /// Describes a broken invariant.
    #[cold]
    pub fn new(name: &str, detail: fmt::Arguments<'_>) -> BrokenInvariant {
        BrokenInvariant { name: name.to_owned(), detail: detail.to_string() }
    }

    /// Stops the current thread's work by panicking. The payload is a plain string, so that the panic hook prints it.
    #[cold]
    #[track_caller]
    pub fn panic(self) -> ! {
        panic!("{self}")
    }

    /// Returns the invariant that caused a caught panic, or `None` if the panic had another cause.
    pub fn from_panic(payload: &(dyn Any + Send)) -> Option<BrokenInvariant> {
        let (name, detail) = payload.downcast_ref::<String>()?.strip_prefix(PREFIX)?.split_once(INFIX)?;
        Some(BrokenInvariant { name: name.to_owned(), detail: detail.to_owned() })
    }
}

/// Asserts a precondition or a postcondition. If it is false, this panics, and the driver stops the replica.
///
/// `assert_invariant!(first > commit, CommittedStays, "truncating at {first:?}, committed up to {commit:?}")`
#[macro_export]
macro_rules! assert_invariant {
    ($holds:expr, $name:ident, $($detail:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            $crate::BrokenInvariant::new(stringify!($name), format_args!($($detail)+)).panic()
        }
    };
}

/// Like [`assert_invariant!`], but returns `Err(BrokenInvariant)` from the enclosing function.
#[macro_export]
macro_rules! ensure_invariant {
    ($holds:expr, $name:ident, $($detail:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::BrokenInvariant::new(stringify!($name), format_args!($($detail)+)));
        }
    };
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    fn check(commit: u64, last: u64) -> Result<(), BrokenInvariant> {
        ensure_invariant!(commit <= last, CommitWithinLog, "commit {commit}, last {last}");
        Ok(())
    }

    #[test]
    fn a_failed_check_names_the_invariant_and_its_numbers() {
        assert_eq!(check(5, 5), Ok(()));
        let message = check(7, 5).unwrap_err().to_string();
        assert_eq!(message, "invariant CommitWithinLog is broken: commit 7, last 5");
    }

    #[test]
    fn a_failed_assertion_is_recovered_from_its_panic() {
        let (commit, last) = (7, 5);
        let payload = catch_unwind(|| {
            assert_invariant!(commit <= last, CommitWithinLog, "commit {commit}, last {last}");
        });
        assert_eq!(BrokenInvariant::from_panic(&*payload.unwrap_err()), check(commit, last).err());
    }

    #[test]
    fn another_panic_is_not_a_broken_invariant() {
        let slot = 3;
        let payload = catch_unwind(|| panic!("no slot {slot}")).unwrap_err();
        assert_eq!(BrokenInvariant::from_panic(&*payload), None);
    }
}
