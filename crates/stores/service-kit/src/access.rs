//! Checks the access rules of the route table against the cluster's users.

mod cut_off;

use std::sync::Arc;

use etcd_machine::{BUILT_IN_ROLES, Caller, Need, Scope, Verb};
use http::request::Parts;
use http::{Request, StatusCode, header};
use serving::Peer;
use serving::http::{ApiError, Body};
use serving::routes::{Access, Login, Observer, Pending, Recheck};

use crate::accounts::denial;
use crate::host::DASHBOARD_HEADER;
use crate::users::{Admitted, Identity, RequestAudit, Users, credentials};

impl Login<Identity> for Users {
    fn admit<'a>(&'a self, access: Access, request: &'a Parts) -> Pending<'a, Result<Identity, ApiError>> {
        Box::pin(async move {
            let audit = request.extensions.get::<Arc<RequestAudit>>();
            let shown = credentials(&request.headers);
            let mut identity = self.caller(access, request).await.inspect_err(|refusal| {
                match (audit, refusal.status, shown) {
                    // A wrong password is recorded where it is checked.
                    (_, StatusCode::UNAUTHORIZED, Some(text)) if text.starts_with("Basic ") => {}
                    (Some(audit), StatusCode::UNAUTHORIZED, Some(_)) => audit.token_refused(),
                    (Some(audit), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => audit.denied(),
                    _ => {}
                }
            })?;
            identity.outlasts_cut_off = access.allows_anonymous() || cut_off::is_exempt(&identity, request);
            let verdict =
                authorize(&identity, access).and_then(|()| self.check_member(&identity, access, request));
            if let Some(audit) = audit {
                let token = shown.map(|text| text.strip_prefix("Bearer ").unwrap_or(text));
                audit.identified(Admitted {
                    user: identity.name().map(str::to_owned),
                    is_administrative: is_administrative(access, request),
                    _token: token.and_then(|token| self.accounts().begin_use(token)),
                });
                if verdict.as_ref().is_err_and(|refusal| refusal.status.is_client_error()) {
                    audit.denied();
                }
            }
            identity.audit = audit.cloned();
            verdict.map(|()| identity)
        })
    }

    fn recheck(&self, access: Access, caller: &Identity) -> Option<Arc<dyn Recheck>> {
        if access.allows_anonymous() {
            return None;
        }
        let mut identity = self.identity(caller.caller.clone());
        identity.outlasts_cut_off = caller.outlasts_cut_off;
        Some(Arc::new(GrantedAccess { identity, access }))
    }

    fn observe(&self, request: &mut Request<Body>) -> Option<Observer> {
        let audit = Arc::new(RequestAudit::new(self.access_log().clone(), request));
        request.extensions_mut().insert(audit.clone());
        Some(Box::new(move |response| audit.answered(response)))
    }
}

/// The access with which a caller was admitted.
struct GrantedAccess {
    identity: Identity,
    access: Access,
}

impl Recheck for GrantedAccess {
    fn check(&self) -> Result<(), ApiError> {
        // A denial, since "unavailable" would let the response go on.
        self.identity.check_contact().map_err(ApiError::denied)?;
        authorize(&self.identity, self.access)
    }

    fn changed(&self) -> Pending<'static, ()> {
        self.identity.accounts.changed()
    }
}

impl Users {
    /// Refuses a caller with the right to the route, if this member cannot confirm its login or record its action.
    fn check_member(&self, identity: &Identity, access: Access, request: &Parts) -> Result<(), ApiError> {
        identity.check_contact().map_err(ApiError::unavailable)?;
        if is_administrative(access, request) && cut_off::own_api(request) != cut_off::SESSION {
            self.access_log().admit_administration().map_err(ApiError::unavailable)?;
        }
        Ok(())
    }

    async fn caller(&self, access: Access, request: &Parts) -> Result<Identity, ApiError> {
        let (headers, peer) = (&request.headers, request.extensions.get::<Peer>());
        let has_credentials =
            headers.contains_key(header::AUTHORIZATION) || peer.is_some_and(|it| it.common_name.is_some());
        // An empty token goes before the certificate: so an agent speaks for a caller who has no login.
        let is_anonymous = credentials(headers).map_or(!has_credentials, str::is_empty);
        match access {
            Access::Public => Ok(self.identity(Caller::Nobody)),
            Access::Optional if self.is_enabled() && !has_credentials => Ok(self.identity(Caller::Nobody)),
            Access::LocalUser | Access::LocalRoot => self.local().identify(headers, peer).await,
            Access::UserOrAnonymous(_) | Access::Read(_) | Access::Write(_) if is_anonymous => {
                self.anonymous().await
            }
            _ => self.identify(headers, peer).await,
        }
    }
}

/// Whether a request belongs in the audit log: a change that needs `root`, or one that a person makes in the console.
fn is_administrative(access: Access, request: &Parts) -> bool {
    let is_from_console = request.headers.contains_key(DASHBOARD_HEADER) && access != Access::Public;
    !request.method.is_safe() && (is_from_console || matches!(access, Access::Root | Access::LocalRoot))
}

fn authorize(identity: &Identity, access: Access) -> Result<(), ApiError> {
    let is_anonymous = identity.caller == Caller::Nobody;
    let needs_login = || {
        ApiError::unauthenticated("authentication is on: send a token, a password or a client certificate")
    };
    let policy = || match identity.policy().map_err(ApiError::from) {
        Err(refusal) if is_anonymous && refusal.status.is_client_error() => Err(needs_login()),
        found => found,
    };
    let require_some = |scope: &str, verb| {
        let scope: Scope = scope.parse().map_err(ApiError::internal)?;
        match policy()?.is_none_or(|policy| policy.allows_some(&scope, verb)) {
            true => Ok(()),
            false if is_anonymous => Err(needs_login()),
            false => Err(denial(&scope, verb, b"")),
        }
    };
    match access {
        Access::Public | Access::Optional => Ok(()),
        Access::UserOrAnonymous(scope) if is_anonymous => require_some(scope, Verb::Read),
        Access::User | Access::LocalUser | Access::UserOrAnonymous(_) => match policy()? {
            Some(_) if is_anonymous => Err(needs_login()),
            _ => Ok(()),
        },
        Access::Role(role) => {
            let need =
                if BUILT_IN_ROLES.contains(&role) { Need::BuiltIn(role) } else { Need::HaveRole(role) };
            identity.require(&[need]).map_err(|error| ApiError {
                message: format!("{error}: this API needs the role {role:?}"),
                ..error
            })
        }
        Access::Read(scope) => require_some(scope, Verb::Read),
        Access::Write(scope) => require_some(scope, Verb::Write),
        Access::Root | Access::LocalRoot => identity.require(&[Need::Root]),
    }
}
