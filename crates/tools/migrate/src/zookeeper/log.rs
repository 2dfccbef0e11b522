//! Splits a transaction log into verified records.
//!
//! ```text
//!   header, record…, zeros (preallocated)        record = Adler-32 of the payload, length, payload, 0x42
//! ```

use adler2::Adler32;
use zookeeper_machine::protocol::Decoder;

use super::format::{Damage, read_header};
use super::transaction::Transaction;

const MAGIC: &str = "ZKLG";
const END_OF_RECORD: u8 = 0x42;

pub(super) struct Log {
    pub transactions: Vec<Transaction>,
    /// It ends in a record that a crash interrupted. That server never acknowledged it.
    pub is_torn: bool,
}

/// `first_zxid` is the one in the file's name.
pub(super) fn read(file: &[u8], first_zxid: i64) -> Result<Log, Damage> {
    let mut reader = Decoder::new(file);
    read_header(&mut reader, MAGIC)?;
    let written = written_len(file);
    let mut log = Log { transactions: Vec::new(), is_torn: false };
    while !log.is_torn && file.len() - reader.rest().len() < written {
        let offset = file.len() - reader.rest().len();
        let located = |damage| Damage::Record { offset, damage: Box::new(damage) };
        match read_record(&mut reader, written - offset).map_err(located)? {
            Some(payload) => {
                log.transactions.push(Transaction::read(Decoder::new(payload)).map_err(located)?)
            }
            None => log.is_torn = true,
        }
    }
    match log.transactions.first() {
        Some(first) if first.zxid != first_zxid => Err(Damage::Misnamed(first.zxid)),
        _ => Ok(log),
    }
}

/// Returns the payload, or `None` if the record is torn. Only zeros follow the next `written` bytes.
fn read_record<'a>(reader: &mut Decoder<'a>, written: usize) -> Result<Option<&'a [u8]>, Damage> {
    let available = reader.rest().len();
    let checksum = u32::try_from(reader.long()?).map_err(|_| Damage::Checksum)?;
    let payload = reader.buffer()?.unwrap_or_default();
    let end = reader.array()?;
    if available - reader.rest().len() > written && !starts_with_record(payload, checksum) {
        return Ok(None);
    }
    match end == [END_OF_RECORD] && adler2::adler32_slice(payload) == checksum {
        true => Ok(Some(payload)),
        false => Err(Damage::Checksum),
    }
}

/// Whether a prefix of `bytes` is a complete payload. Then the record is not torn: its length is damaged.
fn starts_with_record(bytes: &[u8], checksum: u32) -> bool {
    let mut adler = Adler32::new();
    bytes.split(|byte| *byte == END_OF_RECORD).any(|piece| {
        adler.write_slice(piece);
        let matches = adler.checksum() == checksum;
        adler.write_slice(&[END_OF_RECORD]);
        matches
    })
}

/// The length without the zeros at the end, of which there are up to 64 MiB.
fn written_len(mut file: &[u8]) -> usize {
    while let Some(shorter) = file.strip_suffix(&[0; 4096]) {
        file = shorter;
    }
    file.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
