//! Answers a gateway's calls from this member's `system` keyspace.
//!
//! ```text
//!   gateway/v1/idempotency/DIGEST   {"fingerprint", "owner", "response"}, with a lease
//!     …/DIGEST/CALLER               the same, for one caller
//!   gateway/v1/acme/KEY             see `certificates::rows`
//!   gateway/v1/quota/KEY            GCRA's theoretical arrival time in Unix nanoseconds, with a lease
//! ```

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use balancing::Gcra;
use etcd_machine::{
    Compare, EventKind, KeyValue, LeaseId, RangeRequest, RequestOp, ResponseOp, Revision, TxnRequest,
};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Host, SYSTEM, Store, ops};
use serving::Freshness;

use types::Time;
use types::sync::lock;

use super::routes;
use super::wire::{
    self, ACME_PREFIX, AcmeRequest, Claim, ClaimRequest, Feed, FeedRequest, FinishRequest, Quota,
    QuotaRequest, Row, StoredResponse,
};

const IDEMPOTENCY_PREFIX: &str = "gateway/v1/idempotency/";
const QUOTA_PREFIX: &str = "gateway/v1/quota/";
/// How long a feed waits for a change. It then confirms that this member still has a quorum.
const FEED_WAIT: Duration = Duration::from_secs(5);
/// Rows with the same time to live share a lease for this share of it, or for at least the minimum.
const LEASE_SHARING_DIVISOR: u32 = 16;
const LEASE_SHARING_MIN: Duration = Duration::from_secs(10);
/// How often a quota is computed again because another gateway wrote it first.
const QUOTA_ROUNDS_MAX: usize = 16;

pub(crate) struct Local {
    host: Host,
    /// By the rows' time to live: a lease, and until when new rows may use it.
    leases: Mutex<BTreeMap<Duration, (LeaseId, Instant)>>,
}

#[derive(Serialize, Deserialize)]
struct IdempotencyRow {
    fingerprint: String,
    owner: String,
    response: Option<StoredResponse>,
}

impl IdempotencyRow {
    /// The answer to this claim if the key has the row `first` already.
    fn after(&self, first: IdempotencyRow) -> Claim {
        match first.response {
            _ if first.fingerprint != self.fingerprint => Claim::Mismatch,
            Some(response) => Claim::Finished { response },
            None if first.owner == self.owner => Claim::Granted,
            None => Claim::Running,
        }
    }
}

/// The outcome of a conditional write.
enum Swap {
    Done,
    /// The row as it is now.
    Lost(Option<KeyValue>),
}

impl Local {
    pub(crate) fn new(host: Host) -> Local {
        Local { host, leases: Mutex::default() }
    }

    pub(crate) async fn feed(&self, request: FeedRequest) -> Result<Feed, ApiError> {
        // It would skip a route that it cannot read, and send that route's requests to one with fewer guards.
        if !request.host_prefixes {
            return Err(ApiError::conflict("this gateway is older than release 0.8.0: upgrade it"));
        }
        let store = self.host.system()?;
        let mut prefixes = vec![registry_catalog::PREFIX, routes::PREFIX];
        prefixes.extend(request.acme.then_some(ACME_PREFIX));
        let is_followed = |key: &[u8]| prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        let Some(mut revision) = request.after else { return all_rows(&store, &prefixes).await };
        // One watch for all prefixes keeps a registration and the route that uses it in order.
        let mut watch = store.watch("", revision.saturating_add(1));
        let timeout = tokio::time::sleep(FEED_WAIT);
        let interrupted = self.host.shutdown().lifecycle().interrupted(Freshness::Of(SYSTEM));
        tokio::pin!(timeout, interrupted);
        let mut rows = Vec::new();
        while rows.is_empty() {
            let changes = tokio::select! {
                changes = watch.next() => changes,
                () = &mut timeout => break,
                interruption = &mut interrupted => return Err(ApiError::unavailable(interruption)),
            };
            let Ok(changes) = changes else { return all_rows(&store, &prefixes).await };
            revision = changes.last().map_or(revision, |last| last.revision);
            let events =
                changes.iter().flat_map(|change| &change.events).filter(|event| is_followed(&event.kv.key));
            rows.extend(events.map(|event| match event.kind {
                EventKind::Put => feed_row(&event.kv),
                EventKind::Delete => Row::new(&event.kv.key, None),
            }));
        }
        if rows.is_empty() {
            store.barrier().await?;
            if store.revision() < revision {
                // The cluster was restored from a backup.
                return all_rows(&store, &prefixes).await;
            }
        }
        Ok(Feed { revision, reset: false, rows })
    }

    /// A row without a caller stands for all callers. So a request that is
    /// repeated across an upgrade always meets its first claim, and the fingerprint keeps the response from other callers.
    pub(crate) async fn claim(&self, request: ClaimRequest) -> Result<Claim, ApiError> {
        let (store, key) = (self.host.system()?, format!("{IDEMPOTENCY_PREFIX}{}", request.key));
        let own = IdempotencyRow { fingerprint: request.fingerprint, owner: request.owner, response: None };
        let (own_key, rivals) = match request.caller {
            Some(caller) => (format!("{key}/{caller}"), ops::key_range(key)),
            None => (key.clone(), RangeRequest { limit: 1, ..ops::prefix_range(format!("{key}/")) }),
        };
        if request.read_only {
            store.barrier().await?;
            let first = store.get_local(own_key)?.or(store.range_local(&rivals)?.1.kvs.pop());
            return first.map_or(Ok(Claim::Unclaimed), |pair| Ok(own.after(decode(&pair)?)));
        }
        let lease = self.lease(&store, Duration::from_secs(request.ttl_seconds.into())).await?;
        let no_rival = Compare { range_end: rivals.range_end.clone(), ..ops::absent(rivals.key.clone()) };
        let claim = TxnRequest {
            compare: vec![ops::absent(own_key.clone()), no_rival],
            success: vec![ops::put_leased(own_key.clone(), wire::encode(&own), lease)],
            failure: vec![ops::get(own_key), RequestOp::Range(rivals)],
        };
        let Swap::Lost(Some(pair)) = self.attempt(&store, claim).await? else {
            return Ok(Claim::Granted);
        };
        Ok(own.after(decode(&pair)?))
    }

    pub(crate) async fn finish(&self, request: FinishRequest) -> Result<(), ApiError> {
        let (store, key) = (self.host.system()?, format!("{IDEMPOTENCY_PREFIX}{}", request.key));
        store.barrier().await?;
        let scoped = request.caller.map(|caller| store.get_local(format!("{key}/{caller}"))).transpose()?;
        let Some(pair) = scoped.flatten().or(store.get_local(key)?) else { return Ok(()) };
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        let row: IdempotencyRow = decode(&pair)?;
        if row.owner != request.owner || row.response.is_some() {
            return Ok(());
        }
        let operation = match request.response {
            None => ops::delete(key.clone()),
            response => {
                ops::put_leased(key.clone(), wire::encode(&IdempotencyRow { response, ..row }), pair.lease)
            }
        };
        self.swap(&store, &key, pair.mod_revision, operation).await.map(drop)
    }

    pub(crate) async fn quota(&self, request: QuotaRequest) -> Result<Quota, ApiError> {
        let (store, key) = (self.host.system()?, format!("{QUOTA_PREFIX}{}", request.key));
        let gcra = Gcra { interval: Duration::from_nanos(request.interval_ns), burst: request.burst };
        let refill_seconds = gcra.interval.saturating_mul(gcra.burst).as_secs().min(u32::MAX.into());
        // The arrival time only grows, so a refusal on a stale row is right, and a grant is checked by the comparison.
        let mut found = store.get_local(key.clone())?;
        for _ in 0..QUOTA_ROUNDS_MAX {
            let mut arrival = Time(found.as_ref().map(decode).transpose()?.unwrap_or(0));
            let now = Time::default() + service_kit::cluster_time::since_epoch();
            let granted = match gcra.take(&mut arrival, now, request.wanted) {
                Ok(granted) => granted,
                Err(wait) => return Ok(Quota { granted: 0, wait_ns: (Time::default() + wait).0 }),
            };
            let lease = self.lease(&store, Duration::from_secs(refill_seconds + 1)).await?;
            let put = ops::put_leased(key.clone(), wire::encode(&arrival.0), lease);
            match self.swap(&store, &key, found.map_or(0, |pair| pair.mod_revision), put).await? {
                Swap::Done => return Ok(Quota { granted, wait_ns: 0 }),
                Swap::Lost(current) => found = current,
            }
        }
        Ok(Quota { granted: 0, wait_ns: request.interval_ns })
    }

    pub(crate) async fn acme(&self, request: AcmeRequest) -> Result<bool, ApiError> {
        let (store, key) = (self.host.system()?, format!("{ACME_PREFIX}{}", request.key));
        let found = store.get(key.clone()).await?;
        if crate::in_doubt::are_orders_held(&store)? {
            return Ok(false);
        }
        let holds = |value: &Option<String>| {
            found.as_ref().map(|pair| &pair.value[..]) == value.as_ref().map(String::as_bytes)
        };
        if !holds(&request.expected) {
            // The call may be a repetition of one whose answer was lost.
            return Ok(holds(&request.value));
        }
        let operation =
            request.value.map_or_else(|| ops::delete(key.clone()), |value| ops::put(key.clone(), value));
        let swap = self.swap(&store, &key, found.map_or(0, |pair| pair.mod_revision), operation).await?;
        Ok(matches!(swap, Swap::Done))
    }

    /// Runs `operation` if `key` was last written at `revision`.
    async fn swap(
        &self,
        store: &Store,
        key: &str,
        revision: Revision,
        operation: RequestOp,
    ) -> Result<Swap, ApiError> {
        let request = TxnRequest {
            compare: vec![ops::unchanged(key.to_owned(), revision)],
            success: vec![operation],
            failure: vec![ops::get(key.to_owned())],
        };
        self.attempt(store, request).await
    }

    /// Runs a transaction that reads, if it fails, the rows that stood in its way.
    async fn attempt(&self, store: &Store, request: TxnRequest) -> Result<Swap, ApiError> {
        match store.txn(request).await {
            Ok((_, response)) if response.succeeded => Ok(Swap::Done),
            Ok((_, response)) => Ok(Swap::Lost(response.responses.into_iter().find_map(|read| match read {
                ResponseOp::Range(_, mut found) => found.kvs.pop(),
                _ => None,
            }))),
            Err(error) => {
                // A lease may be gone.
                lock(&self.leases).clear();
                Err(error.into())
            }
        }
    }

    /// A lease that lasts at least `ttl` from now.
    async fn lease(&self, store: &Store, ttl: Duration) -> Result<LeaseId, ApiError> {
        let now = Instant::now();
        if let Some((lease, _)) = lock(&self.leases).get(&ttl).filter(|(_, until)| now < *until) {
            return Ok(*lease);
        }
        let sharing = (ttl / LEASE_SHARING_DIVISOR).max(LEASE_SHARING_MIN);
        let (lease, _) = store.grant_lease((ttl + sharing).as_secs().cast_signed() + 1).await?;
        let mut leases = lock(&self.leases);
        leases.retain(|_, (_, until)| now < *until);
        leases.insert(ttl, (lease, now + sharing));
        Ok(lease)
    }
}

fn feed_row(pair: &KeyValue) -> Row {
    Row::new(&pair.key, Some(&registry_catalog::without_credentials(pair)))
}

async fn all_rows(store: &Store, prefixes: &[&'static str]) -> Result<Feed, ApiError> {
    let (revision, mut pairs) = store.list(prefixes[0]).await?;
    for prefix in &prefixes[1..] {
        pairs.extend(store.range_local(&RangeRequest { revision, ..ops::prefix_range(*prefix) })?.1.kvs);
    }
    let rows = pairs.iter().map(feed_row).collect();
    Ok(Feed { revision, reset: true, rows })
}

fn decode<T: serde::de::DeserializeOwned>(pair: &KeyValue) -> Result<T, ApiError> {
    serde_json::from_slice(&pair.value)
        .map_err(|error| ApiError::internal(format_args!("cannot read the row {:?}: {error}", pair.key)))
}
