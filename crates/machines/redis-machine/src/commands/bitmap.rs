//! Strings as arrays of bits. Bit 0 is the highest bit of the first byte.

use super::string::{clamp_span, grow};
use crate::args::{Keyword, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::limits::STRING_BYTES_MAX;
use crate::number::parse_i64;
use crate::output::Output;
use crate::spec::flag::{FAST, GROWS, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{Blob, Value};
use crate::view::View;

/// How many bits a script may have read for the price of one instruction.
const BITS_PER_FUEL: usize = 256;

/// So many bytes are compared or summed at once.
const STRIDE: usize = 256;

/// A shorter result is copied into an allocation of its own size.
const MOVED_BYTES_MIN: usize = 4 << 10;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("setbit", 4, Keys::ONE, GROWS, setbit),
    Spec::read("getbit", 3, Keys::ONE, FAST, getbit),
    Spec::read("bitcount", -2, Keys::ONE, 0, bitcount),
    Spec::read("bitpos", -3, Keys::ONE, 0, bitpos),
    Spec::write("bitop", -4, Keys::Range(2, -1, 1), GROWS | STORE, bitop),
];

/// Reads an offset in units of `width` bits.
pub(crate) fn parse_offset(text: &[u8], width: usize) -> Result<usize> {
    let offset = parse_i64(text).and_then(|offset| usize::try_from(offset).ok()?.checked_mul(width));
    offset
        .filter(|offset| offset / 8 < STRING_BYTES_MAX)
        .ok_or(Error::fixed("ERR bit offset is not an integer or out of range"))
}

pub(crate) fn bit(bytes: &[u8], at: usize) -> bool {
    bytes.get(at / 8).is_some_and(|byte| byte & (0x80 >> (at % 8)) != 0)
}

pub(crate) fn set_bit(bytes: &mut [u8], at: usize, value: bool) {
    let mask = 0x80 >> (at % 8);
    bytes[at / 8] = if value { bytes[at / 8] | mask } else { bytes[at / 8] & !mask };
}

fn setbit(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let at = parse_offset(args[2], 1)?;
    let value = match args[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Error::new("bit is not an integer or out of range")),
    };
    let old = cx.get::<Blob>(args[1])?.filter(|bytes| at / 8 < bytes.len()).map(|bytes| bit(bytes, at));
    if old != Some(value) {
        set_bit(grow(cx, args[1], at / 8 + 1)?, at, value);
        cx.changed(args[1], Class::String, "setbit");
    }
    out.flag(old == Some(true));
    Ok(())
}

fn getbit(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let at = parse_offset(args[2], 1)?;
    out.flag(view.get::<Blob>(args[1])?.is_some_and(|bytes| bit(bytes, at)));
    Ok(())
}

/// Reads `[start [end [BYTE|BIT]]]`, and returns the first and last bit, unless the range is empty.
/// With `clamps_start`, two negative ends before the string mean its first unit even if they are in the wrong order.
fn parse_span(args: &[&[u8]], len: usize, clamps_start: bool) -> Result<Option<(usize, usize)>> {
    let unit_bits = match args.get(2..).unwrap_or_default() {
        [] => 8,
        [unit] if Keyword::new(unit).as_str() == "byte" => 8,
        [unit] if Keyword::new(unit).as_str() == "bit" => 1,
        _ => return Err(Error::SYNTAX),
    };
    let start = args.first().map_or(Ok(0), |start| integer(start))?;
    let end = args.get(1).map_or(Ok(-1), |end| integer(end))?;
    let units = len as i64 * 8 / unit_bits;
    let start = if clamps_start && start < 0 { (start + units).max(0) } else { start };
    let span = clamp_span(start, end, units);
    Ok(span.map(|(start, end)| ((start * unit_bits) as usize, ((end + 1) * unit_bits - 1) as usize)))
}

/// The bytes that hold the bits from `first` to `last`, with their positions. Each is XORed with `flip`, and bits outside are cleared.
fn masked(bytes: &[u8], (first, last): (usize, usize), flip: u8) -> impl Iterator<Item = (usize, u8)> {
    (first / 8..).zip(&bytes[first / 8..=last / 8]).map(move |(at, byte)| {
        let head = if at == first / 8 { 0xff >> (first % 8) } else { 0xff };
        let tail = if at == last / 8 { 0xff << (7 - last % 8) } else { 0xff };
        (at, (byte ^ flip) & head & tail)
    })
}

/// The first of the [`masked`] bytes that is not 0.
fn first_masked(bytes: &[u8], (first, last): (usize, usize), flip: u8) -> Option<(usize, u8)> {
    let find = |span| masked(bytes, span, flip).find(|(_, byte)| *byte != 0);
    find((first, last.min(first | 7))).or_else(|| {
        let (strides, _) = bytes[first / 8 + 1..=last / 8].as_chunks::<STRIDE>();
        let empty = [flip; STRIDE];
        let start = (first / 8 + 1 + STRIDE * strides.iter().take_while(|it| **it == empty).count()) * 8;
        (start <= last).then(|| find((start, last))).flatten()
    })
}

/// Adds three words bit by bit. Returns the low and the high bits of the sums.
#[inline(always)]
fn add_bits(a: u64, b: u64, c: u64) -> (u64, u64) {
    (a ^ b ^ c, a & b | (a ^ b) & c)
}

/// Adds four words to the running `ones` and `twos`, and returns the carry. A call would keep the loop from being vectorised.
#[inline(always)]
fn add_four(ones: &mut u64, twos: &mut u64, [a, b, c, d]: [u64; 4]) -> u64 {
    let (sum, first) = add_bits(*ones, a, b);
    let (sum, second) = add_bits(sum, c, d);
    let (twos_sum, carry) = add_bits(*twos, first, second);
    *ones = sum;
    *twos = twos_sum;
    carry
}

/// Sums eight words with carry-save adders, and counts only the carries (Harley and Seal). A portable build has no instruction that counts.
fn count_in_strides(strides: &[[u8; STRIDE]]) -> usize {
    const LANES: usize = STRIDE / 64;
    let [mut ones, mut twos, mut fours, mut eights] = [[0_u64; LANES]; 4];
    for stride in strides {
        let words = stride.as_chunks::<8>().0;
        for lane in 0..LANES {
            let word = |at: usize| u64::from_le_bytes(words[at * LANES + lane]);
            let low = add_four(&mut ones[lane], &mut twos[lane], [word(0), word(1), word(2), word(3)]);
            let high = add_four(&mut ones[lane], &mut twos[lane], [word(4), word(5), word(6), word(7)]);
            let (sum, carry) = add_bits(fours[lane], low, high);
            fours[lane] = sum;
            eights[lane] += u64::from(carry.count_ones());
        }
    }
    let count = |words: [u64; LANES]| words.iter().map(|word| word.count_ones() as usize).sum::<usize>();
    count(ones) + 2 * count(twos) + 4 * count(fours) + 8 * eights.iter().sum::<u64>() as usize
}

fn count_ones(bytes: &[u8], (first, last): (usize, usize)) -> usize {
    let (strides, rest) = bytes[first / 8..=last / 8].as_chunks::<STRIDE>();
    let (words, tail) = rest.as_chunks::<8>();
    let counts = words
        .iter()
        .map(|word| u64::from_le_bytes(*word).count_ones())
        .chain(tail.iter().map(|byte| byte.count_ones()));
    let outside = (first / 8 * 8..first).chain(last + 1..(last / 8 + 1) * 8).filter(|at| bit(bytes, *at));
    count_in_strides(strides) + counts.map(|count| count as usize).sum::<usize>() - outside.count()
}

fn bitcount(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if view.has_7_4_results() {
        // The arguments are checked even if there is no such key.
        if args.len() == 3 {
            return Err(Error::SYNTAX);
        }
        parse_span(&args[2..], 0, false)?;
    }
    let Some(bytes) = view.get::<Blob>(args[1])? else {
        out.count(0);
        return Ok(());
    };
    if args.len() == 3 {
        return Err(Error::SYNTAX);
    }
    let span = parse_span(&args[2..], bytes.len(), false)?;
    view.caller.spend(span.map_or(0, |(first, last)| (last - first) / BITS_PER_FUEL), 1);
    out.count(span.map_or(0, |span| count_ones(bytes, span)));
    Ok(())
}

fn bitpos(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let wanted = match integer(args[2])? {
        wanted @ (0 | 1) => wanted == 1,
        _ => return Err(Error::new("The bit argument must be 1 or 0.")),
    };
    if view.has_7_4_results() {
        parse_span(&args[3..], 0, true)?;
    }
    let Some(bytes) = view.get::<Blob>(args[1])? else {
        out.integer(if wanted { -1 } else { 0 });
        return Ok(());
    };
    let position = parse_span(&args[3..], bytes.len(), view.has_7_4_results())?.and_then(|span| {
        let found = first_masked(bytes, span, if wanted { 0 } else { 0xff });
        view.caller.spend(found.map_or(span.1, |(at, _)| at * 8).saturating_sub(span.0) / BITS_PER_FUEL, 1);
        // Without an end, the string counts as padded with zeros.
        let padding = (!wanted && args.len() < 5).then_some(span.1 + 1);
        found.map(|(at, byte)| at * 8 + byte.leading_zeros() as usize).or(padding)
    });
    out.integer(position.map_or(-1, |position| position as i64));
    Ok(())
}

fn bitop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (operation, is_current) = (Keyword::new(args[1]), cx.view().has_current_commands());
    let (initial, combine): (u8, Merge) = match operation.as_str() {
        name @ ("diff" | "diff1" | "andor") if is_current && args.len() == 4 => {
            return Err(Error::new(format_args!(
                "BITOP {} must be called with at least two source keys.",
                name.to_uppercase()
            )));
        }
        "diff" | "diff1" | "andor" | "one" if is_current => {
            (0, |result, source| merge(result, source, |left, right| left | right))
        }
        "and" => (0xff, |result, source| merge(result, source, |left, right| left & right)),
        "or" => (0, |result, source| merge(result, source, |left, right| left | right)),
        "xor" => (0, |result, source| merge(result, source, |left, right| left ^ right)),
        "not" if args.len() == 4 => {
            (0xff, |result, source| merge(result, source, |left, right| left ^ right))
        }
        "not" => return Err(Error::new("BITOP NOT must be called with a single source key.")),
        _ => return Err(Error::SYNTAX),
    };
    let source = |key: &&[u8]| Ok(cx.get::<Blob>(key)?.map_or(&[][..], |bytes| bytes));
    let sources = args[3..].iter().map(source).collect::<Result<Vec<_>>>()?;
    let mut result = vec![initial; sources.iter().map(|source| source.len()).max().unwrap_or(0)];
    // These combine the first source with the union of the others.
    let last_step: Option<Merge> = match operation.as_str() {
        "diff" => Some(|result, source| merge(result, source, |others, first| first & !others)),
        "diff1" => Some(|result, source| merge(result, source, |others, first| others & !first)),
        "andor" => Some(|result, source| merge(result, source, |others, first| others & first)),
        _ => None,
    };
    // For `ONE`, the bits that several sources have.
    let mut repeated = vec![0; if operation.as_str() == "one" { result.len() } else { 0 }];
    for source in &sources[usize::from(last_step.is_some())..] {
        repeated
            .iter_mut()
            .zip(result.iter().zip(*source))
            .for_each(|(byte, (seen, new))| *byte |= seen & new);
        combine(&mut result, source);
    }
    result.iter_mut().zip(repeated).for_each(|(byte, repeated)| *byte &= !repeated);
    if let Some(combine) = last_step {
        combine(&mut result, sources[0]);
    }
    out.count(result.len());
    if result.is_empty() {
        cx.delete(args[2]);
    } else {
        let value = if result.len() < MOVED_BYTES_MIN { Blob::new(&result) } else { Blob::growable(result) };
        cx.store(args[2], Value::String(value), Class::String, "set")?;
    }
    Ok(())
}

/// [`merge`] with one operation, for which the compiler uses vector instructions.
type Merge = fn(&mut [u8], &[u8]);

/// Combines `source`, padded with zeros, into `result`.
#[inline(always)]
fn merge(result: &mut [u8], source: &[u8], combine: impl Fn(u8, u8) -> u8) {
    let (front, back) = result.split_at_mut(source.len());
    front.iter_mut().zip(source).for_each(|(byte, other)| *byte = combine(*byte, *other));
    back.iter_mut().for_each(|byte| *byte = combine(*byte, 0));
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn strides_count_and_find_what_single_bits_do() {
        let mut rng = Rng::new(1);
        for round in 0..300 {
            let (len, flip) = (1 + rng.below(5 * STRIDE as u64), [0, 0xff][round % 2]);
            let mut bytes = vec![flip; len as usize];
            for _ in 0..[0, 1, 3, 2_000][round / 2 % 4] {
                bytes[rng.below(len) as usize] = rng.below(256) as u8;
            }
            let mut ends =
                [rng.below(len * 8) as usize, [rng.below(len * 8), len * 8 - 1][round % 3 / 2] as usize];
            ends.sort_unstable();
            let (span, bits) = (ends.into(), ends[0]..=ends[1]);
            assert_eq!(count_ones(&bytes, span), bits.clone().filter(|at| bit(&bytes, *at)).count());
            assert_eq!(
                first_masked(&bytes, span, flip).map(|(at, byte)| at * 8 + byte.leading_zeros() as usize),
                bits.into_iter().find(|at| bit(&bytes, *at) == (flip == 0))
            );
        }
    }
}
