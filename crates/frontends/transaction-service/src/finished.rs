//! Finished transactions: listed newest first, and removed after the retention time.
//!
//! From cluster version 5, their records are in packs. An assigned id contains the time bucket of its pack. For a client's own
//! id, a row points to the pack.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{KeyValue, RangeRequest, RequestOp, SortOrder, TxnRequest};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Store, cluster_time, ops};
use sim_hooks::knob;
use transaction_contract::xid::TransactionId;
use transaction_recovery::{Clocks, End as EndedAt, Horizon};
use types::ColdSort;

use crate::api::failover;
use crate::pack::{Pack, time_bucket_of};
use crate::record::Record;
use crate::record_writer::End;
use crate::rows;
use crate::term::Term;

knob! {
    /// How often expired records are removed.
    const EXPIRE_EVERY: Duration = Duration::from_secs(5), simulated: Duration::from_millis(200)..=Duration::from_millis(1000);
    /// Index rows that the expiry reads at a time.
    const INDEX_ROWS_PER_READ: i64 = 64, simulated: 1..=4;
}

/// The value of an index row.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum IndexRow {
    Ids(Vec<TransactionId>),
    /// From cluster version 3.
    Full(Listing),
}

/// What one batch has ended.
#[derive(Default, Serialize, Deserialize)]
struct Listing {
    ids: Vec<TransactionId>,
    /// The users whose own index has an entry for the same write.
    owners: Vec<String>,
    /// The time buckets that have a pack of that write.
    #[serde(rename = "slots", default, skip_serializing_if = "Vec::is_empty")]
    time_buckets: Vec<u64>,
    /// The stems that point to one of `ids`. From cluster version 6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stems: Vec<TransactionId>,
}

/// A transaction that a batch of records ends.
pub struct Ended<'w> {
    pub id: &'w TransactionId,
    /// The attempt's sequence number, which selects its pack.
    pub sequence: u64,
    pub record: Bytes,
    pub end: &'w End,
}

/// The record of a finished transaction, as this member has applied it.
pub fn find(store: &Store, id: &TransactionId) -> Result<Option<Record>, ApiError> {
    if let Some(sequence) = id.sequence()
        && let Some(record) = find_packed(store, time_bucket_of(sequence), id)?
    {
        return Ok(Some(record));
    }
    match store.get_local(rows::ended(id))? {
        Some(row) if row.value.starts_with(b"{") => rows::decode(&row).map(Some),
        Some(row) if id.is_stem() => {
            let attempt: TransactionId = rows::decode(&row)?;
            find_packed(
                store,
                time_bucket_of(attempt.sequence().ok_or_else(|| rows::damaged(&row))?),
                &attempt,
            )
        }
        Some(row) => find_packed(store, rows::decode(&row)?, id),
        None => Ok(None),
    }
}

/// A transaction ends a second time if an audit opens it again, so the newest pack counts.
fn find_packed(store: &Store, time_bucket: u64, id: &TransactionId) -> Result<Option<Record>, ApiError> {
    let mut packs = store.range_local(&ops::prefix_range(rows::packs_of(time_bucket)))?.1.kvs;
    packs.cold_sort_by_key(|row| row.mod_revision);
    packs.iter().rev().find_map(|row| Pack::read(row).and_then(|pack| pack.find(id)).transpose()).transpose()
}

/// The rows for the transactions that one batch ends.
pub fn add(ended: &[Ended<'_>], write: u64) -> Vec<RequestOp> {
    let entry = rows::index_entry(cluster_time::latest_ms(), write);
    let mut puts = Vec::new();
    let mut packs = BTreeMap::<u64, Pack>::new();
    let mut by_owner = BTreeMap::<&str, Vec<&TransactionId>>::new();
    for Ended { id, sequence, record, end } in ended {
        if let Some(owner) = &end.owner {
            by_owner.entry(owner).or_default().push(id);
        }
        if !end.is_packed {
            puts.push(ops::put(rows::ended(id), record.clone()));
            continue;
        }
        let time_bucket = time_bucket_of(*sequence);
        packs.entry(time_bucket).or_default().add(id, record.clone());
        if id.sequence() != Some(*sequence) {
            puts.push(ops::put(rows::ended(id), rows::encode(&time_bucket)));
        }
    }
    puts.extend(
        packs
            .iter()
            .map(|(time_bucket, pack)| ops::put(rows::packs_of(*time_bucket) + &entry, pack.compress())),
    );
    puts.extend(
        by_owner.iter().map(|(owner, ids)| ops::put(rows::index_of(owner) + &entry, rows::encode(ids))),
    );
    let stems: BTreeMap<_, _> = ended.iter().filter_map(|it| Some((it.end.stem.clone()?, it.id))).collect();
    puts.extend(stems.iter().map(|(stem, id)| ops::put(rows::ended(stem), rows::encode(id))));
    let ids = ended.iter().map(|ended| ended.id.clone()).collect();
    let all = match by_owner.is_empty() && packs.is_empty() {
        true => IndexRow::Ids(ids),
        false => IndexRow::Full(Listing {
            ids,
            owners: by_owner.into_keys().map(str::to_owned).collect(),
            time_buckets: packs.into_keys().collect(),
            stems: stems.into_keys().collect(),
        }),
    };
    puts.push(ops::put(format!("{}{entry}", rows::INDEX), rows::encode(&all)));
    puts
}

/// Visits the last `limit` finished transactions of an index that are still kept, newest first. It leaves out those with a lower
/// revision or stamp than `since`. Returns how many unreadable index rows and records it has passed over.
pub fn visit_newest(
    store: &Store,
    index: &str,
    since: EndedAt,
    limit: usize,
    mut visit: impl FnMut(Record),
) -> Result<usize, ApiError> {
    let request = RangeRequest {
        key: format!("{index}{}", rows::index_entry(since.stamp_ms, 0)).into(),
        min_mod_revision: since.position.try_into().unwrap_or(i64::MAX),
        sort_order: SortOrder::Descend,
        limit: limit as i64,
        ..ops::prefix_range(index.to_owned())
    };
    let mut seen = BTreeSet::new();
    let mut unreadable = 0;
    for row in &store.range_local(&request)?.1.kvs {
        let Ok(Listing { ids, .. }) = read(row) else {
            unreadable += 1;
            continue;
        };
        let packs = packs_of_write(store, &String::from_utf8_lossy(&row.key[index.len()..]))?;
        for id in ids.into_iter().rev() {
            let packed = packs.iter().find_map(|pack| pack.find(&id).ok()?);
            match packed.map_or_else(|| find(store, &id), |record| Ok(Some(record))) {
                Ok(Some(record)) if seen.insert(id.clone()) => visit(record),
                // It has expired meanwhile, or has ended again later.
                Ok(_) => {}
                Err(error) if error.status == StatusCode::INTERNAL_SERVER_ERROR => unreadable += 1,
                Err(error) => return Err(error),
            }
            if seen.len() == limit {
                return Ok(unreadable);
            }
        }
    }
    Ok(unreadable)
}

/// The readable packs of the write with this index entry. They are only a shortcut: [`find`] tells why a record is not in them.
fn packs_of_write(store: &Store, entry: &str) -> Result<Vec<Pack>, ApiError> {
    let row = store.get_local(format!("{}{entry}", rows::INDEX))?;
    let Some(Ok(listing)) = row.as_ref().map(read) else { return Ok(Vec::new()) };
    let mut packs = Vec::new();
    for time_bucket in listing.time_buckets {
        let row = store.get_local(rows::packs_of(time_bucket) + entry)?;
        packs.extend(row.and_then(|row| Pack::read(&row).ok()));
    }
    Ok(packs)
}

fn read(index_row: &KeyValue) -> Result<Listing, ApiError> {
    Ok(match rows::decode(index_row)? {
        IndexRow::Ids(ids) => Listing { ids, ..Listing::default() },
        IndexRow::Full(listing) => listing,
    })
}

/// The highest revision and the highest stamp that an end can have so far.
pub fn newest_end(store: &Store) -> Result<EndedAt, ApiError> {
    let stamp_ms = newest_rows(store, 1)?.first().map_or(0, |row| end_of(row).stamp_ms);
    Ok(EndedAt { position: store.revision().cast_unsigned(), stamp_ms })
}

/// The ids that the last `writes` have ended. It unpacks no record, and leaves out unreadable rows.
pub fn newest_ids(store: &Store, writes: i64) -> Result<BTreeSet<TransactionId>, ApiError> {
    Ok(newest_rows(store, writes)?.iter().flat_map(read).flat_map(|listing| listing.ids).collect())
}

fn newest_rows(store: &Store, limit: i64) -> Result<Vec<KeyValue>, ApiError> {
    let request = RangeRequest { sort_order: SortOrder::Descend, limit, ..ops::prefix_range(rows::INDEX) };
    Ok(store.range_local(&request)?.1.kvs)
}

fn end_of(index_row: &KeyValue) -> EndedAt {
    let entry = String::from_utf8_lossy(&index_row.key[rows::INDEX.len()..]);
    let stamp_ms = entry.split('-').next().and_then(|stamp| stamp.parse().ok()).unwrap_or(0);
    EndedAt { position: index_row.mod_revision.cast_unsigned(), stamp_ms }
}

/// Never returns.
pub async fn expire(term: &Term) {
    let mut reported = BTreeSet::new();
    // Requests that the last leader has left unanswered are followed up meanwhile, and must find their records.
    tokio::time::sleep(failover::kept_for(term.retention)).await;
    loop {
        let removed =
            remove_expired(&term.store, term.clocks(), term.retention, term.horizon(), &mut reported);
        if let Err(error) = removed.await {
            tracing::warn!("cannot remove expired transaction records: {error}");
        }
        tokio::time::sleep(EXPIRE_EVERY.get().min(term.retention)).await;
    }
}

/// These writes bypass the record writer: they only delete, so they also work in a keyspace that is over its quota.
///
/// An unreadable index row stays, since nothing else names its records. It is logged unless its key is in `reported`.
async fn remove_expired(
    store: &Store,
    now: Clocks,
    retention: Duration,
    horizon: Horizon,
    reported: &mut BTreeSet<Bytes>,
) -> Result<(), ApiError> {
    // The stamps only say where to look: at the old rows, and at those that a wrong clock has put into the future.
    let key_at = |stamp_ms| Bytes::from(format!("{}{}", rows::INDEX, rows::index_entry(stamp_ms, 0)));
    let all = RangeRequest { limit: INDEX_ROWS_PER_READ.get(), ..ops::prefix_range(rows::INDEX) };
    let old_end = key_at(now.latest_ms.saturating_sub(retention.as_millis() as u64));
    let future = RangeRequest { key: key_at(now.latest_ms + 1), ..all.clone() };
    for mut request in [RangeRequest { range_end: old_end, ..all }, future] {
        loop {
            let (_, page) = store.range_local(&request)?;
            for row in page.kvs.iter().filter(|row| horizon.has_expired(end_of(row))) {
                match read(row) {
                    Ok(listing) => drop(store.txn(removal(row, &listing)).await?),
                    Err(error) if reported.insert(row.key.clone()) => {
                        tracing::error!("{error}; the finished transactions that it lists do not expire");
                    }
                    Err(_) => {}
                }
            }
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            request.key = [&last.key[..], b"\0"].concat().into();
        }
    }
    Ok(())
}

/// Deletes an index row, and all rows of the transactions that it lists.
fn removal(row: &KeyValue, Listing { ids, owners, time_buckets, stems }: &Listing) -> TxnRequest {
    let entry = String::from_utf8_lossy(&row.key[rows::INDEX.len()..]);
    let packs = time_buckets.iter().map(|time_bucket| rows::packs_of(*time_bucket) + &entry);
    let own_rows = owners.iter().map(|owner| rows::index_of(owner) + &entry);
    let deletes = ids.iter().chain(stems).map(rows::ended).chain(own_rows).chain(packs).map(ops::delete);
    TxnRequest {
        // Keeps a late copy of this write from deleting a new transaction with the same id.
        compare: vec![ops::unchanged(row.key.clone(), row.mod_revision)],
        success: deletes.chain([ops::delete(row.key.clone())]).collect(),
        failure: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use service_kit::testing::TestCluster;
    use transaction_recovery::{Bugs, Retention};
    use types::Rng;

    use super::*;
    use crate::record::{BranchRecord, Event, State};
    use transaction_contract::operation::Target;
    use transaction_contract::xid::{Attempt, digest};

    #[sim_test::test]
    async fn both_forms_are_found_listed_and_expired_and_the_last_end_counts() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let mut records = [transfers(2, false), transfers(2, true)].concat();
        for (write, is_packed) in [(1, false), (2, true), (3, true)] {
            records.iter_mut().for_each(|record| record.note("ended again"));
            store.write(end(&records, write, is_packed)).await.unwrap();
            let expected: Vec<_> = records.iter().map(rows::encode).collect();
            let found = records.iter().map(|record| rows::encode(&find(&store, &record.id).unwrap()));
            assert_eq!(found.collect::<Vec<_>>(), expected);
            let mut listed = Vec::new();
            let list = |record: Record| listed.insert(0, rows::encode(&record));
            visit_newest(&store, rows::INDEX, EndedAt::ZERO, 100, list).unwrap();
            assert_eq!(listed, expected);
        }

        let pack = store.list("coordinator/v1/packs/").await.unwrap().1.pop().unwrap();
        store.write(vec![ops::put(pack.key, pack.value.slice(..40))]).await.unwrap();
        assert!(find(&store, &records[1].id).is_err(), "a missing record would mean abort");

        expire_all(&store).await;
        assert_eq!(store.list("coordinator/").await.unwrap().1, []);
    }

    #[sim_test::test]
    async fn an_unreadable_index_row_is_counted_and_kept_while_others_expire() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let damaged = format!("{}{}", rows::INDEX, rows::index_entry(1000, 0));
        store.write(vec![ops::put(damaged.clone(), "{")]).await.unwrap();
        store.write(end(&transfers(2, true), 1, true)).await.unwrap();

        let mut listed = 0;
        assert_eq!(visit_newest(&store, rows::INDEX, EndedAt::ZERO, 100, |_| listed += 1).unwrap(), 1);
        assert_eq!(listed, 2);

        expire_all(&store).await;
        let left = store.list("coordinator/").await.unwrap().1;
        assert_eq!(Vec::from_iter(left.into_iter().map(|row| row.key)), [damaged]);
    }

    /// The figures of the manual's page on sizing. At 1,000 commits a second, a write ends 100.
    #[test]
    fn a_finished_transfer_keeps_little() {
        for (is_chosen, bytes_max) in [(false, 100), (true, 320)] {
            let puts = end(&transfers(100, is_chosen), 1, true);
            let charged = puts.iter().map(|put| match put {
                RequestOp::Put(put) => 2 * put.key.len() + put.value.len() + 64,
                _ => 0,
            });
            let each = charged.sum::<usize>() / 100;
            assert!(each <= bytes_max, "{each} bytes");
        }
    }

    /// The rows have stamps in the past, and one is in the future.
    async fn expire_all(store: &Store) {
        let future = format!("{}{}", rows::INDEX, rows::index_entry(2 * cluster_time::latest_ms(), 0));
        store.write(vec![ops::put(future, "[]")]).await.unwrap();
        let started = tokio::time::Instant::now();
        let retention = Duration::from_secs(1);
        let position = store.revision().cast_unsigned();
        let mut expiry = Retention::new(retention, rows::clocks(started), position, Bugs::default());
        tokio::time::sleep(2 * retention).await;
        let now = rows::clocks(started);
        remove_expired(store, now, retention, expiry.horizon(now, position), &mut BTreeSet::new())
            .await
            .unwrap();
    }

    fn end(records: &[Record], write: u64, is_packed: bool) -> Vec<RequestOp> {
        let end = &End { owner: None, is_packed, stem: None };
        let ended = records.iter().map(|record| Ended {
            id: &record.id,
            sequence: record.attempt.sequence,
            record: rows::encode(record),
            end,
        });
        add(&ended.collect::<Vec<_>>(), write)
    }

    /// Commits in PostgreSQL and MariaDB, about a millisecond apart.
    fn transfers(count: u64, is_chosen: bool) -> Vec<Record> {
        let mut rng = Rng::new(1);
        let transfer = |number: u64| {
            let sequence = 1_790_000_000_000_000 + number * 1000 + rng.below(1000);
            let attempt = Attempt { origin: 0x9e37_79b9_7f4a_7c15, epoch: 3, sequence };
            let mut record = Record::new(TransactionId::assigned(attempt), attempt);
            if is_chosen {
                record.id = format!("order-{}", 1_000_000 + number).try_into().unwrap();
                record.fingerprint =
                    Some(digest(&record.id.to_string()) + &digest(&number.to_string())[..16]);
            }
            let mut at_ms = sequence / 1000;
            (record.state, record.prepared_at_ms) = (State::Committed, Some(at_ms + rng.below(9)));
            let receipts =
                [format!("{}/1789990000.123456+marker", 5_000_000 + number), record.xid(1).qualifier()];
            for ((name, receipt), branch) in ["pg", "maria"].into_iter().zip(receipts).zip(0..) {
                record.branches.push(BranchRecord::new(
                    Target::Resource(name.to_owned()),
                    branch,
                    Some(receipt),
                ));
            }
            for event in [
                "began",
                "preparing",
                "resource pg prepared",
                "resource maria prepared",
                "decided to commit",
                "resource pg committed",
                "resource maria committed",
            ] {
                at_ms += rng.below(5);
                record.timeline.push(Event { at_ms, event: event.to_owned() });
            }
            record
        };
        (0..count).map(transfer).collect()
    }
}
