//! Reads an RDB file, whole or piece by piece: a header, records, an end marker and a CRC-64.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::checksum::{TRAILER_LEN, crc64, open_payload, seal_payload};
use super::input::{Input, RdbError, Result, kind, opcode};
use super::module;
use super::parts::{DumpedKey, Part, Setting};
use super::read::{check_value, read_value};
use super::write::Writer;
use crate::follow::KeyTimes;
use crate::limits::{COMMAND_BYTES_MAX, DATABASES};
use crate::store::{Value, hash_of_key};

/// Starts the name of a metadata record that holds a setting. Redis ignores names that it does not know.
pub(super) const SETTING: &str = "althing-config:";

const HEADER_LEN: usize = 9;
/// Older files end without a checksum.
const CHECKSUM_SINCE: u32 = 5;

/// A file in which every value has been decoded once, without an error.
#[derive(Debug, Default)]
pub struct RdbFile {
    /// Its records.
    bytes: Bytes,
    /// The database that its last record is in.
    db: u8,
    /// Its keys, in the file's order. Some may have expired.
    pub keys: Vec<RdbKey>,
    /// The code of its function libraries.
    pub libraries: Vec<Bytes>,
    /// The `CONFIG` settings in a file that Althing wrote.
    pub settings: Vec<Setting>,
    /// The module types that have a record of their own, such as the definitions of search indexes. Those records were skipped.
    pub skipped_modules: BTreeSet<String>,
    /// How many of its keys held an empty collection, and were skipped.
    pub vacant_keys: u64,
    /// The database that is selected in the replication stream that follows it.
    pub stream_db: u8,
    /// Whether it has a checksum. A wrong one is an error.
    pub is_verified: bool,
    /// When it was written, in Unix milliseconds, to a second.
    created_ms: Option<i64>,
}

/// One key of an [`RdbFile`].
#[derive(Debug)]
pub struct RdbKey {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub name: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    idle_seconds: Option<u32>,
    frequency: Option<u8>,
    kind: u8,
    value: Range<usize>,
}

impl RdbKey {
    /// Whether the file has its idle time or its access frequency.
    pub fn has_uses(&self) -> bool {
        self.idle_seconds.is_some() || self.frequency.is_some()
    }

    /// The length of its value as a `DUMP` payload.
    pub fn payload_len(&self) -> usize {
        size_of_val(&self.kind) + self.value.len() + TRAILER_LEN
    }
}

impl RdbFile {
    /// Whether a file that starts with these bytes claims to be an RDB file.
    pub fn has_magic(start: &[u8]) -> bool {
        start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")
    }

    /// Verifies and indexes a file.
    ///
    /// # Errors
    /// It is damaged, or holds something that cannot be imported.
    pub fn parse(bytes: Bytes) -> Result<RdbFile> {
        let (body, is_verified) = unframe(&bytes)?;
        let mut file = RdbFile { bytes: bytes.slice_ref(body), is_verified, ..RdbFile::default() };
        file.read_records(&mut 0).map(|()| file)
    }

    /// A file that holds these keys.
    ///
    /// # Errors
    /// As for [`parse`](RdbFile::parse).
    pub fn of_dumps(keys: Vec<DumpedKey>) -> Result<RdbFile> {
        let (mut file, mut bytes) = (RdbFile::default(), Vec::new());
        for DumpedKey { db, name, expires_ms, payload } in keys {
            let (&kind, encoded) =
                open_payload(&payload).and_then(<[u8]>::split_first).ok_or(RdbError::Checksum)?;
            read_value(kind, &mut Input::new(encoded))?;
            let value = bytes.len()..bytes.len() + encoded.len();
            bytes.extend_from_slice(encoded);
            file.keys.push(RdbKey { db, name, expires_ms, idle_seconds: None, frequency: None, kind, value });
        }
        Ok(RdbFile { bytes: bytes.into(), ..file })
    }

    /// Where the records are in a file of `len` bytes that begins with `start`, and whether a checksum follows them.
    ///
    /// # Errors
    /// It has no such header.
    pub fn locate_records(start: &[u8], len: u64) -> Result<(Range<u64>, bool)> {
        const BAD_HEADER: RdbError = RdbError::Malformed("the header");
        let header = start.get(..HEADER_LEN).ok_or(RdbError::Truncated)?;
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY")).ok_or(BAD_HEADER)?;
        let version: u32 =
            str::from_utf8(digits).ok().and_then(|text| text.parse().ok()).ok_or(BAD_HEADER)?;
        let has_checksum = version >= CHECKSUM_SINCE;
        let end = len.checked_sub(if has_checksum { 8 } else { 0 }).filter(|end| *end >= HEADER_LEN as u64);
        Ok((HEADER_LEN as u64..end.ok_or(RdbError::Truncated)?, has_checksum))
    }

    /// Indexes the piece of a file that follows this one; the first follows `RdbFile::default()`. Unless `is_last`, `records` may end
    /// anywhere. Also returns the length of its whole records, which is where the next piece begins. No checksum is compared.
    ///
    /// # Errors
    /// As for [`parse`](RdbFile::parse).
    pub fn parse_next(&self, records: Bytes, is_last: bool) -> Result<(RdbFile, usize)> {
        let mut piece =
            RdbFile { bytes: records, db: self.db, created_ms: self.created_ms, ..RdbFile::default() };
        let mut whole_len = 0;
        match piece.read_records(&mut whole_len) {
            Err(RdbError::Truncated) if !is_last => {}
            Err(RdbError::InKey { reason, .. }) if !is_last && *reason == RdbError::Truncated => {}
            outcome => outcome?,
        }
        Ok((piece, whole_len))
    }

    /// Makes its keys and the fields of its hashes persistent.
    ///
    /// # Errors
    /// None, for a file that was parsed.
    pub fn remove_expiries(&mut self) -> Result<()> {
        let mut appended = Writer(Vec::new());
        for key in &mut self.keys {
            key.expires_ms = None;
            if matches!(
                key.kind,
                kind::VALKEY_EXPIRING_HASH | kind::EXPIRING_HASH | kind::EXPIRING_HASH_LISTPACK
            ) && let Value::Hash(hash) =
                read_value(key.kind, &mut Input::new(&self.bytes[key.value.clone()]))?
            {
                let start = self.bytes.len() + appended.0.len();
                appended.count(hash.len());
                for field in hash.listing() {
                    appended.string(&field.name);
                    appended.string(&field.value);
                }
                (key.kind, key.value) = (kind::HASH, start..self.bytes.len() + appended.0.len());
            }
        }
        if !appended.0.is_empty() {
            self.bytes = [&self.bytes[..], &appended.0[..]].concat().into();
        }
        Ok(())
    }

    /// `whole_len` follows the end of the last record that does not wait for its key.
    fn read_records(&mut self, whole_len: &mut usize) -> Result<()> {
        let body = self.bytes.clone();
        let (mut input, offset) = (Input::new(&body), |input: &Input<'_>| body.len() - input.rest.len());
        let (mut expires_ms, mut idle_seconds, mut frequency) = (None, None, None);
        loop {
            if expires_ms.is_none() && idle_seconds.is_none() && frequency.is_none() {
                *whole_len = offset(&input);
            }
            match input.byte()? {
                opcode::END if input.rest.is_empty() => return Ok(()),
                opcode::END => return Err(RdbError::Malformed("the end of the file")),
                opcode::DATABASE => {
                    let number = u8::try_from(input.length()?).ok().filter(|db| usize::from(*db) < DATABASES);
                    self.db = number.ok_or(RdbError::OverLimit("a database's number is above 15"))?;
                }
                opcode::EXPIRY_MS => expires_ms = Some(input.signed(8)?),
                opcode::EXPIRY_SECONDS => expires_ms = Some(input.signed(4)? * 1000),
                opcode::METADATA => self.read_metadata(&mut input)?,
                opcode::FREQUENCY => frequency = Some(input.byte()?),
                opcode::IDLE_TIME => idle_seconds = u32::try_from(input.length()?).ok(),
                opcode::SIZES => skip_lengths(&mut input, 2)?,
                opcode::SLOT_SIZES => skip_lengths(&mut input, 3)?,
                opcode::MODULE => self.skipped_modules.extend([module::skip_record(&mut input)?]),
                kind::LIBRARY => self.libraries.push(bounded(&mut input)?),
                kind @ opcode::FIRST.. => return Err(RdbError::UnsupportedType(kind)),
                kind => {
                    let (name, db) = (bounded(&mut input)?, self.db);
                    let start = offset(&input);
                    // Old versions of Redis left empty collections behind, which it skips too.
                    let is_vacant = check_value(kind, &mut input).map_err(|reason| RdbError::InKey {
                        key: crate::excerpt(&name).escape_debug().to_string(),
                        db,
                        reason: Box::new(reason),
                    })?;
                    let key = RdbKey {
                        db,
                        name,
                        expires_ms: expires_ms.take(),
                        idle_seconds: idle_seconds.take(),
                        frequency: frequency.take(),
                        kind,
                        value: start..offset(&input),
                    };
                    self.vacant_keys += u64::from(is_vacant);
                    self.keys.extend((!is_vacant).then_some(key));
                }
            }
        }
    }

    /// Its keys in the order in which a database stores them, so that an import fills one leaf after the other. Equal names keep
    /// their order.
    pub fn keys_in_stored_order(&self) -> Vec<&RdbKey> {
        let mut keys = Vec::from_iter(&self.keys);
        keys.sort_by_cached_key(|key| u64::from(key.db) << u32::BITS | u64::from(hash_of_key(&key.name)));
        keys
    }

    /// A key's whole value for an [`Import`](super::Import). Its payload takes the place of what `buffer` held.
    pub fn whole_part<'a>(&self, key: &'a RdbKey, buffer: &'a mut Vec<u8>) -> Part<&'a [u8]> {
        buffer.clear();
        buffer.push(key.kind);
        buffer.extend_from_slice(&self.bytes[key.value.clone()]);
        *buffer = seal_payload(std::mem::take(buffer));
        Part {
            db: key.db,
            key: &key.name,
            expires_ms: key.expires_ms,
            offset: 0,
            is_last: true,
            bytes: buffer,
        }
    }

    /// A key's value for an [`Import`](super::Import), in parts of at most `len_max` bytes.
    pub fn parts(&self, key: &RdbKey, len_max: usize) -> impl Iterator<Item = Part> {
        let mut payload = Vec::with_capacity(key.payload_len());
        self.whole_part(key, &mut payload);
        let payload = Bytes::from(payload);
        (0..payload.len()).step_by(len_max).map(move |start| {
            let end = start.saturating_add(len_max).min(payload.len());
            let (offset, is_last, bytes) = (start as u64, end == payload.len(), payload.slice(start..end));
            Part { db: key.db, key: key.name.clone(), expires_ms: key.expires_ms, offset, is_last, bytes }
        })
    }

    /// What depends on the clock in a key, besides its value.
    pub fn times(&self, key: &RdbKey) -> KeyTimes {
        let used_ms =
            self.created_ms.zip(key.idle_seconds).map(|(ms, idle)| ms.saturating_sub(i64::from(idle) * 1000));
        KeyTimes {
            db: key.db,
            key: key.name.clone(),
            expires_ms: key.expires_ms,
            used_ms,
            frequency: key.frequency,
        }
    }

    /// A key's kind and its encoded value.
    pub(super) fn encoded(&self, key: &RdbKey) -> (u8, &[u8]) {
        (key.kind, &self.bytes[key.value.clone()])
    }

    pub(super) fn value(&self, key: &RdbKey) -> Result<Value> {
        read_value(key.kind, &mut Input::new(self.encoded(key).1))
    }

    fn read_metadata(&mut self, input: &mut Input<'_>) -> Result<()> {
        let (name, value) = (input.string()?, input.string()?);
        if *name == *b"ctime" {
            self.created_ms = crate::parse_i64(&value).map(|seconds| seconds.saturating_mul(1000));
        }
        if *name == *b"repl-stream-db" {
            self.stream_db = crate::parse_i64(&value).and_then(|db| u8::try_from(db).ok()).unwrap_or(u8::MAX);
        }
        if let Some(setting) = name.strip_prefix(SETTING.as_bytes()) {
            self.settings
                .push(Setting { name: Bytes::copy_from_slice(setting), value: value.into_owned().into() });
        }
        Ok(())
    }
}

/// Returns the records, and whether a checksum covers them. Redis writes 0 for it under `rdbchecksum no`.
fn unframe(bytes: &[u8]) -> Result<(&[u8], bool)> {
    let (range, _) = RdbFile::locate_records(bytes, bytes.len() as u64)?;
    let (covered, checksum) = bytes.split_at(range.end as usize);
    let records = &covered[HEADER_LEN..];
    match checksum.first_chunk().map_or(0, |checksum| u64::from_le_bytes(*checksum)) {
        0 => Ok((records, false)),
        checksum if checksum == crc64(covered) => Ok((records, true)),
        _ => Err(RdbError::Checksum),
    }
}

/// A string that a command could have brought.
fn bounded(input: &mut Input<'_>) -> Result<Bytes> {
    match input.string()? {
        string if string.len() > COMMAND_BYTES_MAX => {
            Err(RdbError::OverLimit("a key's name or a library takes more than 16 MiB"))
        }
        string => Ok(string.into_owned().into()),
    }
}

fn skip_lengths(input: &mut Input<'_>, count: usize) -> Result<()> {
    (0..count).try_for_each(|_| input.length().map(drop))
}
