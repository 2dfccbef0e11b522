//! Finished transactions: listed newest first, and removed after the retention time.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_machine::{RangeRequest, RequestOp, Revision, SortOrder, TxnRequest};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Store, ops};

use crate::record::Record;
use crate::rows;
use crate::xid::TransactionId;

const EXPIRE_EVERY: Duration = Duration::from_secs(5);
const INDEX_ROWS_PER_READ: i64 = 64;

/// The value of an index row.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum IndexRow {
    Ids(Vec<TransactionId>),
    /// From cluster version 3: with the users whose own index has an entry for the same write.
    Owned {
        ids: Vec<TransactionId>,
        owners: Vec<String>,
    },
}

/// The record of a finished transaction, as this member has applied it.
pub fn find(store: &Store, id: &TransactionId) -> Result<Option<Record>, ApiError> {
    store.get_local(rows::ended(id))?.as_ref().map(rows::decode).transpose()
}

/// The index rows for the transactions that one journal write ends, each with the digest of its owner's name.
pub fn index(ended: &[(&TransactionId, Option<&str>)], write: u64) -> Vec<RequestOp> {
    let entry = rows::index_entry(rows::since_1970(), write);
    let mut by_owner = BTreeMap::<&str, Vec<&TransactionId>>::new();
    for (id, owner) in ended {
        if let Some(owner) = owner {
            by_owner.entry(owner).or_default().push(id);
        }
    }
    let ids = ended.iter().map(|(id, _)| (*id).clone()).collect();
    let all = match by_owner.is_empty() {
        true => IndexRow::Ids(ids),
        false => IndexRow::Owned { ids, owners: by_owner.keys().map(|owner| (*owner).to_owned()).collect() },
    };
    let own = by_owner.iter().map(|(owner, ids)| ops::put(rows::index_of(owner) + &entry, rows::encode(ids)));
    own.chain([ops::put(format!("{}{entry}", rows::INDEX), rows::encode(&all))]).collect()
}

/// Visits the last `limit` finished transactions of an index that are still kept and readable, newest first. It stops at those that
/// ended before a time since 1970, or before a revision.
pub fn visit_newest(
    store: &Store,
    index: &str,
    since: Duration,
    revision: Revision,
    limit: usize,
    visit: impl FnMut(Record),
) -> Result<(), ApiError> {
    let request = RangeRequest {
        key: format!("{index}{}", rows::index_entry(since, 0)).into(),
        sort_order: SortOrder::Descend,
        limit: limit as i64,
        ..ops::prefix_range(index.to_owned())
    };
    let index = store.range_local(&request)?.1.kvs;
    let ids =
        index.iter().filter(|row| row.mod_revision >= revision).flat_map(|row| read(row).0.into_iter().rev());
    ids.take(limit).filter_map(|id| find(store, &id).ok()?).for_each(visit);
    Ok(())
}

/// The ids and the owners in an index row.
fn read(index_row: &etcd_machine::KeyValue) -> (Vec<TransactionId>, Vec<String>) {
    match rows::decode(index_row) {
        Ok(IndexRow::Ids(ids)) => (ids, Vec::new()),
        Ok(IndexRow::Owned { ids, owners }) => (ids, owners),
        Err(_) => Default::default(),
    }
}

/// Never returns.
pub async fn expire(store: &Store, retention: Duration) {
    loop {
        tokio::time::sleep(EXPIRE_EVERY.min(retention)).await;
        if let Err(error) = remove_before(store, rows::since_1970().saturating_sub(retention)).await {
            tracing::warn!("cannot remove expired transaction records: {error}");
        }
    }
}

/// These writes bypass the journal: they only delete, so they also work in a keyspace that is over its quota.
async fn remove_before(store: &Store, cutoff: Duration) -> Result<(), ApiError> {
    let range_end = format!("{}{}", rows::INDEX, rows::index_entry(cutoff, 0)).into();
    let request = RangeRequest { range_end, limit: INDEX_ROWS_PER_READ, ..ops::key_range(rows::INDEX) };
    loop {
        let (_, expired) = store.range_local(&request)?;
        for row in expired.kvs {
            let ((ids, owners), entry) =
                (read(&row), String::from_utf8_lossy(&row.key[rows::INDEX.len()..]).into_owned());
            let own_rows = owners.iter().map(|owner| rows::index_of(owner) + &entry);
            let deletes = ids.iter().map(rows::ended).chain(own_rows).map(ops::delete);
            // The comparison keeps a late copy of this write from deleting a new transaction with the same id.
            let request = TxnRequest {
                compare: vec![ops::unchanged(row.key.clone(), row.mod_revision)],
                success: deletes.chain([ops::delete(row.key)]).collect(),
                failure: Vec::new(),
            };
            store.txn(request).await?;
        }
        if !expired.more {
            return Ok(());
        }
    }
}
