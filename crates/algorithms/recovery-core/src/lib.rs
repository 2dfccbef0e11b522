//! The decisions of the continuous archive, of restores and of mirrors, as pure state machines.

pub mod archive;
pub mod mirror;
mod planted;
pub mod restore;
pub mod scheduled_backups;

/// A field that is 0 before cluster version 6 is left out, so that its record keeps the released form.
fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}
