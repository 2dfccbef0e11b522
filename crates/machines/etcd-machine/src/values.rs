//! Large values are stored apart from their pairs, from [`Feature::SeparateValues`](state_machine::Feature::SeparateValues) on.
//!
//! ```text
//!   LATEST    key ──▶ revisions, lease, length ─┐     a put or a delete moves only this small row
//!   VERSIONS  key, mod_revision ──▶ the same ───┤
//!   VALUES    key, mod_revision ──▶ the value ◀─┘     written once, and removed by compaction
//! ```
//!
//! So a count, a page or a delete reads no large value that it does not return. Each row says which form it has, and both can be read
//! at any time.
//!
//! **Invariant** `LayoutIsLocal`: checkpoints, digests and hashes have every value inside its pair. Replicas may therefore differ in
//! how many values they have moved (`migration.rs`).

use bytes::Bytes;
use state_machine::Record;
use storage::{EngineError, Space};

use crate::KeyValue;
use crate::layout::{LATEST, VALUES, VERSIONS, parse_version_key, undecodable, version_key};
use crate::record::{OldPair, Pair, Value};
use crate::store::Store;

/// A value of up to so many bytes stays in its pair: a second row would cost more than passing over it does.
const INLINE_BYTES_MAX: usize = 256;

/// Reads the value of a key's pair.
pub(crate) fn load(store: &Store, key: &[u8], pair: &Pair) -> Result<Bytes, EngineError> {
    match &pair.value {
        Value::Inline(value) => Ok(value.clone()),
        Value::Separate { len } => checked(store.get(VALUES, &version_key(key, pair.mod_revision))?, *len),
    }
}

/// Reads a pair as clients see it.
pub(crate) fn key_value(store: &Store, key: Bytes, pair: &Pair) -> Result<KeyValue, EngineError> {
    let value = load(store, &key, pair)?;
    Ok(pair.to_key_value(key, value))
}

/// The same for one of many pairs, as in a listing or a replay. See [`View::get_uncached`].
pub(crate) fn key_value_uncached(store: &Store, key: Bytes, mut pair: Pair) -> Result<KeyValue, EngineError> {
    let value = match &mut pair.value {
        Value::Inline(value) => std::mem::take(value),
        Value::Separate { len } => {
            checked(store.get_uncached(VALUES, &version_key(&key, pair.mod_revision))?, *len)?
        }
    };
    Ok(pair.to_key_value(key, value))
}

fn checked(value: Option<Bytes>, len: usize) -> Result<Bytes, EngineError> {
    value.filter(|value| value.len() == len).ok_or_else(|| undecodable("value"))
}

/// The same pair with its value inside.
pub(crate) fn inlined(store: &Store, key: &[u8], pair: Pair) -> Result<Pair, EngineError> {
    Ok(Pair { value: Value::Inline(load(store, key, &pair)?), ..pair })
}

/// Takes a large value out of its pair, and returns its row of `VALUES`.
pub(crate) fn separate(key: &[u8], pair: &mut Pair) -> Option<(Bytes, Bytes)> {
    let Value::Inline(value) = &pair.value else { return None };
    // Copied, because the engine may keep it for long, and it is a slice of a log entry or a chunk.
    let value = (value.len() > INLINE_BYTES_MAX).then(|| Bytes::copy_from_slice(value))?;
    pair.value = Value::Separate { len: value.len() };
    Some((version_key(key, pair.mod_revision), value))
}

/// Takes a large value out of a row, if the row has one, and returns its row of `VALUES`.
pub(crate) fn separate_row(row: &mut Record) -> Result<Option<(Bytes, Bytes)>, EngineError> {
    let Some(mut stored) = PairRow::decode(row)? else { return Ok(None) };
    let separated = separate(&stored.key, &mut stored.pair);
    if separated.is_some() {
        row.value = stored.encode();
    }
    Ok(separated)
}

/// A row as checkpoints have it. One that cannot be decoded stays as it is, so that the receiver refuses it.
pub(crate) fn inline_row(store: &Store, mut row: Record) -> Result<Record, EngineError> {
    if let Ok(Some(mut stored)) = PairRow::decode(&row)
        && stored.pair.value.is_separate()
    {
        stored.pair = inlined(store, &stored.key, stored.pair)?;
        row.value = stored.encode();
    }
    Ok(row)
}

/// The spaces whose rows hold pairs.
pub(crate) const PAIR_SPACES: [Space; 2] = [LATEST, VERSIONS];

/// A row of one of [`PAIR_SPACES`].
struct PairRow {
    key: Bytes,
    pair: Pair,
    /// `None` in `LATEST`.
    superseded: Option<crate::Revision>,
}

impl PairRow {
    fn decode(Record { space, key, value }: &Record) -> Result<Option<PairRow>, EngineError> {
        Ok(match *space {
            LATEST => {
                Some(PairRow { key: key.clone(), pair: Pair::decode(value.clone())?, superseded: None })
            }
            VERSIONS => {
                let OldPair { superseded, pair } = OldPair::decode(value.clone())?;
                Some(PairRow { key: parse_version_key(key)?.0, pair, superseded: Some(superseded) })
            }
            _ => None,
        })
    }

    fn encode(self) -> Bytes {
        let Some(superseded) = self.superseded else { return self.pair.encode() };
        let mut out = Vec::new();
        OldPair { superseded, pair: self.pair }.encode_to(&mut out);
        out.into()
    }
}
