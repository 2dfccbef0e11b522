//! The hooks of a release, which compile to constants or to nothing. `simulated` documents them.

use types::Buggify;

use crate::Request;

/// A constant of [`knob!`](crate::knob).
pub struct Knob<T>(pub T);

impl<T: Copy> Knob<T> {
    /// The constant's value.
    #[inline(always)]
    pub fn get(&self) -> T {
        self.0
    }
}

/// A release is never simulated.
#[inline(always)]
pub fn is_simulated() -> bool {
    false
}

/// A release enables no buggify point.
#[inline(always)]
pub fn buggify() -> Buggify {
    Buggify::default()
}

/// A release makes no request fail.
#[inline(always)]
pub fn is_failing(_kind: Request, _name: &str) -> bool {
    false
}

/// Declares constants.
#[macro_export]
macro_rules! knob {
    ($($(#[$attribute:meta])* $visibility:vis const $name:ident: $type:ty = $value:expr, simulated: $range:expr;)+) => {
        $($(#[$attribute])* $visibility const $name: $crate::Knob<$type> = $crate::Knob($value);)+
    };
}

/// Does nothing, and does not evaluate the condition.
#[macro_export]
macro_rules! reached {
    ($state:literal $(, if $condition:expr)?) => {{
        $(_ = || $condition;)?
    }};
}

/// Declares nothing.
#[macro_export]
macro_rules! bugs {
    ($($bugs:tt)+) => {};
}

/// Declares ordinary statics.
#[macro_export]
macro_rules! process_local {
    ($($(#[$attribute:meta])* static $name:ident: $type:ty = $value:expr;)+) => {
        $($(#[$attribute])* static $name: $type = $value;)+
    };
}
