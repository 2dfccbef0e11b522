//! The side that the simulator controls.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Mutex, OnceLock};

use types::sync::lock;

thread_local! {
    static PROCESS: Cell<usize> = const { Cell::new(0) };
}

static PLANTED: OnceLock<String> = OnceLock::new();

/// Makes the calling thread part of a simulated process.
pub fn enter_process(process: usize) {
    PROCESS.set(process);
}

/// Whether the calling thread belongs to a simulated process, where rare but legal behaviour may be made common.
pub fn is_simulated() -> bool {
    PROCESS.get() != 0
}

/// Plants a bug in all simulated processes.
///
/// # Panics
/// One is planted already.
pub fn plant(bug: &str) {
    PLANTED.set(bug.to_owned()).expect("only one bug is planted");
}

/// Whether the simulator has planted the bug with this name.
#[inline]
pub fn is_planted(bug: &str) -> bool {
    PLANTED.get().is_some_and(|planted| planted == bug)
}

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

/// A static of [`process_local!`].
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
