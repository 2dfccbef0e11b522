//! One consistent view of the store, which readers, listings and backups share.

use crate::meta::Meta;
use crate::store::Store;

/// One consistent state.
pub(crate) struct Snapshot {
    pub meta: Meta,
    pub store: Store,
}
