//! Limits and intervals that a seed may make tiny, so that a short run reaches what takes a real cluster hours.
//!
//! # Source
//! FoundationDB's knobs (Zhou et al., "FoundationDB: A Distributed Unbundled Transactional Key Value Store", SIGMOD 2021, §4).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::time::Duration;

use types::Rng;

/// For each knob that is turned, the seed of its value.
static TURNED: OnceLock<BTreeMap<String, u64>> = OnceLock::new();

/// Declares constants that a seed may replace, in all its processes, by a value from a range. `NAME.get()` reads one.
///
/// ```text
/// knob! {
///     /// Entries between two audits.
///     const AUDIT_ENTRIES: u64 = 1 << 16, simulated: 16..=256;
/// }
/// ```
///
/// Every value of the range must be legal beside any values of the other knobs. A state machine has no knobs, because what a log entry
/// does must never change.
#[macro_export]
macro_rules! knob {
    ($($(#[$attribute:meta])* $visibility:vis const $name:ident: $type:ty = $value:expr, simulated: $range:expr;)+) => {
        $(
            $(#[$attribute])*
            $visibility static $name: $crate::Knob<$type> =
                $crate::Knob::new(module_path!(), stringify!($name), $value, $range);
            $crate::simulated::submit! {
                $crate::simulated::KnobEntry { name: || $name.name(), value: || format!("{:?}", $name.get()) }
            }
        )+
    };
}

/// A constant of [`knob!`](crate::knob).
pub struct Knob<T> {
    module: &'static str,
    name: &'static str,
    real: T,
    simulated: RangeInclusive<T>,
    drawn: OnceLock<T>,
}

/// What a knob can hold.
pub trait KnobValue: Copy + Debug {
    /// The value as a number.
    fn to_number(self) -> u64;
    /// The inverse of [`to_number`](KnobValue::to_number).
    fn from_number(number: u64) -> Self;
}

/// A knob of any type.
pub struct KnobEntry {
    /// Returns its module and its name, as in `node::config::AUDIT_ENTRIES`.
    pub name: fn() -> String,
    /// Returns its value in this process.
    pub value: fn() -> String,
}

inventory::collect!(KnobEntry);

impl<T> Knob<T> {
    /// Takes the value of a real process, and the values of a seed that turns the knob.
    pub const fn new(
        module: &'static str,
        name: &'static str,
        real: T,
        simulated: RangeInclusive<T>,
    ) -> Self {
        Knob { module, name, real, simulated, drawn: OnceLock::new() }
    }

    /// Its module and its name.
    pub fn name(&self) -> String {
        format!("{}::{}", self.module, self.name)
    }
}

impl<T: KnobValue> Knob<T> {
    /// The constant's value.
    #[inline]
    pub fn get(&self) -> T {
        let Some(turned) = TURNED.get() else { return self.real };
        *self.drawn.get_or_init(|| match turned.get(&self.name()) {
            Some(seed) => T::from_number(draw(
                *seed,
                self.simulated.start().to_number(),
                self.simulated.end().to_number(),
            )),
            None => self.real,
        })
    }
}

/// The knobs of all crates in this program, in no order.
pub fn knobs() -> impl Iterator<Item = &'static KnobEntry> {
    inventory::iter::<KnobEntry>.into_iter()
}

/// Turns the knobs with these names. Each comes with the seed of its value.
///
/// # Panics
/// It is called twice.
pub fn turn_knobs(seeds: BTreeMap<String, u64>) {
    TURNED.set(seeds).expect("knobs are turned once");
}

/// A quarter of the draws give the lowest value, at which most limits go wrong.
fn draw(seed: u64, lowest: u64, highest: u64) -> u64 {
    let mut rng = Rng::new(seed);
    if rng.below(4) == 0 { lowest } else { rng.between(lowest, highest) }
}

impl KnobValue for Duration {
    fn to_number(self) -> u64 {
        self.as_micros() as u64
    }

    fn from_number(number: u64) -> Duration {
        Duration::from_micros(number)
    }
}

macro_rules! integers {
    ($($type:ty),+) => {
        $(impl KnobValue for $type {
            fn to_number(self) -> u64 {
                self as u64
            }

            fn from_number(number: u64) -> $type {
                number as $type
            }
        })+
    };
}

integers!(u32, u64, i64, usize);

#[cfg(test)]
mod tests {
    use super::*;

    crate::knob! {
        const TURNED_PAUSE: Duration = Duration::from_secs(60), simulated: Duration::from_millis(5)..=Duration::from_millis(9);
        const UNTOUCHED_COUNT: usize = 1000, simulated: 1..=4;
    }

    #[test]
    fn only_a_knob_that_is_turned_leaves_its_real_value() {
        assert_eq!(TURNED_PAUSE.get(), Duration::from_secs(60));

        turn_knobs(BTreeMap::from([(TURNED_PAUSE.name(), 7)]));

        assert!((5..=9).contains(&TURNED_PAUSE.get().as_millis()));
        assert_eq!(UNTOUCHED_COUNT.get(), 1000);
        assert_eq!(knobs().count(), 2);
    }
}
