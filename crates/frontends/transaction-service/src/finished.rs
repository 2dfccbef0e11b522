//! The records of finished transactions, listed newest first. `expiry` removes them.
//!
//! They are in packs. An assigned id contains the time bucket of its pack. For a client's own id, a row points to the pack. A row from
//! before cluster version 5 holds the record itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use etcd_machine::{KeyValue, RangeRequest, RequestOp, SortOrder};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Store, cluster_time, ops};
use transaction_contract::xid::TransactionId;
use transaction_recovery::End as EndedAt;
use types::ColdSort;

use crate::pack::{Pack, time_bucket_of};
use crate::record::Record;
use crate::record_writer::End;
use crate::rows;

/// The value of an index row.
#[derive(Deserialize)]
#[serde(untagged)]
enum IndexRow {
    /// Only earlier releases wrote this form.
    Ids(Vec<TransactionId>),
    Full(Listing),
}

/// What one batch has ended.
#[derive(Default, Serialize, Deserialize)]
pub struct Listing {
    pub ids: Vec<TransactionId>,
    /// The users whose own index has an entry for the same write.
    owners: Vec<String>,
    /// The time buckets that have a pack of that write.
    #[serde(rename = "slots", default, skip_serializing_if = "Vec::is_empty")]
    time_buckets: Vec<u64>,
    /// The stems that point to one of `ids`.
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
    let all = Listing {
        ids,
        owners: by_owner.into_keys().map(str::to_owned).collect(),
        time_buckets: packs.into_keys().collect(),
        stems: stems.into_keys().collect(),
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

pub fn read(index_row: &KeyValue) -> Result<Listing, ApiError> {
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

pub fn end_of(index_row: &KeyValue) -> EndedAt {
    let entry = String::from_utf8_lossy(&index_row.key[rows::INDEX.len()..]);
    let stamp_ms = entry.split('-').next().and_then(|stamp| stamp.parse().ok()).unwrap_or(0);
    EndedAt { position: index_row.mod_revision.cast_unsigned(), stamp_ms }
}

/// The records of an index row that may have an id of their client's. Nothing is unpacked if all its ids are plain assigned ones.
pub fn records_with_own_ids(
    store: &Store,
    row: &KeyValue,
    listing: &Listing,
) -> Result<Vec<Record>, ApiError> {
    let ids = Vec::from_iter(listing.ids.iter().filter(|id| id.stem().is_some() || id.sequence().is_none()));
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let packs = packs_of_write(store, &String::from_utf8_lossy(&row.key[rows::INDEX.len()..]))?;
    let mut records = Vec::new();
    for id in ids {
        match packs.iter().find_map(|pack| pack.find(id).ok()?) {
            Some(record) => records.push(record),
            None => records.extend(find(store, id)?),
        }
    }
    Ok(records)
}

/// The keys of an index row, and of all rows of the transactions that it lists.
pub fn keys_of(row: &KeyValue, Listing { ids, owners, time_buckets, stems }: &Listing) -> Vec<String> {
    let entry = String::from_utf8_lossy(&row.key[rows::INDEX.len()..]);
    let mut keys = vec![format!("{}{entry}", rows::INDEX)];
    keys.extend(ids.iter().chain(stems).map(rows::ended));
    keys.extend(owners.iter().map(|owner| rows::index_of(owner) + &entry));
    keys.extend(time_buckets.iter().map(|time_bucket| rows::packs_of(*time_bucket) + &entry));
    keys
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use service_kit::testing::TestCluster;
    use transaction_contract::operation::Target;
    use transaction_contract::xid::{Attempt, digest};
    use transaction_recovery::Retention;
    use types::Rng;

    use super::*;
    use crate::expiry::Expiry;
    use crate::kept_ids;
    use crate::record::{BranchRecord, Event, State};
    use crate::retention::{RetentionTimes, Stages};

    const SECOND: Duration = Duration::from_secs(1);
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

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

        expire(&store, SECOND).await;
        assert_eq!(keys(&store).await, [rows::EXPIRED]);
    }

    #[sim_test::test]
    async fn an_id_outlasts_a_record_of_either_form_and_an_unreadable_record_stays() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let records = transfers(3, true);
        store.write(end(&records[2..], 1, true)).await.unwrap();
        let pack = store.list("coordinator/v1/packs/").await.unwrap().1.pop().unwrap();
        store.write(vec![ops::put(pack.key, pack.value.slice(..40))]).await.unwrap();
        store.write(end(&records[..1], 2, false)).await.unwrap();
        store.write(end(&records[1..2], 3, true)).await.unwrap();

        expire(&store, WEEK).await;
        for record in &records[..2] {
            assert!(find(&store, &record.id).unwrap().is_none());
            let kept = kept_ids::find(&store, None, &record.id).unwrap();
            assert_eq!(rows::encode(&kept), rows::encode(record));
        }
        assert!(find(&store, &records[2].id).is_err(), "without its record, the id would run again");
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

        expire(&store, SECOND).await;
        assert_eq!(keys(&store).await, [damaged]);
    }

    /// The figures of the manual's page on sizing. At 1,000 commits a second, a write ends 100.
    #[test]
    fn a_finished_transfer_keeps_little() {
        for (is_chosen, bytes_max) in [(false, 100), (true, 320)] {
            let each = charged(&end(&transfers(100, is_chosen), 1, true)) / 100;
            assert!(each <= bytes_max, "{each} bytes");
        }
    }

    /// The same page's figures for ids. At 100 commits a second, a write keeps about 250.
    #[sim_test::test]
    async fn a_kept_id_takes_little() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let mut batch = kept_ids::Batch::default();
        for record in transfers(250, true) {
            batch.add(&store, record).unwrap();
        }
        let end = EndedAt { position: 100_000_000, stamp_ms: 1_790_000_000_000 };
        let [id, with_record] =
            [false, true].map(|keeps_results| charged(&batch.puts(end, keeps_results)) / 250);
        assert!(id <= 210 && with_record - id <= 150, "{id} bytes, and {with_record} with the record");
    }

    /// What these writes count against the transactions' share of `system`.
    fn charged(puts: &[RequestOp]) -> usize {
        let bytes = |put: &RequestOp| match put {
            RequestOp::Put(put) => 2 * put.key.len() + put.value.len() + 64,
            _ => 0,
        };
        puts.iter().map(bytes).sum()
    }

    async fn keys(store: &Store) -> Vec<String> {
        let (_, left) = store.list("coordinator/").await.unwrap();
        left.iter().map(|row| String::from_utf8_lossy(&row.key).into_owned()).collect()
    }

    /// Lets all records expire, and keeps their ids for `ids`. The rows have stamps in the past, and one is in the future.
    async fn expire(store: &Store, ids: Duration) {
        let future = format!("{}{}", rows::INDEX, rows::index_entry(2 * cluster_time::latest_ms(), 0));
        store.write(vec![ops::put(future, "[]")]).await.unwrap();
        let started = tokio::time::Instant::now();
        let times = RetentionTimes { records: SECOND, ids };
        let position = store.revision().cast_unsigned();
        let mut retention = Stages::<Retention>::new(times, rows::clocks(started), position);
        tokio::time::sleep(2 * SECOND).await;
        let now = rows::clocks(started);
        let expiry =
            Expiry { store, now, times: times.stages(), horizons: retention.horizons(now, position) };
        expiry.run(&mut BTreeSet::new()).await.unwrap();
    }

    /// Unless `is_packed`, the rows are those of cluster version 2.
    fn end(records: &[Record], write: u64, is_packed: bool) -> Vec<RequestOp> {
        if !is_packed {
            let index = format!("{}{}", rows::INDEX, rows::index_entry(cluster_time::latest_ms(), write));
            let ids = rows::encode(&Vec::from_iter(records.iter().map(|record| &record.id)));
            let puts = records.iter().map(|record| ops::put(rows::ended(&record.id), rows::encode(record)));
            return puts.chain([ops::put(index, ids)]).collect();
        }
        let end = &End { owner: None, stem: None };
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
