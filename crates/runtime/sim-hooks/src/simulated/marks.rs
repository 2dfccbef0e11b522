//! Marks for rare states. A campaign that never reaches a state says nothing about it.

use std::sync::atomic::{AtomicBool, Ordering};

/// Marks a rare state: `reached!("a snapshot arrives during an audit")`, or `reached!("…", if condition)`.
///
/// A release does not evaluate the condition, so it must have no effect.
#[macro_export]
macro_rules! reached {
    ($state:literal $(, if $condition:expr)?) => {{
        static IS_REACHED: ::std::sync::atomic::AtomicBool = ::std::sync::atomic::AtomicBool::new(false);
        $crate::simulated::submit! {
            $crate::simulated::Mark { module: module_path!(), state: $state, is_reached: &IS_REACHED }
        }
        $(if $condition)? {
            IS_REACHED.store(true, ::std::sync::atomic::Ordering::Relaxed);
        }
    }};
}

/// A mark of [`reached!`](crate::reached).
pub struct Mark {
    /// Where it stands.
    pub module: &'static str,
    /// What has happened if it is reached.
    pub state: &'static str,
    /// Whether any simulated process has reached it.
    pub is_reached: &'static AtomicBool,
}

inventory::collect!(Mark);

/// The marks of all crates in this program, in no order. Each has its crate and its state as its name, and says whether it was reached.
pub fn marks() -> impl Iterator<Item = (String, bool)> {
    inventory::iter::<Mark>.into_iter().map(|mark| {
        (format!("{}: {}", super::crate_of(mark.module), mark.state), mark.is_reached.load(Ordering::Relaxed))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    #[test]
    fn a_mark_is_listed_whether_or_not_it_was_reached() {
        for number in [1, 3] {
            crate::reached!("an odd number", if number % 2 == 1);
            crate::reached!("an even number", if number % 2 == 0);
        }
        crate::reached!("the end");

        let marks: BTreeMap<_, _> = super::marks().collect();
        assert_eq!(marks.len(), 3);
        assert!(marks["sim-hooks: an odd number"] && marks["sim-hooks: the end"]);
        assert!(!marks["sim-hooks: an even number"]);
    }
}
