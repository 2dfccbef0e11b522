//! The part of the replicated state that every machine has.

use bytes::Bytes;
use storage::Space;
use types::{Epoch, Reader, SessionId, Slot, WallTime, Wire, WireError};

use crate::machine::{Fatal, Record};
use crate::session::Sessions;
use crate::version::Version;

/// Where a state stands in the log, who the members are, and which commands were executed.
#[derive(Clone, Debug)]
pub struct Header {
    /// The last applied slot.
    pub applied: Slot,
    /// The epoch of that slot's entry.
    pub epoch: Epoch,
    /// The highest time stamped on any applied entry.
    pub wall: WallTime,
    /// The version under which the next entry is executed.
    pub version: Version,
    /// The payload of the latest membership entry; `None` if there was none.
    pub membership: Option<Bytes>,
    /// The deduplication table.
    pub sessions: Sessions,
}

const SPACE: Space = Space(0);
const KEY: &[u8] = b"header";
const FORMAT: u8 = 1;
/// Written once the version is above [`Version::BASE`]. The version follows.
const FORMAT_WITH_VERSION: u8 = 2;

impl Default for Header {
    /// The header of a state to which nothing was applied.
    fn default() -> Header {
        Header {
            applied: Slot::ZERO,
            epoch: Epoch::default(),
            wall: WallTime(i64::MIN),
            version: Version::BASE,
            membership: None,
            sessions: Sessions::default(),
        }
    }
}

impl Header {
    /// The header as the first record of a snapshot, in space 0.
    pub fn to_record(&self) -> Record {
        let mut out = match self.version {
            Version::BASE => vec![FORMAT],
            Version(raised) => vec![FORMAT_WITH_VERSION, raised],
        };
        self.applied.encode(&mut out);
        self.epoch.encode(&mut out);
        self.wall.encode(&mut out);
        self.membership.encode(&mut out);
        for (id, row) in self.sessions.rows() {
            id.encode(&mut out);
            row.encode(&mut out);
        }
        Record { space: SPACE, key: Bytes::from_static(KEY), value: out.into() }
    }

    /// Decodes what [`to_record`](Header::to_record) wrote.
    ///
    /// # Errors
    /// [`Fatal`] if it is any other record.
    pub fn from_record(record: &Record) -> Result<Header, Fatal> {
        let decoded = match (record.space, &record.key[..]) {
            // A copy, so that the membership does not keep a whole chunk in memory.
            (SPACE, KEY) => Header::decode(&mut Reader::new(Bytes::copy_from_slice(&record.value))),
            _ => Err(WireError::Range { what: "header key" }),
        };
        decoded
            .map_err(|error| Fatal { operation: "decode a checkpoint's header", reason: error.to_string() })
    }

    fn decode(input: &mut Reader) -> Result<Header, WireError> {
        let version = match u8::decode(input)? {
            FORMAT => Version::BASE,
            FORMAT_WITH_VERSION => Version::decode_raised(input)?,
            tag => return Err(WireError::Tag { what: "header format", tag }),
        };
        let mut header = Header {
            version,
            applied: Slot::decode(input)?,
            epoch: Epoch::decode(input)?,
            wall: WallTime::decode(input)?,
            membership: Wire::decode(input)?,
            sessions: Sessions::default(),
        };
        if header.applied.0 == u64::MAX {
            return Err(WireError::Range { what: "applied slot" });
        }
        while input.remaining() > 0 {
            header.sessions.insert_row(SessionId::decode(input)?, Bytes::decode(input)?)?;
        }
        Ok(header)
    }
}
