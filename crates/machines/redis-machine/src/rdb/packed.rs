//! The compact containers inside RDB strings: listpacks, ziplists and intsets. Integers in them are returned as decimal text.

use super::input::{Input, RdbError, Result};
use crate::number::parse_i64;
use crate::store::Blob;

const END: u8 = 0xff;

/// What an element is counted as taking in memory.
const ELEMENT_BYTES: usize = 96;

fn decimal(number: i64) -> Blob {
    Blob::new(number.to_string().as_bytes())
}

/// Reads a string from `outer`, and the elements after its header.
fn elements(
    outer: &mut Input<'_>,
    header_len: usize,
    element: fn(&mut Input<'_>) -> Result<Blob>,
) -> Result<Vec<Blob>> {
    let bytes = outer.string()?;
    let (mut input, mut elements) = (Input::new(&bytes), Vec::new());
    input.take(header_len)?;
    while input.rest != [END] {
        outer.spend(ELEMENT_BYTES)?;
        elements.push(element(&mut input)?);
    }
    Ok(elements)
}

pub(super) fn listpack(outer: &mut Input<'_>) -> Result<Vec<Blob>> {
    elements(outer, 6, |input| {
        let before = input.rest.len();
        let first = input.byte()?;
        let string = |input: &mut Input<'_>, len: usize| input.take(len).map(Blob::new);
        let element = match first {
            ..0x80 => decimal(first.into()),
            0x80..0xc0 => string(input, usize::from(first & 0x3f))?,
            0xc0..0xe0 => decimal((i16::from_be_bytes([first, input.byte()?]) << 3 >> 3).into()),
            0xe0..0xf0 => input
                .byte()
                .and_then(|low| string(input, usize::from(first & 0x0f) << 8 | usize::from(low)))?,
            0xf0 => input.array().and_then(|len| string(input, u32::from_le_bytes(len) as usize))?,
            0xf1..=0xf4 => decimal(input.signed([2, 3, 4, 8][usize::from(first - 0xf1)])?),
            _ => return Err(RdbError::Malformed("a listpack")),
        };
        input.take(back_length_len(before - input.rest.len()))?;
        Ok(element)
    })
}

/// Each listpack element is followed by its length, seven bits to a byte, for reading backwards.
fn back_length_len(len: usize) -> usize {
    1 + [128, 16_383, 2_097_151, 268_435_455].iter().filter(|threshold| len >= **threshold).count()
}

pub(super) fn write_listpack(elements: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![0; 6];
    for element in elements {
        let start = out.len();
        match (parse_i64(element), element.len()) {
            (Some(number @ 0..128), _) => out.push(number as u8),
            (Some(number), _) => out.extend([&[0xf4][..], &number.to_le_bytes()].concat()),
            (None, len @ ..64) => out.extend([&[0x80 | len as u8], *element].concat()),
            (None, len) => out.extend([&[0xf0][..], &(len as u32).to_le_bytes(), element].concat()),
        }
        let len = out.len() - start;
        let groups = back_length_len(len);
        out.extend(
            (0..groups)
                .map(|at| (len >> (7 * (groups - 1 - at))) as u8 & 0x7f | if at == 0 { 0 } else { 0x80 }),
        );
    }
    out.push(END);
    let total = out.len() as u32;
    out[..4].copy_from_slice(&total.to_le_bytes());
    out[4..6].copy_from_slice(&u16::try_from(elements.len()).unwrap_or(u16::MAX).to_le_bytes());
    out
}

pub(super) fn ziplist(outer: &mut Input<'_>) -> Result<Vec<Blob>> {
    elements(outer, 10, |input| {
        // The length of the previous element.
        if input.byte()? == 0xfe {
            input.take(4)?;
        }
        let len = match input.byte()? {
            first @ ..0x40 => usize::from(first),
            first @ ..0x80 => usize::from(first & 0x3f) << 8 | usize::from(input.byte()?),
            0x80 => u32::from_be_bytes(input.array()?) as usize,
            0xc0 => return input.signed(2).map(decimal),
            0xd0 => return input.signed(4).map(decimal),
            0xe0 => return input.signed(8).map(decimal),
            0xf0 => return input.signed(3).map(decimal),
            0xfe => return input.signed(1).map(decimal),
            first @ 0xf1..=0xfd => return Ok(decimal(i64::from(first & 0x0f) - 1)),
            _ => return Err(RdbError::Malformed("a ziplist")),
        };
        input.take(len).map(Blob::new)
    })
}

pub(super) fn intset(outer: &mut Input<'_>) -> Result<Vec<Blob>> {
    let bytes = outer.string()?;
    let mut input = Input::new(&bytes);
    let (width, count) = (input.signed(4)? as usize, input.signed(4)? as usize);
    if !matches!(width, 2 | 4 | 8) || count.checked_mul(width) != Some(input.rest.len()) {
        return Err(RdbError::Malformed("an intset"));
    }
    outer.spend(count * ELEMENT_BYTES)?;
    (0..count).map(|_| input.signed(width).map(decimal)).collect()
}
