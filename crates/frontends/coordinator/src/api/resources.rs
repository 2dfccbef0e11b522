//! `/althing/v1/resources`: registering databases and services, and the right to use them.

use std::collections::BTreeSet;

use http::StatusCode;
use kv::{Need, RequestOp, Revision, TxnRequest};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use service_kit::{ApiError, Identity, ops};

use super::message::{Call, Reply};
use crate::operation::Target;
use crate::participant::{BranchError, ErrorKind, within_timeout};
use crate::participants::name_of;
use crate::resource::Resource;
use crate::rows;
use crate::term::Term;
use crate::xid::check_name;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Add {
    #[schemars(pattern("^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"))]
    name: String,
    /// `postgres://`, `mariadb://`, `http://` or `https://`. A database URL may end in `?sslmode=disable`, `require` or `verify-full`.
    #[schemars(extend("writeOnly" = true))]
    url: String,
    /// CA certificates in PEM that verify a database.
    ca: Option<String>,
    #[serde(default)]
    roles: BTreeSet<String>,
    /// Changes the URL of a resource that exists, and keeps its roles and its CA certificates.
    #[serde(default)]
    replace: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Role {
    role: String,
}

pub async fn add(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Add { name, url, ca, roles, replace } = call.json().await?;
    check_name("a resource name", &name).map_err(ApiError::invalid)?;
    roles.iter().try_for_each(|role| check_role(role))?;
    let mut resource = Resource { url, ca, roles };
    let old = term.store.get(rows::resource(&name)).await?;
    if let Some(old) = &old {
        if !replace {
            return Err(ApiError::conflict(format_args!(
                "resource {name} exists; replace it to change its URL"
            )));
        }
        resource.inherit(rows::decode(old)?);
    }
    let participant = resource.participant(&term.host).map_err(unusable)?;
    let warnings = within_timeout(participant.check()).await.map_err(unusable)?;
    let put = ops::put(rows::resource(&name), rows::encode(&resource));
    write(term, &name, old.map_or(0, |old| old.mod_revision), put).await?;
    let mut view = view(term, &name, &resource)?;
    tracing::info!(target: "audit", user = identity.name(), resource = name, url = view["url"].as_str(), "resource added");
    view["warnings"] = warnings.into();
    Ok(Reply::ok(&view))
}

/// Those that the caller may use.
pub fn list(term: &Term, identity: &Identity) -> Result<Reply, ApiError> {
    let mut views = Vec::new();
    for row in term.participants.rows()? {
        let resource: Resource = rows::decode(&row)?;
        if resource.is_usable_by(identity) {
            views.push(view(term, &name_of(&row), &resource)?);
        }
    }
    Ok(Reply::ok(&json!({ "resources": views })))
}

pub async fn remove(term: &Term, identity: &Identity, name: &str, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let row = term.participants.row(name)?;
    if !call.flag("force")? {
        check_unused(term, &Target::Resource(name.to_owned())).await.map_err(|reason| {
            ApiError::conflict(format_args!("cannot remove resource {name} without force: {reason}"))
        })?;
    }
    write(term, name, row.mod_revision, ops::delete(row.key)).await?;
    tracing::info!(target: "audit", user = identity.name(), resource = name, "resource removed");
    Ok(Reply::ok(&json!({ "name": name, "removed": true })))
}

/// Grants or revokes.
pub async fn set_role(
    term: &Term,
    identity: &Identity,
    name: &str,
    call: &Call,
    is_granted: bool,
) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Role { role } = call.json().await?;
    check_role(&role)?;
    let row = term.participants.row(name)?;
    let mut resource: Resource = rows::decode(&row)?;
    if is_granted {
        resource.roles.insert(role.clone());
    } else if !resource.roles.remove(&role) {
        return Err(ApiError::not_found(format_args!("role {role:?} has no right to resource {name}")));
    }
    write(term, name, row.mod_revision, ops::put(row.key, rows::encode(&resource))).await?;
    tracing::info!(target: "audit", user = identity.name(), resource = name, role, is_granted, "resource right changed");
    Ok(Reply::ok(&view(term, name, &resource)?))
}

/// Recovery looks only at registered resources, so a branch in a removed one would stay prepared.
async fn check_unused(term: &Term, target: &Target) -> Result<(), String> {
    let open = term.open_transactions();
    if let Some(user) =
        open.iter().find(|live| live.record().pending().any(|branch| branch.target == *target))
    {
        return Err(format!("transaction {} has a branch in it", user.record().id));
    }
    let listed = within_timeout(async { term.participants.find(target)?.prepared().await }).await;
    let listed = listed.map_err(|error| format!("its prepared branches cannot be listed: {error}"))?;
    match listed.iter().find(|branch| term.is_unattended(&branch.xid)) {
        Some(branch) => Err(format!("the branch {} is still prepared", branch.xid)),
        None => Ok(()),
    }
}

async fn write(term: &Term, name: &str, seen: Revision, operation: RequestOp) -> Result<(), ApiError> {
    let compare = vec![ops::unchanged(rows::resource(name), seen)];
    match term
        .store
        .txn(TxnRequest { compare, success: vec![operation], failure: Vec::new() })
        .await?
        .1
        .succeeded
    {
        true => Ok(()),
        false => {
            Err(ApiError::conflict(format_args!("resource {name} was changed at the same time; try again")))
        }
    }
}

fn view(term: &Term, name: &str, resource: &Resource) -> Result<Value, ApiError> {
    let address = resource.address().map_err(ApiError::internal)?;
    let scan = term.scans().get(&Target::Resource(name.to_owned())).cloned().unwrap_or_default();
    Ok(json!({
        "name": name,
        "kind": address.kind,
        "url": address.redacted(),
        "roles": resource.roles,
        "prepared": scan.prepared.len(),
        "scan_error": scan.error,
    }))
}

fn check_role(role: &str) -> Result<(), ApiError> {
    match role.len() {
        1..=kv::NAME_LEN_MAX => Ok(()),
        _ => Err(ApiError::invalid(format_args!("a role's name has 1 to {} bytes", kv::NAME_LEN_MAX))),
    }
}

fn unusable(error: BranchError) -> ApiError {
    match error.kind {
        ErrorKind::Forbidden => ApiError::denied(error),
        ErrorKind::Unavailable => ApiError::new(StatusCode::BAD_GATEWAY, "resource_unreachable", error),
        _ => ApiError::invalid(error),
    }
}
