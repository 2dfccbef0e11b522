//! The login. The page keeps the token itself and sends it as a header: there is no cookie that a browser would add to other sites'
//! requests.

use std::net::Ipv4Addr;

use etcd_machine::Need;
use http::Request;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Host, Identity, json};
use serving::Peer;
use serving::http::Body;
use sha2::{Digest, Sha256};

/// Who sent a request.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Session {
    /// Authentication is on, and the request showed no credentials.
    needs_login: bool,
    user: Option<String>,
    /// Whether the caller may do everything.
    is_root: bool,
    /// Whether the caller may read anomalies.
    may_monitor: bool,
    /// Differs once the caller's permissions have changed.
    rights_tag: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(crate) struct Credentials {
    name: String,
    password: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Login {
    token: String,
}

/// A first visit is no refusal, so that it does not count towards intrusion detection.
pub(crate) fn current(host: &Host, caller: &Identity) -> Result<Session, ApiError> {
    let user = caller.name().map(str::to_owned);
    let needs_login = user.is_none() && host.users().is_enabled();
    let may_monitor = caller.allows(&[Need::BuiltIn(etcd_machine::MONITORING_ROLE)])?;
    let policy = if needs_login { None } else { caller.policy()? };
    let rights_tag =
        Sha256::digest(format!("{policy:?}"))[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(Session { needs_login, user, may_monitor, rights_tag, is_root: caller.allows(&[Need::Root])? })
}

/// Issues the same token as etcd's `Authenticate`, whose JSON route can be turned off. Without a quorum it goes by this member's
/// copy of the users, as every other route does: that is when the page is needed.
pub(crate) async fn log_in(host: &Host, request: Request<Body>) -> Result<Login, ApiError> {
    let from =
        request.extensions().get::<Peer>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address.ip());
    let Credentials { name, password } = json::read(request.into_body()).await?;
    if !host.users().is_enabled() {
        return Err(ApiError::conflict("authentication is off: reload the page"));
    }
    Ok(Login { token: host.users().local().issue_token(from, &name, password).await? })
}
