//! Divides the quota of `system` among the services, so that none can take the room of another.
//!
//! A share may grow until it holds a fixed multiple of the space that is still free (dynamic thresholds, Choudhury and Hahne 1998). So
//! a service that is used alone gets much of the quota, and some is always left. Each user's sagas are a share of their own, at half the multiple.
//! Rows outside any share, and writes that finish what was admitted, are never refused.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use etcd_machine::{Command, EventKind, KeyValue, Listing, PutRequest, RequestOp};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use tokio::sync::watch;
use types::sync::lock;

use crate::error::StoreError;
use crate::host::{Host, SYSTEM};
use crate::ops;
use crate::store::Store;

/// What the engine stores for a row besides its key and value.
const ROW_OVERHEAD_BYTES: i64 = 64;
/// The memory that the service catalog takes for each stored byte. It was 2.4 with two million checks, at the member that runs them.
const CATALOG_MEMORY_FACTOR: i64 = 3;
const PAGE_BYTES: usize = 1 << 20;
const RETRY_DELAY: Duration = Duration::from_secs(1);

const CONSUL_KEYS: &str = "registry/kv/v1/entry/";
const CATALOG: &str = "registry/catalog/v1/";
const SAGAS: &str = "dtm/transactions/";
/// What remains of finished sagas. It counts for their share and is never refused, so new sagas give way to it.
const SAGA_GIDS: &str = "dtm/gid";
const IDEMPOTENCY_KEYS: &str = "gateway/v1/idempotency/";

#[rustfmt::skip]
const SHARES: [Share; 10] = [
    Share { name: "service catalog", prefix: CATALOG, percent_of_free: 400, refuses: Refuses::NewRows, owner: Owner::None },
    Share { name: "Consul keys", prefix: CONSUL_KEYS, percent_of_free: 400, refuses: Refuses::Growth, owner: Owner::None },
    Share { name: "Consul sessions", prefix: "registry/kv/v1/session/", percent_of_free: 50, refuses: Refuses::NewRows, owner: Owner::None },
    Share { name: "transactions", prefix: "coordinator/", percent_of_free: 200, refuses: Refuses::OnRequest, owner: Owner::None },
    Share { name: "sagas", prefix: SAGAS, percent_of_free: 200, refuses: Refuses::NewRows, owner: Owner::FirstField },
    Share { name: "message topics", prefix: "dtm/topics/", percent_of_free: 20, refuses: Refuses::Growth, owner: Owner::None },
    Share { name: "routes", prefix: "gateway/v1/routes/", percent_of_free: 50, refuses: Refuses::Growth, owner: Owner::None },
    Share { name: "certificates", prefix: "gateway/v1/acme/", percent_of_free: 20, refuses: Refuses::NewRows, owner: Owner::None },
    Share { name: "rate limits", prefix: "gateway/v1/quota/", percent_of_free: 20, refuses: Refuses::NewRows, owner: Owner::None },
    Share { name: "idempotency keys", prefix: IDEMPOTENCY_KEYS, percent_of_free: 100, refuses: Refuses::NewRows, owner: Owner::RouteAndClient },
];

/// The rows below a prefix.
struct Share {
    name: &'static str,
    prefix: &'static str,
    percent_of_free: i64,
    refuses: Refuses,
    owner: Owner,
}

/// What a full share refuses.
#[derive(PartialEq)]
enum Refuses {
    /// Rewrites are health updates, decisions and results.
    NewRows,
    /// New rows and longer values.
    Growth,
    /// Only what its service submits to [`Store::admit`], since one write may carry both new work and decisions.
    OnRequest,
}

/// Where a row names its user.
enum Owner {
    None,
    /// The value is JSON that starts with the field `owner`.
    FirstField,
    /// The value is JSON whose second field is `ROUTE/CLIENT/NONCE`. A client leaves room in its route, and a route in the share.
    RouteAndClient,
}

#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// The bytes of live rows, as this member has applied them.
    usage: Mutex<Usage>,
    /// Whether `usage` is unknown, because its first count has not ended.
    is_counting: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Usage {
    total: i64,
    by_share: [i64; SHARES.len()],
    by_owner: BTreeMap<(usize, String), i64>,
}

/// The metrics and conditions of the shares of `system`.
pub struct SystemShares(Host);

impl Shares {
    /// Refuses more bytes for the share and the owner of this row.
    pub(crate) fn admit(&self, store: &Store, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let Some(index) = share_of(key) else { return Ok(()) };
        // The registry keeps Consul's keys in memory.
        let is_in_memory = SHARES[index].prefix == CONSUL_KEYS;
        if is_in_memory {
            budget::memory::admit_write(SYSTEM)?
        } else {
            budget::disk::admit_essential().and_then(|()| budget::disk::admit_elsewhere(SYSTEM))?
        }
        if SHARES[index].prefix == CATALOG && self.usage().has_catalog_used_its_reserve() {
            budget::memory::admit_write(SYSTEM)?;
        }
        let owner = SHARES[index].owner_of(value);
        match self.usage().refusal(index, owner, store.quota_bytes()) {
            Some(cause) => Err(StoreError::ShareFull(cause)),
            None if store.is_full() => Err(etcd_machine::KvError::NoSpace.into()),
            None => Ok(()),
        }
    }

    /// Refuses a command that a share has no room for. Until the rows are counted, one that could be refused waits for up to `timeout`.
    pub(crate) async fn admit_command(
        &self,
        store: &Store,
        command: &Command,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let admit = || match command {
            Command::Put(put) => self.admit_put(store, put),
            Command::Txn(txn) => self.admit_all(store, &txn.success).and(self.admit_all(store, &txn.failure)),
            _ => Ok(()),
        };
        if *self.is_counting.borrow() && admit().is_err() {
            let mut is_counting = self.is_counting.subscribe();
            tokio::time::timeout(timeout, is_counting.wait_for(|is_counting| !is_counting)).await.ok();
        }
        admit()
    }

    fn admit_all(&self, store: &Store, operations: &[RequestOp]) -> Result<(), StoreError> {
        operations.iter().try_for_each(|operation| match operation {
            RequestOp::Put(put) => self.admit_put(store, put),
            RequestOp::Txn(nested) => {
                self.admit_all(store, &nested.success).and(self.admit_all(store, &nested.failure))
            }
            RequestOp::Range(_) | RequestOp::DeleteRange(_) => Ok(()),
        })
    }

    fn admit_put(&self, store: &Store, put: &PutRequest) -> Result<(), StoreError> {
        let share = share_of(&put.key).map(|index| &SHARES[index]);
        let Some(share) = share.filter(|share| share.refuses != Refuses::OnRequest) else { return Ok(()) };
        let admitted = if *self.is_counting.borrow() {
            Err(StoreError::Unavailable(
                "this member is still counting the rows of keyspace system".to_owned(),
            ))
        } else {
            self.admit(store, &put.key, &put.value)
        };
        admitted.or_else(|refusal| match store.get_local(put.key.clone())? {
            Some(old) if share.refuses == Refuses::NewRows || put.value.len() <= old.value.len() => Ok(()),
            _ => Err(refusal),
        })
    }

    async fn follow(&self, system: &Store) -> Result<Infallible, StoreError> {
        system.caught_up().await?;
        // One listing keeps its state, so it outlasts the compaction of each second in a crowded keyspace.
        let rows = system.reader().list(ops::prefix_range(""))?;
        let revision = rows.revision();
        let counted = serving::spawn_blocking(move || Usage::count(rows)).await;
        *self.usage() = counted.map_err(|_| StoreError::Unknown)??;
        self.is_counting.send_replace(false);
        let mut watch = system.watch("", revision + 1);
        loop {
            let changes = watch.next().await?;
            let mut usage = self.usage();
            for event in changes.iter().flat_map(|change| &change.events) {
                let is_put = event.kind == EventKind::Put;
                match &event.prev_kv {
                    Some(previous) => usage.add(previous, -1),
                    None if is_put && event.kv.version == 1 => {}
                    None => return Err(etcd_machine::KvError::Compacted.into()),
                }
                usage.add(&event.kv, is_put.into());
            }
        }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        lock(&self.usage)
    }
}

impl Usage {
    fn count(mut rows: Listing) -> Result<Usage, StoreError> {
        let mut usage = Usage::default();
        loop {
            let page = rows.page(PAGE_BYTES)?;
            page.part.kvs.iter().for_each(|row| usage.add(row, 1));
            if page.is_last {
                return Ok(usage);
            }
        }
    }

    fn add(&mut self, row: &KeyValue, times: i64) {
        // The engine keeps a key both in its index and in its history.
        let bytes = times * ((2 * row.key.len() + row.value.len()) as i64 + ROW_OVERHEAD_BYTES);
        self.total += bytes;
        let counts_as =
            if row.key.starts_with(SAGA_GIDS.as_bytes()) { SAGAS.as_bytes() } else { &row.key[..] };
        let Some(index) = share_of(counts_as) else { return };
        self.by_share[index] += bytes;
        if let Some(owner) = SHARES[index].owner_of(&row.value) {
            let key = (index, owner);
            let held = self.by_owner.remove(&key).unwrap_or(0) + bytes;
            self.by_owner.extend((held > 0).then_some((key, held)));
        }
    }

    fn bytes_below(&self, prefix: &str) -> i64 {
        share_of(prefix.as_bytes()).map_or(0, |index| self.by_share[index])
    }

    /// The catalog and Consul's keys share one allowance of memory. If keys have filled it, the catalog may still grow to an eighth of their size.
    fn has_catalog_used_its_reserve(&self) -> bool {
        8 * self.bytes_below(CATALOG) > self.bytes_below(CONSUL_KEYS)
    }

    /// Whether a share would be full with three quarters of the quota. Ids are kept for days, so a share can fill long after a load began.
    fn is_filling(&self, index: usize, owner: Option<String>, quota_bytes: u64) -> bool {
        self.refusal(index, owner, quota_bytes / 4 * 3).is_some()
    }

    fn refusal(&self, index: usize, owner: Option<String>, quota_bytes: u64) -> Option<String> {
        let Share { name, percent_of_free, .. } = SHARES[index];
        let free = i64::try_from(quota_bytes).ok().filter(|quota| *quota > 0)? - self.total;
        let limit = free.saturating_mul(percent_of_free) / 100;
        let Some(owner) = owner else {
            return (self.by_share[index] > limit)
                .then(|| format!("the share of keyspace system for {name} is full"));
        };
        if let (Owner::RouteAndClient, Some((route, _))) = (&SHARES[index].owner, owner.split_once('/')) {
            let clients = self.by_owner.range((index, format!("{route}/"))..(index, format!("{route}0")));
            // The client's own bytes count once for its route and once for itself.
            let held: i64 =
                clients.map(|((_, client), held)| if *client == owner { 2 * *held } else { *held }).sum();
            return (self.by_share[index] + held > limit).then(|| {
                format!("the share of keyspace system for {name} is full for a client of the route {route:?}")
            });
        }
        let ((_, owner), held) = self.by_owner.get_key_value(&(index, owner))?;
        (*held > limit / 2)
            .then(|| format!("the share of keyspace system for the {name} of {owner:?} is full"))
    }
}

impl Share {
    fn owner_of(&self, value: &[u8]) -> Option<String> {
        match self.owner {
            Owner::None => None,
            Owner::RouteAndClient => {
                let second_value = str::from_utf8(value.split(|byte| *byte == b'"').nth(7)?).ok()?;
                second_value.rsplit_once('/').map(|(owner, _)| owner.to_owned())
            }
            Owner::FirstField => serde_json::Deserializer::from_slice(value.strip_prefix(br#"{"owner":"#)?)
                .into_iter()
                .next()?
                .ok(),
        }
    }
}

impl SystemShares {
    /// Keeps the count of each share for as long as the member runs.
    pub fn start(host: &Host) -> SystemShares {
        host.shares().is_counting.send_replace(true);
        host.spawn(serving::supervise("shares of system", host.clone(), keep_counting));
        SystemShares(host.clone())
    }
}

async fn keep_counting(member: Host) {
    let measured = member.clone();
    let size =
        move || (CATALOG_MEMORY_FACTOR * measured.shares().usage().bytes_below(CATALOG)).unsigned_abs();
    let _account = budget::memory::Account::open(SYSTEM, 0, size);
    loop {
        let Err(error) = member.shares().follow(&member.wait_for_system().await).await;
        tracing::debug!("counting the rows of keyspace system again: {error}");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl Collector for SystemShares {
    fn write_metrics(&self, text: &mut Text) {
        let name = "althing_system_share_bytes";
        text.family(name, "gauge", "The bytes that each service keeps in the keyspace system.");
        for (share, bytes) in SHARES.iter().zip(self.0.shares().usage().by_share) {
            text.sample(name, &format!("share=\"{}\"", share.name), bytes.unsigned_abs());
        }
    }

    fn report_health(&self, report: &mut Report) {
        let Ok(system) = self.0.system() else { return };
        let usage = self.0.shares().usage();
        for index in (0..SHARES.len()).filter(|index| usage.by_share[*index] > 0) {
            let largest = usage
                .by_owner
                .iter()
                .filter(|((share, _), _)| *share == index)
                .max_by_key(|(_, held)| **held);
            let owner = largest.map(|((_, owner), _)| owner.clone());
            let advice =
                "delete some, shorten their retention, or run althing keyspace update system --quota SIZE";
            if let Some(cause) = usage.refusal(index, owner.clone(), system.quota_bytes()) {
                // The cause may name a user or a route.
                let unnamed = format!("the share of keyspace system for {} is full", SHARES[index].name);
                report.add(
                    Condition::critical("system_share_full", cause, advice)
                        .in_keyspace(SYSTEM)
                        .for_root(unnamed),
                );
            } else if usage.is_filling(index, owner, system.quota_bytes()) {
                let cause =
                    format!("the share of keyspace system for {} is three quarters full", SHARES[index].name);
                report.add(Condition::warning("system_share_filling", cause, advice).in_keyspace(SYSTEM));
            }
        }
    }
}

/// Whether a write to `system` begins something for a client, and so gives way under overload. Health updates, decisions, results and
/// the release of a lock all rewrite a row, and do not.
pub(crate) fn is_new_work(store: &Store, command: &Command) -> Result<bool, StoreError> {
    let Command::Txn(txn) = command else { return Ok(false) };
    for operation in &txn.success {
        if let RequestOp::Put(put) = operation
            && begins_work(&put.key, store.get_local(put.key.clone())?.as_ref().map(|old| &old.value[..]))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn begins_work(key: &[u8], old: Option<&[u8]>) -> bool {
    let is_in = |prefix: &str| key.starts_with(prefix.as_bytes());
    match old {
        None => [CATALOG, CONSUL_KEYS, SAGAS, IDEMPOTENCY_KEYS].into_iter().any(is_in),
        // The second field of a Consul key names the holder of its lock.
        Some(row) => {
            is_in(CONSUL_KEYS) && row.split(|byte| *byte == b',').nth(1) == Some(&br#""session":null"#[..])
        }
    }
}

fn share_of(key: &[u8]) -> Option<usize> {
    SHARES.iter().position(|share| key.starts_with(share.prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds copies of a row until it is refused. Returns how many fitted.
    fn fill(usage: &mut Usage, key: &str, value: &str) -> i64 {
        let row =
            KeyValue { key: key.to_owned().into(), value: value.to_owned().into(), ..KeyValue::default() };
        let (index, mut count) = (share_of(&row.key).unwrap(), 0);
        while usage.refusal(index, SHARES[index].owner_of(&row.value), 10_000_000).is_none() {
            usage.add(&row, 1);
            count += 1;
        }
        count
    }

    #[test]
    fn only_new_rows_and_unlocked_keys_give_way_under_overload() {
        let begins = |key: &str, old: Option<&str>| begins_work(key.as_bytes(), old.map(str::as_bytes));
        assert!(begins(SAGAS, None) && !begins(SAGAS, Some("{}")) && !begins("coordinator/", None));
        assert!(begins(CONSUL_KEYS, Some(r#"{"lock_index":1,"session":null,"flags":0}"#)));
        assert!(!begins(CONSUL_KEYS, Some(r#"{"lock_index":1,"session":"s","flags":0}"#)));
    }

    #[test]
    fn a_service_has_room_after_the_others_have_filled_their_shares() {
        let mut usage = Usage::default();
        assert!(SHARES.iter().rev().all(|share| fill(&mut usage, share.prefix, "") > 100));
        assert!(usage.total < 10_000_000);
    }

    #[test]
    fn a_share_is_filling_from_three_quarters_of_its_room() {
        let mut usage = Usage::default();
        fill(&mut usage, "coordinator/", "");
        let index = share_of(b"coordinator/").unwrap();
        // What has filled the share of 10 MB is 77% and 71% of its room in these quotas, and the last means none.
        let is_filling = [13_000_000, 14_000_000, 0].map(|quota| usage.is_filling(index, None, quota));
        assert_eq!(is_filling, [true, false, false]);
    }

    #[test]
    fn the_catalog_keeps_a_part_of_the_memory_that_consul_keys_have_filled() {
        let mut usage = Usage::default();
        fill(&mut usage, CONSUL_KEYS, "");
        assert!(!usage.has_catalog_used_its_reserve());
        fill(&mut usage, CATALOG, "");
        assert!(usage.has_catalog_used_its_reserve());
    }

    #[test]
    fn idempotency_keys_leave_room_for_other_clients_routes_and_services() {
        let mut usage = Usage::default();
        let mut fill_as = |owner: &str| {
            let row = format!(r#"{{"fingerprint":"f","owner":"{owner}/n","response":null}}"#);
            fill(&mut usage, "gateway/v1/idempotency/k", &row)
        };
        let counts: Vec<i64> = (0..20).map(|client| fill_as(&format!("a/{client}"))).collect();
        assert!(counts[1] > 1000 && counts[19] == 0, "{counts:?}");
        assert!(fill_as("b/0") > 1000);
        assert!(usage.total < 5_000_000);
    }

    #[test]
    fn remembered_gids_fill_the_share_of_sagas_and_leave_room_for_others() {
        let mut usage = Usage::default();
        let gid =
            KeyValue { key: "dtm/gids/g".into(), value: vec![b' '; 1000].into(), ..KeyValue::default() };
        usage.add(&gid, 700);
        let is_full =
            |prefix: &str| usage.refusal(share_of(prefix.as_bytes()).unwrap(), None, 1_000_000).is_some();
        assert_eq!([SAGAS, CATALOG].map(is_full), [true, false]);
    }

    #[test]
    fn a_user_has_room_after_another_has_filled_its_share() {
        let mut usage = Usage::default();
        for owner in ["a", "b"] {
            assert!(
                fill(&mut usage, "dtm/transactions/g", &format!(r#"{{"owner":"{owner}","version":1}}"#))
                    > 100
            );
        }
    }
}
