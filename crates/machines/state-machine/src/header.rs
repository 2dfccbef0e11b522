//! The part of the replicated state that every machine has.

use std::sync::Arc;

use bytes::Bytes;
use storage::Space;
use types::{Epoch, Reader, SessionId, Slot, WallTime, Wire, WireError};

use crate::machine::{EntryContext, Fatal, Record};
use crate::mirror::{Mirroring, Mode};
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
    /// `None` until the group has executed a [`MirrorCommand`](crate::mirror::MirrorCommand).
    pub mirror: Option<Arc<Mirroring>>,
}

const SPACE: Space = Space(0);
const KEY: &[u8] = b"header";
const FORMAT: u8 = 1;
/// Written once the version is above [`Version::BASE`]. The version follows.
const FORMAT_WITH_VERSION: u8 = 2;
/// Written once there is a [`Mirroring`]. The version follows, and then that.
const FORMAT_WITH_MIRROR: u8 = 3;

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
            mirror: None,
        }
    }
}

impl Header {
    /// Whether the group executes the commands of its own clients.
    #[inline]
    pub fn is_writable(&self) -> bool {
        self.mirror.as_ref().is_none_or(|mirror| mirror.mode == Mode::Writable)
    }

    /// The version that the data follows: on a mirror, that of its source.
    #[inline]
    pub fn data_version(&self) -> Version {
        match self.mirror.as_deref() {
            Some(Mirroring { mode: Mode::Copying(_) | Mode::Following, source: Some(source), .. }) => {
                source.version
            }
            _ => self.version,
        }
    }

    /// For the entry in the last applied slot. The entries of a read-only group have no time, so that its clock expires nothing.
    #[inline]
    pub(crate) fn entry_context(&self) -> EntryContext {
        let (slot, wall) = (self.applied, if self.is_writable() { self.wall } else { WallTime(i64::MIN) });
        EntryContext {
            slot,
            wall,
            seed: slot.0 ^ wall.0.cast_unsigned().rotate_left(32),
            version: self.data_version(),
        }
    }

    /// Whether `record` is the result of [`to_record`](Header::to_record).
    pub fn is_record(record: &Record) -> bool {
        record.space == SPACE && record.key == KEY
    }

    /// The header as the first record of a snapshot, in space 0.
    pub fn to_record(&self) -> Record {
        let mut out = match (self.version, &self.mirror) {
            (Version(raised), Some(mirror)) => {
                [&[FORMAT_WITH_MIRROR, raised], &mirror.to_bytes()[..]].concat()
            }
            (Version::BASE, None) => vec![FORMAT],
            (Version(raised), None) => vec![FORMAT_WITH_VERSION, raised],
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
            (SPACE, KEY) => Header::decode(&mut Reader::new(Bytes::copy_from_slice(&record.value)), false),
            _ => Err(WireError::Range { what: "header key" }),
        };
        decoded
            .map_err(|error| Fatal { operation: "decode a checkpoint's header", reason: error.to_string() })
    }

    pub(crate) fn decode(input: &mut Reader, is_of_source: bool) -> Result<Header, WireError> {
        let (version, mirror) = match u8::decode(input)? {
            FORMAT => (Version::BASE, None),
            FORMAT_WITH_VERSION => (Version::decode_raised(input)?, None),
            FORMAT_WITH_MIRROR => (
                Version::decode_raised(input)?,
                Some(Arc::new(Mirroring::decode_nested(input, is_of_source)?)),
            ),
            tag => return Err(WireError::Tag { what: "header format", tag }),
        };
        let mut header = Header {
            version,
            mirror,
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
