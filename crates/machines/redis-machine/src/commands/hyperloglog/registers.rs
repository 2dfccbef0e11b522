//! The two encodings of a HyperLogLog's registers. The same registers always get the same bytes, which are replicated state.
//!
//! ```text
//!   dense:   six bits for each register, lowest first
//!   sparse:  00llllll  up to 64 zeros     01llllll llllllll  up to 16,384 zeros     1vvvvvll  up to 4 registers of 1 to 32
//! ```

use crate::error::{Error, Result};

pub(super) const REGISTERS: usize = 1 << 14;
pub(super) const HEADER_LEN: usize = 16;
pub(super) const DENSE_LEN: usize = HEADER_LEN + REGISTERS * 6 / 8;
pub(super) const STALE: u8 = 0x80;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const SPARSE_VALUE_MAX: u8 = 32;
const SHORT_ZEROS_MAX: usize = 64;
const VALUE_RUN_MAX: usize = 4;

/// So many words of eight registers are unpacked or packed at a time.
const PART_WORDS: usize = 128;

const INVALID: Error = Error::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: Error = Error::fixed("INVALIDOBJ Corrupted HLL object detected");

/// How many registers have each value.
pub(super) type Histogram = [u32; 64];

/// Adjacent registers with one value.
#[derive(Clone, Copy, Debug)]
struct Run {
    value: u8,
    len: usize,
}

/// The run of each code of one byte. Without a table, the processor would have to guess the kind of every code.
static SHORT_RUNS: [(u8, u8); 256] = {
    let (mut runs, mut at) = ([(0, 0); 256], 0);
    while at < runs.len() {
        let code = at as u8;
        runs[at] =
            if code < 0x80 { (0, (code & 0x3f) + 1) } else { ((code >> 2 & 0x1f) + 1, (code & 3) + 1) };
        at += 1;
    }
    runs
};

impl Run {
    /// Reads one code. Returns `None` at the end, and before a code that is cut short.
    #[inline]
    fn read(codes: &mut &[u8]) -> Option<Run> {
        match **codes {
            [0x40..0x80] | [] => None,
            [high @ 0x40..0x80, low, ..] => {
                *codes = &codes[2..];
                Some(Run { value: 0, len: (usize::from(high & 0x3f) << 8 | usize::from(low)) + 1 })
            }
            [code, ..] => {
                *codes = &codes[1..];
                let (value, len) = SHORT_RUNS[usize::from(code)];
                Some(Run { value, len: len.into() })
            }
        }
    }

    /// Its value must be at most [`SPARSE_VALUE_MAX`].
    #[inline]
    fn write(self, out: &mut Vec<u8>) {
        match self {
            Run { len: 0, .. } => {}
            Run { value: 0, len: len @ ..=SHORT_ZEROS_MAX } => out.push(len as u8 - 1),
            Run { value: 0, len } => out.extend((0x4000 | (len - 1) as u16).to_be_bytes()),
            Run { value, len } => {
                let parts = (0..len).step_by(VALUE_RUN_MAX).map(|at| (len - at).min(VALUE_RUN_MAX) as u8);
                parts.for_each(|part| out.push(0x80 | (value - 1) << 2 | (part - 1)));
            }
        }
    }
}

fn header(encoding: u8) -> [u8; HEADER_LEN] {
    [b'H', b'Y', b'L', b'L', encoding, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, STALE]
}

pub(super) fn is_dense(value: &[u8]) -> Result<bool> {
    match value {
        [b'H', b'Y', b'L', b'L', DENSE, ..] if value.len() == DENSE_LEN => Ok(true),
        [b'H', b'Y', b'L', b'L', SPARSE, ..] if value.len() >= HEADER_LEN => Ok(false),
        _ => Err(INVALID),
    }
}

pub(super) fn dense_register(value: &[u8], index: usize) -> u8 {
    let at = HEADER_LEN + index * 6 / 8;
    let pair = u16::from_le_bytes([value[at], value.get(at + 1).copied().unwrap_or(0)]);
    (pair >> (index * 6 % 8)) as u8 & 0x3f
}

pub(super) fn set_dense_register(value: &mut [u8], index: usize, register: u8) {
    let difference = u16::from(dense_register(value, index) ^ register) << (index * 6 % 8);
    value[HEADER_LEN + index * 6 / 8..]
        .iter_mut()
        .zip(difference.to_le_bytes())
        .for_each(|(byte, bits)| *byte ^= bits);
}

/// Eight registers, one in each byte, from the six bytes at the low end of `packed`.
#[inline]
fn unpack(packed: u64) -> u64 {
    let word = packed & 0x00ff_ffff | packed << 8 & 0x00ff_ffff_0000_0000;
    let word = word & 0x0000_0fff_0000_0fff | word << 4 & 0x0fff_0000_0fff_0000;
    word & 0x003f_003f_003f_003f | word << 2 & 0x3f00_3f00_3f00_3f00
}

#[inline]
fn pack(registers: u64) -> u64 {
    let word = registers & 0x003f_003f_003f_003f | registers >> 2 & 0x0fc0_0fc0_0fc0_0fc0;
    let word = word & 0x0000_0fff_0000_0fff | word >> 4 & 0x00ff_f000_00ff_f000;
    word & 0x00ff_ffff | word >> 8 & 0xffff_ff00_0000
}

/// Gives `visit` the registers of a dense value in parts, each with the index of its first.
///
/// Every loop here and in [`encode`] does one thing to whole words, so that the compiler uses vector instructions.
#[inline]
fn visit_dense(value: &[u8], mut visit: impl FnMut(usize, &[u8])) {
    let mut words = [[0; 8]; PART_WORDS];
    for (number, part) in value[HEADER_LEN..].as_chunks::<{ 6 * PART_WORDS }>().0.iter().enumerate() {
        for (four, packed) in words.as_chunks_mut::<4>().0.iter_mut().zip(part.as_chunks::<24>().0) {
            let load = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| packed[at + byte]));
            *four = [load(0), load(6), load(12), load(16) >> 16].map(u64::to_le_bytes);
        }
        words.iter_mut().for_each(|word| *word = unpack(u64::from_le_bytes(*word)).to_le_bytes());
        visit(number * 8 * PART_WORDS, words.as_flattened());
    }
}

/// Gives `visit` each run of a sparse value with the index of its first register.
#[inline]
fn visit_runs(value: &[u8], mut visit: impl FnMut(usize, Run)) -> Result {
    let (mut codes, mut index) = (&value[HEADER_LEN..], 0);
    while let Some(run) = Run::read(&mut codes) {
        if index + run.len > REGISTERS {
            return Err(CORRUPT);
        }
        visit(index, run);
        index += run.len;
    }
    if codes.is_empty() && index == REGISTERS { Ok(()) } else { Err(CORRUPT) }
}

/// Raises `registers` to those of a value.
pub(super) fn merge_into(registers: &mut [u8], value: &[u8]) -> Result {
    if is_dense(value)? {
        visit_dense(value, |first, part| {
            registers[first..]
                .iter_mut()
                .zip(part)
                .for_each(|(register, new)| *register = (*register).max(*new));
        });
        return Ok(());
    }
    visit_runs(value, |index, run| {
        registers[index] = registers[index].max(run.value);
        if (run.value > 0) & (run.len > 1) {
            registers[index..][..run.len]
                .iter_mut()
                .for_each(|register| *register = run.value.max(*register));
        }
    })
}

pub(super) fn histogram(registers: &[u8]) -> Histogram {
    // Most registers have one of a few values, and additions to one counter would wait for each other.
    let mut lanes = [[0; 64]; 8];
    for eight in registers.as_chunks::<8>().0 {
        lanes.iter_mut().zip(eight).for_each(|(lane, register)| lane[usize::from(register & 0x3f)] += 1);
    }
    std::array::from_fn(|value| lanes.iter().map(|lane| lane[value]).sum())
}

pub(super) fn histogram_of(value: &[u8]) -> Result<Histogram> {
    if is_dense(value)? {
        let mut registers = Vec::with_capacity(REGISTERS);
        visit_dense(value, |_, part| registers.extend_from_slice(part));
        return Ok(histogram(&registers));
    }
    let mut histogram = [0; 64];
    visit_runs(value, |_, run| histogram[usize::from(run.value)] += run.len as u32).map(|()| histogram)
}

/// A sparse value if that has at most `sparse_len_max` bytes, and otherwise a dense one.
pub(super) fn encode(registers: &[u8], sparse_len_max: usize) -> Vec<u8> {
    encode_sparse(registers, sparse_len_max).unwrap_or_else(|| {
        let (mut value, mut words) = (vec![0; DENSE_LEN], [0; PART_WORDS]);
        value[..HEADER_LEN].copy_from_slice(&header(DENSE));
        let parts = value[HEADER_LEN..].chunks_mut(6 * PART_WORDS).zip(registers.chunks(8 * PART_WORDS));
        for (packed, part) in parts {
            words
                .iter_mut()
                .zip(part.as_chunks().0)
                .for_each(|(word, it)| *word = pack(u64::from_le_bytes(*it)));
            for (bytes, [a, b, c, d]) in packed.as_chunks_mut::<24>().0.iter_mut().zip(words.as_chunks().0) {
                let joined = [a | b << 48, b >> 16 | c << 32, c >> 32 | d << 16].map(u64::to_le_bytes);
                bytes.copy_from_slice(joined.as_flattened());
            }
        }
        value
    })
}

fn encode_sparse(mut registers: &[u8], len_max: usize) -> Option<Vec<u8>> {
    // Each run takes a byte or more.
    let count_changes =
        |part: &[u8]| part.iter().zip(&part[1..]).map(|(a, b)| u8::from(a != b)).fold(0, u8::wrapping_add);
    if registers.chunks(256).map(|part| usize::from(count_changes(part))).sum::<usize>() > len_max {
        return None;
    }
    let mut out = header(SPARSE).to_vec();
    while let [value, ..] = *registers {
        if value > SPARSE_VALUE_MAX {
            return None;
        }
        let mut len = 8 * registers.as_chunks::<8>().0.iter().take_while(|word| **word == [value; 8]).count();
        len += registers[len..].iter().take_while(|other| **other == value).count();
        Run { value, len }.write(&mut out);
        registers = &registers[len..];
    }
    (out.len() <= len_max).then_some(out)
}

/// Raises one register of a sparse value in place, with the result that [`encode`] would give.
///
/// Returns false, and changes nothing, if `rank` needs a dense value or `encode` would not have written this one. Redis may have.
pub(super) fn raise_sparse(value: &mut Vec<u8>, index: usize, rank: u8) -> bool {
    if rank > SPARSE_VALUE_MAX || value[..HEADER_LEN] != header(SPARSE) {
        return false;
    }
    let Some(place) = find_in_canonical(value, index) else { return false };
    if place.run.value >= rank {
        return true;
    }
    // Only runs with the old or the new value can be cut or joined. Both kinds of neighbour have codes of one byte.
    let is_affected = |run: Run| run.value > 0 && (run.value == rank || run.value == place.run.value);
    let mut rest = &value[place.end..];
    let Run { value: old, len } = place.run;
    let mut runs = vec![
        Run { value: old, len: index - place.index },
        Run { value: rank, len: 1 },
        Run { value: old, len: place.index + len - index - 1 },
    ];
    let mut ahead = rest;
    while let Some(run) = Run::read(&mut ahead).filter(|run| is_affected(*run)) {
        runs.push(run);
        rest = ahead;
    }
    // The earlier codes of a run are full, so only the code before this one can grow.
    let start = place.previous.filter(|run| is_affected(*run)).map_or(place.start, |run| {
        runs.insert(0, run);
        place.start - 1
    });
    runs.retain(|run| run.len > 0);
    let (end, mut codes) = (value.len() - rest.len(), Vec::new());
    for equals in runs.chunk_by(|left, right| left.value == right.value) {
        Run { value: equals[0].value, len: equals.iter().map(|run| run.len).sum() }.write(&mut codes);
    }
    value.splice(start..end, codes);
    true
}

/// One code of a sparse value.
struct Place {
    run: Run,
    /// Of its first register.
    index: usize,
    /// Of its bytes.
    start: usize,
    end: usize,
    previous: Option<Run>,
}

/// The code that holds a register, if the value is intact and has the codes that [`encode`] chooses.
fn find_in_canonical(value: &[u8], wanted: usize) -> Option<Place> {
    let (mut codes, mut index, mut is_canonical, mut place) = (&value[HEADER_LEN..], 0, true, None);
    let mut previous = Run { value: u8::MAX, len: 0 };
    loop {
        let start = value.len() - codes.len();
        let Some(run) = Run::read(&mut codes) else { break };
        let end = value.len() - codes.len();
        // These operators do not branch.
        is_canonical &= (run.value != previous.value) | ((run.value > 0) & (previous.len == VALUE_RUN_MAX));
        is_canonical &= (end - start == 1) | (run.len > SHORT_ZEROS_MAX);
        if wanted.wrapping_sub(index) < run.len {
            place = Some(Place { run, index, start, end, previous: (index > 0).then_some(previous) });
        }
        (index, previous) = (index + run.len, run);
    }
    place.filter(|_| is_canonical && codes.is_empty() && index == REGISTERS)
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn both_encodings_hold_the_registers_and_give_their_histogram() {
        let mut rng = Rng::new(1);
        for (count, value_max) in [(0, 1), (900, 32), (900, 33), (40_000, 2), (40_000, 63)] {
            let mut registers = vec![0; REGISTERS];
            (0..count).for_each(|_| {
                registers[rng.below(REGISTERS as u64) as usize] = 1 + rng.below(value_max) as u8
            });
            let expected =
                std::array::from_fn(|it| registers.iter().filter(|r| usize::from(**r) == it).count() as u32);
            let (dense, sparse) = (encode(&registers, 0), encode(&registers, DENSE_LEN));
            assert!((0..REGISTERS).all(|index| dense_register(&dense, index) == registers[index]));
            assert_eq!(sparse == dense, value_max > 32);
            if sparse != dense {
                assert_eq!(
                    [encode(&registers, sparse.len()), encode(&registers, sparse.len() - 1)],
                    [&sparse[..], &dense]
                );
            }
            for value in [dense, sparse] {
                let mut merged = vec![0; REGISTERS];
                merge_into(&mut merged, &value).unwrap();
                assert_eq!(merged, registers);
                assert_eq!([histogram_of(&value).unwrap(), histogram(&merged)], [expected; 2]);
            }
        }
    }

    #[test]
    fn an_edit_in_place_gives_the_bytes_of_a_new_encoding() {
        let mut rng = Rng::new(2);
        for (first, span, value_max) in [(0, 30, 2), (0, 60, 3), (REGISTERS - 40, 40, 1), (5_000, 900, 32)] {
            let mut registers = vec![0; REGISTERS];
            let mut value = encode(&registers, DENSE_LEN);
            for _ in 0..250 {
                let (index, rank) = (first + rng.below(span) as usize, 1 + rng.below(value_max) as u8);
                registers[index] = registers[index].max(rank);
                assert!(raise_sparse(&mut value, index, rank));
                assert_eq!(value, encode(&registers, DENSE_LEN));
            }
        }
    }

    #[test]
    fn only_what_was_encoded_here_is_edited_in_place() {
        for (codes, is_intact) in [
            (&[0x00, 0x7f, 0xfe][..], true),
            (&[0x80, 0x80, 0x7f, 0xfd], true),
            (&[0x40, 0x00, 0x80, 0x7f, 0xfd], true),
            (&[0x7f, 0xfe], false),
            (&[0x7f, 0xff, 0x80], false),
            (&[0x7f, 0xfe, 0x80, 0x40], false),
        ] {
            let mut value = [&header(SPARSE), codes].concat();
            assert!(!raise_sparse(&mut value, 9, 1), "{codes:?}");
            assert_eq!(histogram_of(&value).is_ok(), is_intact, "{codes:?}");
        }
    }
}
