//! The records of finished transactions, compressed together.
//!
//! Records differ in little but their ids and times. So the higher the rate of commits, the less each takes, and nothing is dropped
//! that a retry, an operator or the audit of a database may ask for.

use std::io::{Read, Write};

use bytes::Bytes;
use etcd_machine::KeyValue;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use service_kit::ApiError;
use transaction_contract::xid::TransactionId;
use types::Wire;

use crate::record::Record;

/// Sequence numbers count microseconds, so a time bucket is about a quarter of a second. This is part of the stored format.
const TIME_BUCKET_BITS: u32 = 18;

/// Stored in its wire form, compressed with zlib.
#[derive(Default)]
pub struct Pack(Vec<Entry>);

struct Entry {
    id: String,
    /// As JSON.
    record: Bytes,
}

types::wire_fields! {
    Entry { id, record }
}

/// The time bucket in which the attempt with this sequence number began.
pub fn time_bucket_of(sequence: u64) -> u64 {
    sequence >> TIME_BUCKET_BITS
}

impl Pack {
    pub fn add(&mut self, id: &TransactionId, record: Bytes) {
        self.0.push(Entry { id: id.to_string(), record });
    }

    pub fn compress(&self) -> Bytes {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
        encoder
            .write_all(&self.0.to_bytes())
            .and_then(|()| encoder.finish())
            .expect("it writes to memory")
            .into()
    }

    pub fn read(row: &KeyValue) -> Result<Pack, ApiError> {
        let unreadable = |cause: &dyn std::error::Error| {
            let key = String::from_utf8_lossy(&row.key);
            ApiError::internal(format_args!("the row {key} in system is unreadable: {cause}"))
        };
        let mut plain = Vec::new();
        ZlibDecoder::new(&row.value[..]).read_to_end(&mut plain).map_err(|error| unreadable(&error))?;
        Vec::from_bytes(plain.into()).map(Pack).map_err(|error| unreadable(&error))
    }

    pub fn find(&self, id: &TransactionId) -> Result<Option<Record>, ApiError> {
        let id = id.to_string();
        let Some(entry) = self.0.iter().find(|entry| entry.id == id) else { return Ok(None) };
        serde_json::from_slice(&entry.record).map(Some).map_err(|error| {
            ApiError::internal(format_args!(
                "the record of transaction {id} is unreadable at column {}",
                error.column()
            ))
        })
    }
}
