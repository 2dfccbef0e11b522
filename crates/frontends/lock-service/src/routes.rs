//! The routes below `/althing/v1/locks`.

use std::sync::Arc;

use http::{Request, Response, StatusCode};
use lock_index::Stall;
use metrics::Counter;
use service_kit::work::{WorkCounts, WorkFilter};
use service_kit::{ApiError, DEFAULT, Host, Identity, Route, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Outcome, Recording, handler};

use crate::api::{Acquire, Break, Release, Renew, Standing, State};
use crate::contention::Contention;
use crate::error::LockError;
use crate::table::{Keyspace, Table};
use crate::waiting::{self, Context, EntryId};
use crate::{acquire, listing, openapi, release, work};

/// Where the API is.
pub const PATH: &str = "/althing/v1/locks";

const STALLS_REPORTED_MAX: usize = 10;

/// The lock service of one member.
pub struct Locks {
    host: Host,
    deadlocks: Counter,
    contention: Arc<Contention>,
}

impl Locks {
    /// Serves the locks of every etcd keyspace of `host`, and samples their queues.
    pub fn new(host: &Host) -> Arc<Locks> {
        let contention = Arc::<Contention>::default();
        let state = (contention.clone(), host.clone());
        host.spawn(serving::supervise("sampling locks", state, |(contention, host)| {
            contention.keep_sampling(host)
        }));
        Arc::new(Locks { host: host.clone(), deadlocks: Counter::default(), contention })
    }

    /// The API. A handler checks the caller's rights to the lock's keys.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let post = |action: &str, operation, handler| {
            Route::post(&format!("{PATH}/{action}"), Access::User, Some(operation), handler)
        };
        vec![
            Route::get(PATH, Access::User, Some(openapi::list()), handler(self, Locks::list)),
            Route::get(&format!("{PATH}/"), Access::User, None, handler(self, Locks::list)),
            post("acquire", openapi::acquire(), handler(self, Locks::acquire)),
            post("wait", openapi::wait(), handler(self, Locks::wait)),
            post("renew", openapi::renew(), handler(self, Locks::renew)),
            post("release", openapi::release(), handler(self, Locks::release)),
            post("break", openapi::break_lock(), handler(self, Locks::break_lock)),
            work::WORK.route(handler(self, Locks::open_work)),
            Route::fallback(PATH, Access::User, handler(self, Locks::no_route)),
        ]
    }

    async fn list(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let (name, prefix) = (json::query(&request, "name"), json::query(&request, "prefix"));
        Ok(json::ok(&match name {
            Some(name) => listing::one(&Table::new(keyspace, &name)?).await?,
            None => listing::all(keyspace, prefix.unwrap_or_default()).await?,
        }))
    }

    async fn open_work(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let filter = WorkFilter::of(&request);
        keyspace.store.barrier().await?;
        let listing = serving::spawn_blocking(move || work::list(&keyspace, &self.contention, &filter));
        Ok(json::ok(&listing.await.map_err(ApiError::unavailable)??))
    }

    async fn acquire(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let recording = Recording::of(&request);
        let request: Acquire = json::read(request.into_body()).await?;
        let context = self.context(Table::new(keyspace, &request.name)?, recording);
        let result = acquire::acquire(context, caller.name(), request).await;
        self.deadlocks.add(matches!(result, Err(LockError::Deadlock(_))).into());
        Ok(respond(&result?))
    }

    async fn wait(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        trace_spans::quiet(); // a long poll
        let recording = Recording::of(&request);
        let request: Renew = json::read(request.into_body()).await?;
        let context = self.context(Table::new(keyspace, &request.name)?, recording);
        Ok(respond(&waiting::wait(&context, &request).await?))
    }

    async fn renew(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let Renew { name, lease, fence, .. } = json::read(request.into_body()).await?;
        Ok(respond(&waiting::renew(&Table::new(keyspace, &name)?, EntryId { lease: lease.0, fence }).await?))
    }

    async fn release(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let request: Release = json::read(request.into_body()).await?;
        Ok(json::ok(&release::release(&Table::new(keyspace, &request.name)?, &request).await?))
    }

    async fn break_lock(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let keyspace = self.keyspace(&caller, &request)?;
        let request: Break = json::read(request.into_body()).await?;
        let broken = release::break_lock(&Table::new(keyspace, &request.name)?, &request).await?;
        caller.audit(format_args!("removed {} claims from the lock {}", broken.removed.len(), request.name));
        Ok(json::ok(&broken))
    }

    async fn no_route(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        self.keyspace(&caller, &request)?;
        Err(ApiError::not_found(format_args!(
            "{}: GET {PATH}, or POST to acquire, wait, renew, release or break below it",
            ApiError::no_route(&request)
        )))
    }

    /// The keyspace that a request names, with the caller's rights.
    fn keyspace(&self, caller: &Identity, request: &Request<Body>) -> Result<Keyspace, ApiError> {
        let name = json::query(request, "keyspace").unwrap_or_else(|| DEFAULT.to_owned());
        let store = self.host.keyspace(&name)?.by(&caller.caller);
        Recording::of(request).note_keyspace(&name);
        Ok(Keyspace { name, store })
    }

    /// The text has no figures that differ between members, so that `doctor` lists a lock once.
    fn describe_stall(&self, Stall { keyspace, name, fence }: &Stall) -> Condition {
        let store = self.host.keyspace(keyspace).ok();
        let owner =
            store.and_then(|store| work::owner_of(&Keyspace { name: keyspace.clone(), store }, name, *fence));
        let holder =
            owner.map_or_else(|| format!("fence {fence}"), |owner| format!("{owner} with fence {fence}"));
        let cause = |lock: &str, holder: &str| {
            format!(
                "{lock} in keyspace {keyspace} is stuck: {holder} has held it for over a minute while others wait"
            )
        };
        let advice = "restart its holder, or break the lock: `althing work` lists it, and `althing work break` frees it";
        Condition::warning("lock_stalled", cause(&format!("the lock {name:?}"), &holder), advice)
            .for_root(cause("a lock", &format!("fence {fence}")))
            .in_keyspace(keyspace)
            .about("lock", keyspace)
    }

    fn context(&self, table: Table, recording: Recording) -> Context {
        Context { host: self.host.clone(), table, recording }
    }
}

/// 200 only for a holder.
fn respond(standing: &Standing) -> Response<Body> {
    json::response(
        if standing.member.state == State::Held { StatusCode::OK } else { StatusCode::ACCEPTED },
        standing,
    )
}

impl Collector for Locks {
    fn report_health(&self, report: &mut Report) {
        for stall in self.contention.stalls().iter().take(STALLS_REPORTED_MAX) {
            report.add(self.describe_stall(stall));
        }
    }

    fn count_work(&self, counts: &mut WorkCounts) {
        self.contention.count(counts);
    }

    fn write_metrics(&self, text: &mut Text) {
        text.counter(
            "althing_lock_deadlocks_total",
            "Lock requests that this member refused because of a deadlock.",
            self.deadlocks.get(),
        );
    }
}
