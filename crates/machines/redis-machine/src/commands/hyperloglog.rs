//! HyperLogLog, in Redis' string format, so that values can be moved between the two.
//!
//! A value is `HYLL`, the encoding, three unused bytes and a cached count, then 16,384 registers: six bits each (dense) or in runs
//! (sparse). The cached count is always marked as stale, which keeps `PFCOUNT` a read. Each replica keeps the count beside the string.
//!
//! # Source
//! The estimator is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", 2017, algorithm 6.

mod registers;

use self::registers::{
    HEADER_LEN, REGISTERS, STALE, dense_register, encode, is_dense, merge_into, raise_sparse,
    set_dense_register,
};
use crate::context::{Class, Context};
use crate::error::Result;
use crate::output::Output;
use crate::spec::flag::{FAST, GROWS, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{Blob, murmur64};
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("pfadd", -2, Keys::ONE, GROWS | FAST, pfadd),
    Spec::read("pfcount", -2, Keys::ALL, 0, pfcount),
    Spec::write("pfmerge", -2, Keys::ALL, GROWS | STORE, pfmerge),
];

const INDEX_BITS: u32 = REGISTERS.ilog2();
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const HASH_SEED: u64 = 0xadc8_3b19;

/// For more elements, it is quicker to unpack a sparse value than to edit it for each.
const SPARSE_EDITS_MAX: usize = 4;

/// The register that an element belongs to, and the value that it needs there.
fn place(element: &[u8]) -> (usize, u8) {
    let hash = murmur64(element, HASH_SEED);
    (hash as usize % REGISTERS, (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() as u8 + 1)
}

fn merged(view: View<'_>, keys: &[&[u8]]) -> Result<Vec<u8>> {
    let mut registers = vec![0; REGISTERS];
    for key in keys {
        view.get::<Blob>(key)?.map_or(Ok(()), |value| merge_into(&mut registers, value))?;
    }
    Ok(registers)
}

fn sparse_len_max(cx: &Context<'_>) -> usize {
    cx.state.settings.number("hll-sparse-max-bytes").min(registers::DENSE_LEN as i64) as usize
}

fn save(cx: &mut Context<'_>, key: &[u8], value: &[u8]) -> Result {
    *cx.edit_or_create(key)? = Blob::new(value);
    Ok(())
}

/// Returns whether a register has changed.
fn add_to_dense(value: &mut Blob, elements: &[&[u8]]) -> bool {
    let mut has_changed = false;
    for (index, rank) in elements.iter().map(|element| place(element)) {
        if rank > dense_register(value, index) {
            let bytes = value.to_mut();
            set_dense_register(bytes, index, rank);
            bytes[HEADER_LEN - 1] |= STALE;
            has_changed = true;
        }
    }
    has_changed
}

/// The new value of a key that is missing or sparse, unless it stays as it is.
fn add_to_sparse(cx: &Context<'_>, key: &[u8], elements: &[&[u8]]) -> Result<Option<Vec<u8>>> {
    let (old, places) = (cx.view().get::<Blob>(key)?, elements.iter().map(|element| place(element)));
    let len_max = sparse_len_max(cx);
    if let Some(old) = old.filter(|_| (1..=SPARSE_EDITS_MAX).contains(&elements.len())) {
        let mut value = old.to_vec();
        if places.clone().all(|(index, rank)| raise_sparse(&mut value, index, rank)) && value.len() <= len_max
        {
            return Ok((value != **old).then_some(value));
        }
    }
    let (mut registers, mut has_changed) = (vec![0; REGISTERS], old.is_none());
    old.map_or(Ok(()), |value| merge_into(&mut registers, value))?;
    for (index, rank) in places {
        has_changed |= rank > registers[index];
        registers[index] = registers[index].max(rank);
    }
    Ok(has_changed.then(|| encode(&registers, len_max)))
}

fn pfadd(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, elements) = (args[1], &args[2..]);
    let was_dense = cx.get::<Blob>(key)?.map_or(Ok(false), |value| is_dense(value))?;
    let has_changed = if was_dense {
        add_to_dense(cx.edit_or_create(key)?, elements)
    } else {
        add_to_sparse(cx, key, elements)?.map(|value| save(cx, key, &value)).transpose()?.is_some()
    };
    if has_changed {
        cx.changed(key, Class::String, "pfadd");
        // Redis encodes a sparse value differently, and makes it dense by a setting of its own.
        if was_dense { cx.replicate(args) } else { cx.replicate_value(cx.caller.db, key) }
    }
    out.flag(has_changed);
    Ok(())
}

fn pfmerge(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let value = encode(&merged(cx.view(), &args[1..])?, sparse_len_max(cx));
    save(cx, args[1], &value)?;
    cx.changed(args[1], Class::String, "pfadd");
    out.ok();
    Ok(())
}

fn pfcount(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let count = match args[1..] {
        [key] => view.get::<Blob>(key)?.map_or(Ok(0), cached_count)?,
        _ => estimate(registers::histogram(&merged(view, &args[1..])?)),
    };
    out.integer(count);
    Ok(())
}

fn cached_count(value: &Blob) -> Result<i64> {
    let count = match value.cardinality().and_then(|cache| cache.get()) {
        Some(count) => return Ok(*count),
        None => estimate(registers::histogram_of(value)?),
    };
    Ok(value.cardinality().map_or(count, |cache| *cache.get_or_init(|| count)))
}

fn estimate(histogram: registers::Histogram) -> i64 {
    let histogram = histogram.map(f64::from);
    let m = REGISTERS as f64;
    let saturated = m * tau(1.0 - histogram[RANK_BITS + 1] / m);
    let z = histogram[1..=RANK_BITS].iter().rev().fold(saturated, |z, count| (z + count) / 2.0)
        + m * sigma(histogram[0] / m);
    (0.5 / std::f64::consts::LN_2 * m * m / z).round() as i64
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut weight, mut sum) = (1.0, x);
    loop {
        x *= x;
        let previous = sum;
        (sum, weight) = (sum + x * weight, weight * 2.0);
        if sum == previous {
            return sum;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut weight, mut sum) = (1.0, 1.0 - x);
    loop {
        (x, weight) = (libm::sqrt(x), weight / 2.0);
        let previous = sum;
        sum -= (1.0 - x) * (1.0 - x) * weight;
        if sum == previous {
            return sum / 3.0;
        }
    }
}
