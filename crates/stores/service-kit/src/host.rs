//! What a member offers to the services that run in it.

use std::sync::Arc;
use std::time::Duration;

use etcd_store::{Handle, MemberInfo};
use http::{HeaderMap, StatusCode};
use rpc::Rpc;
use serving::Shutdown;
use serving::lifecycle::DRAIN_TIMEOUT;
use serving::login::{Passwords, Tokens};
use serving::routes::{Pending, RouteError};
use tokio::sync::watch;
use types::NodeId;

use crate::accounts::UsersCheck;
use crate::error::ApiError;
use crate::outbound::Outbound;
use crate::shares::Shares;
use crate::store::{Store, StoreLimits};
use crate::users::Users;
use crate::{Route, RouteTable};

/// The keyspace that every cluster has.
pub const DEFAULT: &str = "default";
/// The keyspace that holds the services' own rows.
pub const SYSTEM: &str = "system";

/// The dashboard sends it with each request.
pub(crate) const DASHBOARD_HEADER: &str = "althing-same-origin";

/// How often a worker looks whether `system` has been created, or its replica has failed.
const SYSTEM_CHECK_EVERY: Duration = Duration::from_millis(200);

/// The longest that a stopping member lets its services delay the hand-over of its leaderships.
const DEPARTURE_MAX: Duration = Duration::from_millis(500);

/// How long a stopping member lets a request wait for its outcome. The rest of the drain is for sending the answer.
const LAST_ANSWER_WAIT: Duration = DRAIN_TIMEOUT.saturating_sub(Duration::from_secs(2));

/// Finds the etcd keyspaces that run in this member.
pub trait Directory: Send + Sync + 'static {
    /// The keyspace called `name`.
    fn find(&self, name: &str) -> Option<Handle>;

    /// The names of the etcd keyspaces besides `default`, running or not.
    fn names(&self) -> Vec<String>;

    /// Whether a keyspace that [`find`](Directory::find) lacks exists, and will run here soon.
    fn is_starting(&self, _name: &str) -> bool {
        false
    }

    /// The members that serve an etcd keyspace that runs on some members only, in the order in which to ask them. `None` for any other name.
    fn hosts(&self, _name: &str) -> Option<Vec<NodeId>> {
        None
    }

    /// Creates `system` unless it exists, or this cluster gets it from elsewhere.
    fn provide_system(&self) -> Pending<'_, Result<(), ApiError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The keyspace's own quota in bytes, if it has one.
    fn quota_bytes(&self, _name: &str) -> Option<u64> {
        None
    }
}

/// What a [`Host`] is made of.
pub struct HostSettings {
    /// The limits of every keyspace.
    pub limits: StoreLimits,
    /// Verifies tokens.
    pub tokens: Tokens,
    /// Checks passwords.
    pub passwords: Passwords,
    /// Where services may connect.
    pub outbound: Outbound,
    /// Reaches the other members.
    pub rpc: Rpc,
    /// Tells that the member stops.
    pub shutdown: Shutdown,
}

/// A member, as its services see it. Cheap to clone.
#[derive(Clone)]
pub struct Host(Arc<Parts>);

/// While it lives, a stopping member keeps its leaderships for a moment. See [`Host::depart`].
pub struct Departure(watch::Receiver<bool>);

impl Departure {
    /// Returns once the member wants to hand its leaderships over.
    pub async fn announced(&mut self) {
        if self.0.wait_for(|is_departing| *is_departing).await.is_err() {
            std::future::pending().await
        }
    }
}

struct Parts {
    default: Store,
    directory: Arc<dyn Directory>,
    limits: StoreLimits,
    users: Users,
    users_check: UsersCheck,
    shares: Arc<Shares>,
    /// Each work of [`Host::with_system`] holds a clone while it runs.
    system_work: Arc<()>,
    outbound: Outbound,
    shutdown: Shutdown,
    is_departing: watch::Sender<bool>,
    rpc: Rpc,
}

impl Host {
    /// A member whose default keyspace is `default`.
    pub fn new(default: Handle, directory: Arc<dyn Directory>, settings: HostSettings) -> Host {
        let HostSettings { limits, tokens, passwords, outbound, rpc, shutdown } = settings;
        let default = Store::new(default, limits);
        let users = Users::new(default.clone(), tokens, passwords);
        Host(Arc::new(Parts {
            default,
            directory,
            limits,
            users_check: UsersCheck::new(users.accounts(), rpc.clone()),
            users,
            shares: Arc::default(),
            system_work: Arc::default(),
            outbound,
            shutdown,
            is_departing: watch::Sender::new(false),
            rpc,
        }))
    }

    /// An etcd keyspace that a client has named. Use it [`by`](Store::by) that client.
    ///
    /// # Errors
    /// There is none of that name, or it is `system`.
    pub fn keyspace(&self, name: &str) -> Result<Store, ApiError> {
        if name == SYSTEM {
            return Err(ApiError::denied("the keyspace \"system\" is reserved for Althing's own records"));
        }
        self.find(name).ok_or_else(|| {
            self.starting(name)
                .unwrap_or_else(|| ApiError::not_found(format_args!("there is no etcd keyspace {name:?}")))
        })
    }

    /// The etcd keyspaces that clients may name, whether or not this member hosts them.
    pub fn keyspace_names(&self) -> Vec<String> {
        let mut others = self.0.directory.names();
        others.retain(|name| name != DEFAULT && name != SYSTEM);
        [DEFAULT.to_owned()].into_iter().chain(others).collect()
    }

    /// As [`Directory::hosts`].
    pub fn hosts_of(&self, keyspace: &str) -> Option<Vec<NodeId>> {
        (keyspace != DEFAULT).then(|| self.0.directory.hosts(keyspace))?
    }

    /// The keyspace for the services' own rows.
    ///
    /// # Errors
    /// It has not been created, or this member has not caught up.
    pub fn system(&self) -> Result<Store, ApiError> {
        self.find(SYSTEM).ok_or_else(|| match self.starting(SYSTEM) {
            Some(unavailable) => unavailable,
            None => no_system("no client has used a service that needs it"),
        })
    }

    /// Creates `system` if the cluster lacks it, for a request with these `headers` that needs it and has been admitted. Looking at the
    /// dashboard does not count: a cluster that is used only as etcd stays as it is.
    ///
    /// # Errors
    /// It cannot be created now. The request has had no effect.
    pub async fn provide_system(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        // A member that is catching up cannot know, and `system` tells the client so.
        if self.0.directory.find(SYSTEM).is_some()
            || headers.contains_key(DASHBOARD_HEADER)
            || self.0.default.handle().waiting().is_some()
        {
            return Ok(());
        }
        self.0.directory.provide_system().await
    }

    /// Runs `work` on this member's replica of `system`. If that fails, drops the work and runs it on the restarted replica.
    pub async fn with_system<F: Future<Output = ()>>(&self, mut work: impl FnMut(Store) -> F) {
        loop {
            self.wait_for_system().await;
            // Counted before the lookup, so that no work begins after `has_paused` has found none.
            let _counted = self.0.system_work.clone();
            let Some(system) = self.find(SYSTEM) else { continue };
            let mut working = std::pin::pin!(work(system.clone()));
            loop {
                match tokio::time::timeout(SYSTEM_CHECK_EVERY, &mut working).await {
                    Ok(()) => return,
                    // A restore hides it.
                    Err(_) if system.handle().has_failed() || self.find(SYSTEM).is_none() => break,
                    Err(_) => {}
                }
            }
        }
    }

    /// Whether `system` is hidden here, and all work of [`with_system`](Host::with_system) has been dropped.
    pub fn has_paused(&self) -> bool {
        self.find(SYSTEM).is_none() && Arc::strong_count(&self.0.system_work) == 1
    }

    /// Waits until `system` exists. Drop the store when it fails: its replica cannot restart while anything holds it.
    pub async fn wait_for_system(&self) -> Store {
        loop {
            match self.find(SYSTEM) {
                Some(system) => return system,
                None => tokio::time::sleep(SYSTEM_CHECK_EVERY).await,
            }
        }
    }

    /// A table of `routes` whose access rules are checked against the cluster's users.
    ///
    /// # Errors
    /// Two routes clash, or a path is malformed.
    pub fn route_table(&self, routes: Vec<Route>) -> Result<RouteTable, RouteError> {
        RouteTable::new(routes, Arc::new(self.0.users.clone()))
    }

    /// The cluster's users.
    pub fn users(&self) -> &Users {
        &self.0.users
    }

    /// What a request must pass if its keyspace does not check rights by itself, as etcd keyspaces do.
    #[inline]
    pub fn users_check(&self) -> &UsersCheck {
        &self.0.users_check
    }

    /// Connections to other machines.
    pub fn outbound(&self) -> &Outbound {
        &self.0.outbound
    }

    /// Calls to the other members.
    pub fn rpc(&self) -> &Rpc {
        &self.0.rpc
    }

    /// Whether the cluster's active version has `feature`.
    pub fn has(&self, feature: node::Feature) -> bool {
        self.0.default.handle().version().has(feature)
    }

    /// `false` under PBFT, which stays at version 1 and has only the keyspace `default`.
    pub fn trusts_peers(&self) -> bool {
        self.0.default.handle().trusts_peers()
    }

    /// This member's id.
    pub fn member_id(&self) -> u64 {
        self.0.default.handle().id().0
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> u64 {
        self.0.default.handle().cluster_id()
    }

    /// The cluster's members, as this one has applied them.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.0.default.handle().members()
    }

    /// Tells that the member stops. Requests that wait for something should end then.
    pub fn shutdown(&self) -> &Shutdown {
        &self.0.shutdown
    }

    /// The first step of a graceful stop: lets the services finish the work that a change of leader would lose. Returns when each
    /// [`Departure`] has been dropped, or after a short time.
    pub fn depart(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.0.is_departing.send_replace(true);
            tokio::time::timeout(DEPARTURE_MAX, self.0.is_departing.closed()).await.ok();
        })
    }

    /// Makes [`depart`](Host::depart) wait for the caller.
    pub fn departure(&self) -> Departure {
        Departure(self.0.is_departing.subscribe())
    }

    /// Returns when a stopping member must answer the requests whose outcome is still unknown.
    pub async fn last_answers_due(&self) {
        self.0.shutdown.requested().await;
        tokio::time::sleep(LAST_ANSWER_WAIT).await;
    }

    /// Runs work that requests wait for, until the member has stopped and its last requests have been answered.
    pub fn spawn_until_drained(&self, work: Pending<'static, ()>) {
        let shutdown = self.0.shutdown.clone();
        serving::spawn(async move {
            tokio::select! {
                () = work => {}
                () = shutdown.completed() => {}
            }
        });
    }

    /// Runs background work until the member stops. A panic is reported; wrap the work in [`serving::supervise`] to have it
    /// restarted as well.
    #[track_caller]
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(serving::report_panic(std::panic::Location::caller(), Box::pin(work)));
    }

    fn spawn_boxed(&self, work: Pending<'static, ()>) {
        let shutdown = self.0.shutdown.clone();
        serving::spawn(async move {
            tokio::select! {
                () = work => {}
                () = shutdown.requested() => {}
            }
        });
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.0.shares
    }

    fn find(&self, name: &str) -> Option<Store> {
        if name == DEFAULT {
            return Some(self.0.default.clone());
        }
        let Parts { directory, limits, .. } = &*self.0;
        directory.find(name).map(|handle| {
            Store::new(handle, *limits)
                .listed_in(directory, name)
                .with_shares((name == SYSTEM).then(|| self.0.shares.clone()))
                .with_users_check((name == SYSTEM).then(|| self.0.users_check.clone()))
        })
    }

    /// The refusal for a keyspace that may exist, and does not run here yet.
    fn starting(&self, name: &str) -> Option<ApiError> {
        if let Some(waiting) = self.0.default.handle().waiting() {
            return Some(ApiError::unavailable(format_args!("member is catching up: {waiting}")));
        }
        let is_starting = self.0.directory.is_starting(name);
        is_starting
            .then(|| ApiError::unavailable(format_args!("keyspace {name:?} is starting on this member")))
    }
}

/// The refusal of a service whose cluster has no keyspace `system`, for the reason `why`.
pub fn no_system(why: impl std::fmt::Display) -> ApiError {
    let message = format!("the cluster has no keyspace {SYSTEM:?}: {why}");
    ApiError::new(StatusCode::PRECONDITION_FAILED, "no_system_keyspace", message)
}
