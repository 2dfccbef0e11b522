//! The functions of `math` that the C library would compute differently on different platforms.
//!
//! The crate `libm` gives the same numbers everywhere, but leaves a NaN's sign and payload to the CPU and the compiler. Scripts can see
//! both, so they are set here to what the released versions give on x86-64. `c/portable.h` does the same for the operators.

use std::convert::identity;

use mlua::{Lua, Result, Table};
use state_machine::{Feature, Version};
use types::Rng;

use super::meter::{failure, with_run};

type Unary = fn(f64) -> f64;

/// A name, its function, and the result for an argument that is a NaN.
const UNARY: [(&str, Unary, Unary); 12] = [
    ("acos", libm::acos, quiet),
    ("asin", libm::asin, quiet),
    ("atan", libm::atan, identity),
    ("cos", libm::cos, quiet),
    ("cosh", libm::cosh, quiet_and_positive),
    ("exp", libm::exp, identity),
    ("log", libm::log, quiet_if_negative),
    ("log10", libm::log10, quiet_if_negative),
    ("sin", libm::sin, quiet),
    ("sinh", libm::sinh, quiet_and_positive),
    ("tan", libm::tan, quiet),
    ("tanh", libm::tanh, quiet),
];

/// The result of an invalid operation, such as the logarithm of -1.
const DEFAULT_NAN: f64 = f64::from_bits(0xfff8 << 48);

pub(super) fn library(lua: &Lua, version: Version) -> Result<Table> {
    let math = lua.create_table()?;
    for (name, function, of_nan) in UNARY {
        let call = move |x: f64| if x.is_nan() { of_nan(x) } else { with_portable_nan(function(x), &[]) };
        math.set(name, lua.create_function(move |_, x: f64| Ok(call(x)))?)?;
    }
    let binary = |function: fn(f64, f64) -> f64| {
        lua.create_function(move |_, (a, b): (f64, f64)| Ok(with_portable_nan(function(a, b), &[a, b])))
    };
    math.set("atan2", binary(libm::atan2)?)?;
    // Later versions keep Lua's own function, which is `^`.
    if !version.has(Feature::PortablePowers) {
        math.set("pow", binary(libm::pow)?)?;
    }
    math.set("random", lua.create_function(random)?)?;
    math.set(
        "randomseed",
        lua.create_function(|_, seed: f64| {
            with_run(|run| run.rng = Rng::new(seed as i64 as u64));
            Ok(())
        })?,
    )?;
    Ok(math)
}

fn random(_: &Lua, bounds: (Option<f64>, Option<f64>)) -> Result<f64> {
    let fraction = with_run(|run| run.rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
    let (low, high) = match bounds {
        (None, _) => return Ok(fraction),
        (Some(high), None) => (1.0, high.trunc()),
        (Some(low), Some(high)) => (low.trunc(), high.trunc()),
    };
    if low <= high {
        Ok(with_portable_nan((fraction * (high - low + 1.0)).floor() + low, &[]))
    } else {
        Err(failure("bad argument to 'random' (interval is empty)"))
    }
}

/// Replaces a `result` that is a NaN by the first NaN among the `arguments`, or else by the default.
fn with_portable_nan(result: f64, arguments: &[f64]) -> f64 {
    if !result.is_nan() {
        return result;
    }
    arguments.iter().copied().find(|argument| argument.is_nan()).map_or(DEFAULT_NAN, quiet)
}

fn quiet(nan: f64) -> f64 {
    f64::from_bits(nan.to_bits() | (1 << 51))
}

fn quiet_and_positive(nan: f64) -> f64 {
    quiet(nan).abs()
}

fn quiet_if_negative(nan: f64) -> f64 {
    if nan.is_sign_negative() { quiet(nan) } else { nan }
}
