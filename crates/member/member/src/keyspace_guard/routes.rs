//! Puts the guard in front of every route.
//!
//! A route names a keyspace by `{keyspace}` in its path, by `?keyspace=`, or in a body that it has declared. So a new route is guarded
//! without an entry here. [`reach`] lists the routes that differ.

use std::sync::{Arc, OnceLock};

use http::request::Parts;
use http::{Method, Request, StatusCode};
use service_kit::{ApiError, Route, json};
use serving::client_port::ClientPort;
use serving::http::{Body, full_body};
use serving::login::{KeyspaceGuard, Purpose};
use serving::routes::{Access, Intercepted, Interceptor, KeyspacesInBody, Methods, Pending, path_parameter};

use super::{Guard, rule};
use crate::Context;

const API: &str = "/althing/v1/";

/// The model whose nodes have ACLs of their own.
const ZOOKEEPER: &str = "zookeeper";

/// What a route can do to keyspaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// It acts on the keyspaces that the request names.
    Named(Purpose),
    /// It deletes or replaces them, or changes their options, whatever ACLs they hold.
    Overrides,
    /// It downloads any keyspace.
    SavesAll,
    /// It changes users or members.
    ChangesCluster,
}

struct GuardedRoute {
    guard: Arc<Guard>,
    /// The path's parameter that holds a keyspace's name.
    parameter: &'static str,
    reach: Reach,
    in_body: Option<KeyspacesInBody>,
    /// Weak, since the port holds the routes.
    client_port: std::sync::Weak<OnceLock<ClientPort>>,
}

/// `route`, behind the member's guard.
pub(crate) fn protect(route: Route, context: &Context) -> Route {
    let path = route.path.strip_prefix(API).unwrap_or(&route.path);
    let Some(reach) = reach(&route.method, path, route.access) else { return route };
    let guarded = GuardedRoute {
        guard: context.guard.clone(),
        parameter: if path.starts_with("keyspaces/") { "name" } else { "keyspace" },
        reach,
        in_body: route.keyspaces_in_body,
        client_port: Arc::downgrade(&context.client_port),
    };
    route.intercepted(Arc::new(guarded))
}

/// `None` for a route that shows and changes no data.
fn reach(methods: &Methods, path: &str, access: Access) -> Option<Reach> {
    let is_read = *methods == Methods::One(Method::GET);
    Some(match path {
        "keyspaces/{name}" | "keyspaces/{name}/reshard" if is_read => return None,
        "keyspaces/{name}/leader" => return None,
        "keyspaces/{name}" | "restore/keyspaces/{keyspace}" => Reach::Overrides,
        "export/{keyspace}" => Reach::Named(Purpose::Save),
        "mirror/peer/{call}" => Reach::SavesAll,
        "added-members" | "restore/users" | "tokens" | "tokens/revoke" if !is_read => Reach::ChangesCluster,
        _ if path.starts_with("passwords/") => Reach::ChangesCluster,
        _ => Reach::Named(match access {
            Access::Root | Access::LocalRoot | Access::Role(_) if is_read => Purpose::Save,
            Access::Root | Access::LocalRoot | Access::Role(_) => Purpose::Manage,
            _ => Purpose::Use,
        }),
    })
}

impl GuardedRoute {
    async fn admit(&self, request: Request<Body>) -> Result<Request<Body>, ApiError> {
        if Guard::client(request.extensions()).is_none() {
            return Ok(request);
        }
        let in_path = Some(path_parameter(&request, self.parameter)).filter(|name| !name.is_empty());
        // Otherwise a handler that decodes the name would serve a keyspace that was not checked.
        if in_path.is_some_and(|name| name.contains('%')) {
            return Err(ApiError::not_found("there is no such keyspace: no name needs percent-encoding"));
        }
        let mut names = Vec::from_iter(in_path.map(str::to_owned));
        names.extend(json::query(&request, "keyspace"));
        let (head, mut body) = request.into_parts();
        let purpose = match self.reach {
            Reach::Named(purpose) => purpose,
            Reach::Overrides => Purpose::Manage,
            Reach::SavesAll => {
                names.extend(self.guard.closed()?.keys().cloned());
                Purpose::Save
            }
            Reach::ChangesCluster => {
                self.guard.check_cluster_change(&head.extensions).await?;
                return Ok(Request::from_parts(head, body));
            }
        };
        // With authentication on, no ACL is asked for, and a caller without rights should hear that before any complaint about its body.
        let may_ask_acls = self.reach == Reach::Overrides && !self.guard.users.is_enabled();
        if let Some(find) = self.in_body
            && (may_ask_acls || self.may_refuse(&head, purpose)?)
        {
            let bytes = json::read_bytes(body, json::BODY_BYTES_MAX).await?;
            names.extend(find(full_body(bytes.clone())).await?);
            body = full_body(bytes);
        }
        names.sort_unstable();
        names.dedup();
        for name in &names {
            self.guard.check(name, purpose, &head.headers, &head.extensions).await?;
            if self.reach == Reach::Overrides {
                self.check_acls(name, &head).await?;
            }
        }
        Ok(Request::from_parts(head, body))
    }

    /// Whether any keyspace is closed to this caller. Mostly none is, and the body is then parsed only by its handler.
    fn may_refuse(&self, head: &Parts, purpose: Purpose) -> Result<bool, ApiError> {
        let Some(peer) = Guard::client(&head.extensions) else { return Ok(false) };
        let cluster = self.guard.cluster();
        let closed = self.guard.closed()?;
        Ok(closed.values().any(|ports| rule::judge(ports, peer, purpose, cluster) != rule::Verdict::Admitted))
    }

    /// Refuses an anonymous caller if ACLs or passwords protect a ZooKeeper keyspace. Only a host of the keyspace knows that, and it
    /// refuses such a caller's backup for the same reason. So this asks for a backup, and reads none of it.
    async fn check_acls(&self, name: &str, head: &Parts) -> Result<(), ApiError> {
        let guard = &self.guard;
        let Some(peer) = Guard::client(&head.extensions) else { return Ok(()) };
        let has_acls =
            guard.keyspaces.catalog().keyspace(name).is_some_and(|it| it.model == ZOOKEEPER && it.is_ready());
        // Whoever may download the keyspace has the digests that suffice to log in.
        let is_trusted = guard.users.is_enabled() || peer.is_certified || guard.allows_anonymous_backups;
        if !has_acls || is_trusted || guard.is_restorer(peer, &*guard.closed()?) {
            return Ok(());
        }
        let port = self.client_port.upgrade().and_then(|port| port.get().cloned());
        let port = port.ok_or_else(|| ApiError::unavailable("the member is starting or stopping"))?;
        let backup = Request::get(format!("{API}{ZOOKEEPER}/{name}/image")).extension(peer.clone());
        match port.answer_own(backup.body(full_body("")).map_err(ApiError::invalid)?).await.status() {
            StatusCode::OK | StatusCode::NOT_FOUND => Ok(()),
            StatusCode::FORBIDDEN => {
                let why = format!(
                    "ACLs or passwords protect the keyspace {name:?}, so changing or deleting it needs a login or a client \
                     certificate: run `althing auth enable`"
                );
                Err(guard.refusal(peer, None, why))
            }
            // A keyspace that has lost its quorum must remain deletable by somebody.
            _ if peer.is_local => Ok(()),
            _ => Err(ApiError::unavailable(format_args!(
                "the keyspace {name:?} does not say whether ACLs protect it: try again, or run this on a member's machine"
            ))),
        }
    }
}

impl Interceptor for GuardedRoute {
    fn intercept(&self, request: Request<Body>) -> Pending<'_, Intercepted> {
        Box::pin(async move {
            match self.admit(request).await {
                Ok(request) => Intercepted::Continue(request),
                Err(refusal) => Intercepted::Answered(refusal.into_response()),
            }
        })
    }
}
