//! Statics for each simulated process.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Mutex;

use types::sync::lock;

use super::PROCESS;

/// Declares statics that belong to one process. Simulated members share an address space, and each gets its own copy.
#[macro_export]
macro_rules! process_local {
    ($($(#[$attribute:meta])* static $name:ident: $type:ty = $value:expr;)+) => {
        $(
            $(#[$attribute])*
            static $name: $crate::simulated::ProcessLocal<$type> = $crate::simulated::ProcessLocal::new($value, || $value);
        )+
    };
}

/// A static of [`process_local!`](crate::process_local).
pub struct ProcessLocal<T: 'static> {
    real: T,
    create: fn() -> T,
    simulated: Mutex<BTreeMap<usize, &'static T>>,
}

impl<T> ProcessLocal<T> {
    /// Takes the value of the real process, and a function that creates the others.
    pub const fn new(real: T, create: fn() -> T) -> Self {
        ProcessLocal { real, create, simulated: Mutex::new(BTreeMap::new()) }
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let process = PROCESS.get();
        if process == 0 {
            return &self.real;
        }
        let mut values = lock(&self.simulated);
        values.entry(process).or_insert_with(|| Box::leak(Box::new((self.create)())))
    }
}
