//! Keeps each keyspace as closed as its own ports, on every other way to it.
//!
//! ```text
//!   routes (`routes`) ─────────┐                 ┌── this member's --listen, and the catalog's ports
//!                              ├──▶ Guard ◀──────┤
//!   etcd's API, with a header ─┘                 └── other members' ports, from the catalog (`ports`)
//! ```
//!
//! Invariants:
//! - AsClosedAsItsPort  A caller reaches a keyspace only if one of its ports would serve that caller, or as the cluster's operator.
//! - FirstMemberJudges  The member that the client connected to decides, before any forwarding. Only it has seen the connection.
//!
//! A keyspace without a port has only the client port's rules. Not here: roles (`service_kit::Accounts`).

mod ports;
mod routes;
mod rule;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::Config;
use config::ports::Ports;
use etcd_machine::Need;
use http::{Extensions, HeaderMap};
use keyspaces::{Catalog, Keyspaces};
use service_kit::{ApiError, Users};
use serving::Peer;
use serving::access_log::Client;
use serving::client_port::Forwarded;
use serving::login::{KeyspaceGuard, Purpose};
use serving::routes::Pending;
use types::sync::lock;

use ports::ClosedKeyspaces;
pub(crate) use ports::{effective, published};
pub(crate) use routes::protect;
use rule::{Cluster, Verdict};

/// How long a refusal waits to learn whether another member has just turned authentication on.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's [`KeyspaceGuard`].
pub(crate) struct Guard {
    ports: Ports,
    keyspaces: Keyspaces,
    users: Users,
    allows_anonymous_backups: bool,
    /// The last catalog, and what follows from it. So a request's cost does not grow with the number of keyspaces.
    cached: Mutex<Option<(Arc<Catalog>, Arc<ClosedKeyspaces>)>>,
}

impl Guard {
    pub(crate) fn new(config: &Config, keyspaces: &Keyspaces, users: &Users) -> Arc<Guard> {
        Arc::new(Guard {
            ports: config.ports.clone(),
            keyspaces: keyspaces.clone(),
            users: users.clone(),
            allows_anonymous_backups: config.allows_anonymous_backups,
            cached: Mutex::default(),
        })
    }

    /// The client to judge. `None` if another member has judged it, or the request is this member's own.
    fn client(extensions: &Extensions) -> Option<&Peer> {
        extensions.get::<Peer>().filter(|_| extensions.get::<Forwarded>().is_none())
    }

    fn closed(&self) -> Result<Arc<ClosedKeyspaces>, ApiError> {
        let me = self.keyspaces.default_store().id();
        // The published catalog is still empty, and an eventual keyspace may serve already.
        if self.keyspaces.is_starting() {
            let (_, catalog) = self.keyspaces.stored_catalog().map_err(ApiError::unavailable)?;
            return Ok(Arc::new(ports::closed(&self.ports, &catalog, me)));
        }
        let (catalog, mut cached) = (self.keyspaces.catalog(), lock(&self.cached));
        cached.take_if(|(known, _)| !Arc::ptr_eq(known, &catalog));
        let find = || (catalog.clone(), Arc::new(ports::closed(&self.ports, &catalog, me)));
        Ok(cached.get_or_insert_with(find).1.clone())
    }

    fn cluster(&self) -> Cluster {
        Cluster {
            is_auth_on: self.users.is_enabled(),
            allows_anonymous_backups: self.allows_anonymous_backups,
        }
    }

    /// Whether `peer` may be carrying out a restore of the whole cluster, which turns authentication on only at its end. Its mark is a
    /// role, so only somebody who may change the users can set it.
    fn is_restorer(&self, peer: &Peer, closed: &ClosedKeyspaces) -> bool {
        !self.users.is_enabled()
            && self.keyspaces.is_restoring()
            && closed.values().all(|ports| rule::may_change_cluster(ports, peer))
    }

    /// The refusal of a caller while authentication is off, as far as this member knows.
    async fn refuse_anonymous(&self, peer: &Peer, why: String) -> Result<(), ApiError> {
        let default = self.keyspaces.default_store();
        // Without a quorum, this member's copy of the users decides.
        let is_current = default.read_barrier(CATCH_UP_TIMEOUT).await.is_ok();
        if self.users.is_enabled() {
            return Err(ApiError::unauthenticated("authentication has just been turned on: log in"));
        }
        if !is_current && default.waiting().is_some() {
            return Err(ApiError::unavailable("this member has not caught up"));
        }
        Err(self.refusal(peer, None, why))
    }

    fn refusal(&self, peer: &Peer, user: Option<&str>, why: String) -> ApiError {
        self.users.access_log().denied(Client { address: peer.address.ip(), user }, "client port", &why);
        ApiError::denied(why)
    }
}

impl KeyspaceGuard for Guard {
    fn check<'a>(
        &'a self,
        keyspace: &'a str,
        purpose: Purpose,
        headers: &'a HeaderMap,
        extensions: &'a Extensions,
    ) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let Some(peer) = Guard::client(extensions) else { return Ok(()) };
            let closed = self.closed()?;
            let Some(ports) = closed.get(keyspace) else { return Ok(()) };
            let explain =
                |why| format!("the keyspace {keyspace:?} is as closed as its own port, which {why}");
            match rule::judge(ports, peer, purpose, self.cluster()) {
                Verdict::Admitted => Ok(()),
                Verdict::Refused(_) if self.is_restorer(peer, &closed) => Ok(()),
                Verdict::Refused(why) => self.refuse_anonymous(peer, explain(why)).await,
                Verdict::OnlyRoot => {
                    let identity = self.users.identify(headers, Some(peer)).await?;
                    match identity.allows(&[Need::Root])? {
                        true => Ok(()),
                        false => Err(self.refusal(peer, identity.name(), explain(rule::NEEDS_CERTIFICATE))),
                    }
                }
            }
        })
    }

    fn check_cluster_change<'a>(&'a self, extensions: &'a Extensions) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let Some(peer) = Guard::client(extensions).filter(|_| !self.users.is_enabled()) else {
                return Ok(());
            };
            let closed = self.closed()?;
            let Some((name, _)) = closed.iter().find(|(_, ports)| !rule::may_change_cluster(ports, peer))
            else {
                return Ok(());
            };
            let why = format!(
                "the port of the keyspace {name:?} would refuse you, and a change of users or members could open it: \
                 until authentication is on, run this on a member's machine, against that member"
            );
            self.refuse_anonymous(peer, why).await
        })
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Guard")
    }
}
