//! `bit`: Lua BitOp.

use mlua::{FromLua, Lua, MultiValue, Result, Table};

type Binary = fn(i32, i32) -> i32;

const LOGICAL: [(&str, Binary); 3] = [("band", |x, y| x & y), ("bor", |x, y| x | y), ("bxor", |x, y| x ^ y)];

const SHIFTS: [(&str, Binary); 5] = [
    ("lshift", |x, by| x.wrapping_shl(by as u32)),
    ("rshift", |x, by| (x as u32).wrapping_shr(by as u32) as i32),
    ("arshift", |x, by| x.wrapping_shr(by as u32)),
    ("rol", |x, by| x.rotate_left(by as u32)),
    ("ror", |x, by| x.rotate_right(by as u32)),
];

pub(super) fn variadic_library(lua: &Lua) -> Result<Table> {
    let bit = binary_library(lua)?;
    for (name, function) in LOGICAL {
        let fold = move |lua: &Lua, (first, rest): (f64, MultiValue)| {
            let mut result = to_bits(first);
            for value in rest {
                let bits = match value.as_integer() {
                    Some(whole) => whole as i32,
                    None => to_bits(f64::from_lua(value, lua)?),
                };
                result = function(result, bits);
            }
            Ok(result)
        };
        bit.set(name, lua.create_function(fold)?)?;
    }
    Ok(bit)
}

/// The library with only two arguments for `band`, `bor` and `bxor`.
pub(super) fn binary_library(lua: &Lua) -> Result<Table> {
    let bit = lua.create_table()?;
    for (name, function) in LOGICAL.into_iter().chain(SHIFTS) {
        bit.set(
            name,
            lua.create_function(move |_, (x, y): (f64, f64)| Ok(function(to_bits(x), to_bits(y))))?,
        )?;
    }
    bit.set("tobit", lua.create_function(|_, x: f64| Ok(to_bits(x)))?)?;
    bit.set("bnot", lua.create_function(|_, x: f64| Ok(!to_bits(x)))?)?;
    bit.set("bswap", lua.create_function(|_, x: f64| Ok(to_bits(x).swap_bytes()))?)?;
    bit.set(
        "tohex",
        lua.create_function(|_, (x, digits): (f64, Option<f64>)| {
            Ok(to_hex(to_bits(x), digits.map_or(8, to_bits)))
        })?,
    )?;
    Ok(bit)
}

fn to_bits(number: f64) -> i32 {
    // Rounding is a call of the C library on some CPUs, and nearly every argument is whole.
    let whole = number as i64;
    if whole as f64 == number { whole as i32 } else { number.round_ties_even() as i64 as i32 }
}

/// The last `digits` hex digits; in upper case if that is negative.
fn to_hex(bits: i32, digits: i32) -> String {
    let all = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    all[8 - digits.unsigned_abs().min(8) as usize..].to_owned()
}
