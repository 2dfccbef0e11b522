//! The one record that says where the state stands.

use bytes::Bytes;
use state_machine::Version;
use storage::{AnyView, EngineError, View};
use types::{Epoch, Reader, Slot, WallTime, Wire, WireError};

use crate::alarm::Raised;
use crate::layout::{META, META_KEY, undecodable};
use crate::{AuthStatus, Revision};

/// Written with every group of entries, in the same atomic batch as their changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    /// `false` only while a checkpoint is being installed.
    pub complete: bool,
    /// The last applied slot.
    pub applied: Slot,
    /// The epoch of that slot's entry.
    pub epoch: Epoch,
    /// The highest time stamped on any applied entry.
    pub wall: WallTime,
    /// The store revision.
    pub revision: Revision,
    /// The compacted revision: the lowest readable one. -1 before the first compaction, as in etcd, where
    /// compaction at 0 is allowed once.
    pub compacted: Revision,
    /// The compacted revision whose removal is finished here; see `sweep.rs`.
    pub swept: Revision,
    /// Where removal goes on here, in `REVISIONS`.
    pub sweep_at: (Revision, u32),
    /// Whether users are told apart.
    pub auth: AuthStatus,
    /// What kinds of alarms there are.
    pub raised: Raised,
    /// The version of the catalog; 0 until there is one, and in every store but group 0's.
    pub version: u8,
    /// The group's active version.
    pub active: Version,
}

/// The highest version of the catalog.
pub(crate) const VERSION_MAX: u8 = 1;

/// Changes when a reader of the older form would misread the state. The first form is written as long as nobody has made
/// a user, and the second while there is no alarm, so that an older version can go on from there.
const FORMAT: u8 = 1;
const FORMAT_WITH_AUTH: u8 = 2;
const FORMAT_WITH_ALARMS: u8 = 3;
/// Written once there is a catalog.
const FORMAT_WITH_VERSION: u8 = 4;
/// Written once the active version is above [`Version::BASE`].
const FORMAT_WITH_ACTIVE: u8 = 5;

impl Meta {
    /// A store that nothing was applied to.
    pub(crate) fn fresh() -> Meta {
        Meta {
            complete: true,
            applied: Slot::ZERO,
            epoch: Epoch::default(),
            wall: WallTime(i64::MIN),
            revision: 1,
            compacted: -1,
            swept: -1,
            sweep_at: (0, 0),
            auth: AuthStatus::default(),
            raised: Raised::default(),
            version: 0,
            active: Version::BASE,
        }
    }

    /// A store that waits for a checkpoint.
    pub(crate) fn incomplete() -> Meta {
        Meta { complete: false, ..Meta::fresh() }
    }

    /// The same at every replica that has applied as much.
    pub(crate) fn of_all(self) -> Meta {
        Meta { swept: -1, sweep_at: (0, 0), ..self }
    }

    /// Reads the record; `None` if nothing was ever written.
    pub(crate) fn load(view: &AnyView) -> Result<Option<Meta>, EngineError> {
        view.get(META, META_KEY)?.map(Meta::decode_record).transpose()
    }

    pub(crate) fn decode_record(bytes: Bytes) -> Result<Meta, EngineError> {
        Meta::from_bytes(bytes).map_err(|_| undecodable("meta record"))
    }
}

impl Wire for Meta {
    fn encode(&self, out: &mut Vec<u8>) {
        let format = match (self.raised != Raised::default(), self.auth != AuthStatus::default()) {
            _ if self.active > Version::BASE => FORMAT_WITH_ACTIVE,
            _ if self.version > 0 => FORMAT_WITH_VERSION,
            (true, _) => FORMAT_WITH_ALARMS,
            (false, true) => FORMAT_WITH_AUTH,
            (false, false) => FORMAT,
        };
        format.encode(out);
        self.complete.encode(out);
        self.applied.encode(out);
        self.epoch.encode(out);
        self.wall.encode(out);
        self.revision.encode(out);
        self.compacted.encode(out);
        self.swept.encode(out);
        self.sweep_at.0.encode(out);
        self.sweep_at.1.encode(out);
        if format >= FORMAT_WITH_AUTH {
            self.auth.enabled.encode(out);
            self.auth.revision.encode(out);
        }
        if format >= FORMAT_WITH_ALARMS {
            self.raised.encode(out);
        }
        if format >= FORMAT_WITH_VERSION {
            self.version.encode(out);
        }
        if format >= FORMAT_WITH_ACTIVE {
            self.active.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Meta, WireError> {
        let format = u8::decode(input)?;
        if !(FORMAT..=FORMAT_WITH_ACTIVE).contains(&format) {
            return Err(WireError::Tag { what: "state format", tag: format });
        }
        let mut meta = Meta {
            complete: bool::decode(input)?,
            applied: Slot::decode(input)?,
            epoch: Epoch::decode(input)?,
            wall: WallTime::decode(input)?,
            revision: Revision::decode(input)?,
            compacted: Revision::decode(input)?,
            swept: Revision::decode(input)?,
            sweep_at: (Revision::decode(input)?, u32::decode(input)?),
            auth: AuthStatus::default(),
            raised: Raised::default(),
            version: 0,
            active: Version::BASE,
        };
        if format >= FORMAT_WITH_AUTH {
            meta.auth = AuthStatus { enabled: bool::decode(input)?, revision: u64::decode(input)? };
            if format == FORMAT_WITH_AUTH && meta.auth == AuthStatus::default() {
                return Err(WireError::Range { what: "auth status" });
            }
        }
        if format >= FORMAT_WITH_ALARMS {
            meta.raised = Raised::decode(input)?;
            if format == FORMAT_WITH_ALARMS && meta.raised == Raised::default() {
                return Err(WireError::Range { what: "alarms" });
            }
        }
        if format >= FORMAT_WITH_VERSION {
            meta.version = u8::decode(input)?;
            if meta.version > VERSION_MAX || format == FORMAT_WITH_VERSION && meta.version == 0 {
                return Err(WireError::Tag { what: "cluster version", tag: meta.version });
            }
        }
        if format >= FORMAT_WITH_ACTIVE {
            meta.active = Version::decode_raised(input)?;
        }
        if meta.is_sensible() { Ok(meta) } else { Err(WireError::Range { what: "meta record" }) }
    }
}

impl Meta {
    /// Whether a store can stand there: sweeping and the next entry count on it.
    fn is_sensible(&self) -> bool {
        let revisions = [-1, self.swept, self.compacted, self.revision];
        let sweep = [0, self.sweep_at.0, self.compacted.max(0)];
        revisions.is_sorted() && sweep.is_sorted() && self.revision >= 1 && self.applied.0 < u64::MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_no_store_writes_is_refused() {
        let good = Meta { revision: 9, compacted: 7, swept: 3, sweep_at: (5, 1), ..Meta::fresh() };
        let with_users = Meta { auth: AuthStatus { enabled: true, revision: 4 }, ..good.clone() };
        let with_alarms = Meta { raised: Raised { no_space: true, corrupt: false }, ..good.clone() };
        let raised = Meta { version: 1, ..good.clone() };
        let finalized = Meta { active: Version::SUPPORTED, ..good.clone() };
        for meta in
            [Meta::fresh(), Meta::incomplete(), good.clone(), with_users, with_alarms, raised, finalized]
        {
            assert_eq!(Meta::from_bytes(meta.to_bytes()), Ok(meta));
        }
        for bad in [
            Meta { revision: 6, ..good.clone() },
            Meta { active: Version(Version::SUPPORTED.0 + 1), ..good.clone() },
            Meta { swept: 8, ..good.clone() },
            Meta { sweep_at: (8, 0), ..good.clone() },
            Meta { applied: Slot(u64::MAX), ..good.clone() },
        ] {
            assert!(Meta::from_bytes(bad.to_bytes()).is_err(), "{bad:?}");
        }
    }
}
