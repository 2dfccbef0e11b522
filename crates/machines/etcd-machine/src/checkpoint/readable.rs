//! Which records a checkpoint of the store may hold.

use state_machine::{Record, Sessions};
use types::{Epoch, Slot, Wire};

use crate::Member;
use crate::alarm::is_alarm_row;
use crate::auth::is_auth_row;
use crate::branch::is_branch_row;
use crate::cluster::{CATALOG_KEY, CATALOG_ROW_PREFIX, ClusterRecord, RECORD_PREFIX, StoredCatalog};
use crate::layout::{
    AUTH, BRANCHES, LATEST, LEASE_KEYS, LEASES, MEMBERS, MEMBERSHIP_KEY, META, META_KEY, REVISIONS, SESSIONS,
    TERM_KEY, VERSIONS, parse_lease_key, parse_lease_key_key, parse_revision_key, parse_session_key,
    parse_version_key,
};
use crate::lease::LeaseRow;
use crate::machine::mirror::is_mirror_row;
use crate::meta::Meta;
use crate::record::{Change, OldPair, Pair};

/// Whether a store that holds this record can read it. What cannot be read must not take the place of what can.
pub(crate) fn is_readable(Record { space, key, value }: &Record) -> bool {
    let value = value.clone();
    match *space {
        META if key == META_KEY => Meta::decode_record(value).is_ok(),
        META if key == CATALOG_KEY => StoredCatalog::from_bytes(value).is_ok(),
        META if key.starts_with(CATALOG_ROW_PREFIX) => true,
        META if key.starts_with(RECORD_PREFIX) => ClusterRecord::from_bytes(value).is_ok(),
        META if key == TERM_KEY => u64::from_bytes(value).is_ok(),
        META => key == MEMBERSHIP_KEY || is_alarm_row(key, &value) || is_mirror_row(key, value),
        LATEST => Pair::decode(value).is_ok_and(|pair| !pair.value.is_separate()),
        VERSIONS => {
            parse_version_key(key).is_ok()
                && OldPair::decode(value).is_ok_and(|old| !old.pair.value.is_separate())
        }
        REVISIONS => parse_revision_key(key).is_ok() && Change::decode(value).is_ok(),
        LEASES => parse_lease_key(key).is_ok() && LeaseRow::decode_row(value).is_ok(),
        LEASE_KEYS => parse_lease_key_key(key).is_ok(),
        SESSIONS => parse_session_key(key).is_ok_and(|id| Sessions::default().insert_row(id, value).is_ok()),
        MEMBERS => Member::from_bytes(value).is_ok(),
        AUTH => is_auth_row(key, value),
        BRANCHES => is_branch_row(key, value),
        _ => false,
    }
}

/// Where the state stands, if this is the record that says so.
pub(crate) fn position(record: &Record) -> Option<(Slot, Epoch)> {
    meta_of(record).filter(|meta| meta.complete).map(|meta| (meta.applied, meta.epoch))
}

/// The meta record, if this is it and it can be read.
pub(super) fn meta_of(Record { space, key, value }: &Record) -> Option<Meta> {
    let is_it = *space == META && key == META_KEY;
    is_it.then(|| Meta::decode_record(value.clone()).ok()).flatten()
}
