//! `/althing/v1/resources`: registering databases and services, and the right to use them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api_types::transaction::{ResourceKind, ResourceList, ResourceView};
use etcd_machine::{Need, RequestOp, Revision, TxnRequest};
use http::StatusCode;
use schemars::JsonSchema;
use secret::{Secret, SecretUrl};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Identity, ops};
use transaction_contract::address::{Kind, SslMode};
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, ErrorKind, Participant, within_timeout};
use transaction_contract::xid::{NAME_PATTERN, check_name};
use transaction_sql::{Settings, SettingsChange};

use super::message::{Call, Reply};
use crate::ledger::END_POLL;
use crate::live::Live;
use crate::participants::name_of;
use crate::record::Record;
use crate::rehearsal::rehearse;
use crate::resource::Resource;
use crate::term::Term;
use crate::{grants, recovery, rows};

/// The time that branches get to finish on the connections of the user that is being replaced.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(1);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Add {
    #[schemars(pattern(NAME_PATTERN))]
    name: String,
    /// `postgres://`, `mysql://`, `mariadb://`, `http://` or `https://`. A database's may have several hosts, and the parameters that providers print.
    #[schemars(with = "String", extend("writeOnly" = true))]
    url: SecretUrl,
    /// CA certificates in PEM that verify a database.
    ca: Option<String>,
    /// A certificate chain and its private key, in PEM, with which to log in to a database.
    #[schemars(with = "Option<String>", extend("writeOnly" = true))]
    client_certificate: Option<Secret>,
    #[serde(default)]
    roles: BTreeSet<String>,
    /// Changes the URL of a resource that exists, and keeps its roles, settings and certificates.
    #[serde(default)]
    replace: bool,
    /// Creates the marker table although a publication covers all tables. Its subscribers must have that table.
    #[serde(default)]
    subscribers_ready: bool,
    settings: Option<SettingsChange>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Resource")]
pub struct View {
    #[serde(flatten)]
    resource: ResourceView,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Settings>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Removed<'n> {
    name: &'n str,
    removed: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Role {
    role: String,
}

pub async fn add(term: &Arc<Term>, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Add { name, url, ca, client_certificate, roles, replace, subscribers_ready, settings } =
        call.json().await?;
    check_name("a resource name", &name).map_err(ApiError::invalid)?;
    roles.iter().try_for_each(|role| check_role(role))?;
    let mut resource =
        Resource { url, ca, client_certificate, settings: Some(Settings::DEFAULT), ..Resource::default() };
    let old = term.store.get(rows::resource(&name)).await?;
    if let Some(old) = &old {
        if !replace {
            return Err(ApiError::conflict(format_args!(
                "resource {name} exists; replace it to change its URL"
            )));
        }
        resource.inherit(rows::decode(old)?);
    } else {
        term.store.admit(rows::RESOURCES.as_bytes(), b"")?;
        resource.first_attempt = Some(term.next_attempt());
    }
    configure(&mut resource, settings.unwrap_or_default())?;
    let participant = resource.participant(&term.host).map_err(unusable)?;
    if !subscribers_ready
        && let Some(harm) = within_timeout(participant.harm_to_subscribers()).await.map_err(unusable)?
    {
        return Err(ApiError::conflict(harm));
    }
    let mut checked = within_timeout(participant.check()).await.map_err(unusable)?;
    (resource.is_mysql, resource.has_markers) = (checked.is_mysql, checked.has_markers);
    if checked.may_prepare {
        // The first participant did not know whether branches write markers.
        let database = resource.participant(&term.host).map_err(unusable)?;
        checked.warnings.extend(rehearse(term, database, identity.caller.clone()).await.map_err(unusable)?);
    }
    if old.is_some() {
        check_owners(term, &Target::Resource(name.clone()), &*participant).await?;
    }
    for role in &roles {
        grants::grant(&term.host, &name, &mut resource, role).await?;
    }
    let put = ops::put(rows::resource(&name), rows::encode(&resource));
    write(term, &name, old.map_or(0, |old| old.mod_revision), put).await?;
    let view = view(term, &name, &resource)?;
    // Until the database has this leader's claim, a copy of the cluster would count as the original.
    recovery::start_scans(term);
    tracing::info!(target: "audit", user = identity.name(), resource = name, url = view.resource.url, "resource added");
    let resource = ResourceView { warnings: Some(checked.warnings), ..view.resource };
    Ok(Reply::ok(&View { resource, settings: view.settings }))
}

fn configure(resource: &mut Resource, change: SettingsChange) -> Result<(), ApiError> {
    let address = resource.address().map_err(unusable)?;
    if resource.client_certificate.is_some()
        && (address.kind == Kind::Http || address.ssl_mode() < SslMode::Require)
    {
        return Err(ApiError::invalid(
            "a client certificate needs a database's URL with sslmode=require or stricter",
        ));
    }
    if change != SettingsChange::default() {
        if address.kind == Kind::Http {
            return Err(ApiError::invalid("only a database has settings"));
        }
        resource.settings = Some(resource.settings().changed(change).map_err(ApiError::invalid)?);
    }
    Ok(())
}

/// Refuses a new user that would strand a prepared branch of the resource.
async fn check_owners(term: &Term, target: &Target, replacement: &dyn Participant) -> Result<(), ApiError> {
    let mut foreign = within_timeout(replacement.prepared()).await.map_err(unusable)?;
    foreign.retain(|branch| branch.obstacle.is_some());
    if !foreign.is_empty() {
        tokio::time::sleep(IN_FLIGHT_WAIT).await;
    }
    for branch in foreign {
        let is_awaited = |record: &Record| {
            record.pending().any(|it| it.target == *target && record.xid(it.number) == branch.xid)
        };
        if term.find(&branch.xid.transaction)?.is_some_and(|known| known.with(is_awaited)) {
            return Err(ApiError::conflict(format_args!(
                "the new user could not finish transaction {}: {}",
                branch.xid.transaction,
                branch.obstacle.unwrap_or_default()
            )));
        }
    }
    Ok(())
}

/// Those that the caller may use.
pub fn list(term: &Term, identity: &Identity) -> Result<Reply, ApiError> {
    let mut views = Vec::new();
    for row in term.participants.rows()? {
        // The scan reports a row that is unreadable.
        if let Ok(resource) = rows::decode::<Resource>(&row)
            && resource.is_usable_by(identity, &name_of(&row))?
        {
            views.push(view(term, &name_of(&row), &resource)?);
        }
    }
    Ok(Reply::ok(&ResourceList { resources: views }))
}

pub async fn remove(term: &Term, identity: &Identity, name: &str, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let row = term.participants.row(name)?;
    let target = Target::Resource(name.to_owned());
    if !call.flag("force")? {
        check_unused(term, &target).await.map_err(|reason| {
            ApiError::conflict(format_args!("cannot remove resource {name} without force: {reason}"))
        })?;
    }
    // A damaged row can be removed too.
    let bound = rows::decode::<Resource>(&row).map(|resource| resource.bound).unwrap_or_default();
    write(term, name, row.mod_revision, ops::delete(row.key)).await?;
    grants::remove_markers(&term.host, name, &bound).await;
    tracing::info!(target: "audit", user = identity.name(), resource = name, "resource removed");
    Ok(Reply::ok(&Removed { name, removed: true }))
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
    let mut unbound = BTreeSet::new();
    if is_granted {
        grants::grant(&term.host, name, &mut resource, &role).await?;
    } else if resource.roles.remove(&role) {
        unbound.extend(resource.bound.take(&role));
    } else {
        return Err(ApiError::not_found(format_args!("role {role:?} has no right to resource {name}")));
    }
    write(term, name, row.mod_revision, ops::put(row.key, rows::encode(&resource))).await?;
    grants::remove_markers(&term.host, name, &unbound).await;
    tracing::info!(target: "audit", user = identity.name(), resource = name, role, is_granted, "resource right changed");
    Ok(Reply::ok(&view(term, name, &resource)?))
}

/// Recovery looks only at registered resources, so a branch in a removed one would stay prepared.
async fn check_unused(term: &Term, target: &Target) -> Result<(), String> {
    if let Some(id) = term.unreadable().first() {
        return Err(format!("transaction {id} may have a branch in it, and its record is unreadable"));
    }
    let uses_it = |live: &Arc<Live>| live.record().branches.iter().any(|branch| branch.target == *target);
    let users = || term.open_transactions().into_iter().filter(uses_it).collect::<Vec<_>>();
    let settled = users();
    for live in &settled {
        make_endings_durable(term, live, target).await?;
    }
    if let Some(newcomer) = users().iter().find(|live| !settled.iter().any(|it| Arc::ptr_eq(it, live))) {
        return Err(in_use_by(&newcomer.record()));
    }
    let listed = within_timeout(async { term.participants.find(target)?.prepared().await }).await;
    let listed = listed.map_err(|error| format!("its prepared branches cannot be listed: {error}"))?;
    match listed.iter().find(|branch| term.is_unattended(&branch.xid)) {
        Some(branch) => Err(format!("the branch {} is still prepared", branch.xid)),
        None => Ok(()),
    }
}

/// A branch's ending is normally written only with its transaction's. Until then, a new leader would call the resource again.
async fn make_endings_durable(term: &Term, live: &Arc<Live>, target: &Target) -> Result<(), String> {
    let saved = {
        let record = live.record();
        if record.state.outcome().is_none() || record.pending().any(|branch| branch.target == *target) {
            return Err(in_use_by(&record));
        }
        // Otherwise its end is being written, and no write may follow that.
        let stays_open = !record.is_finished() || record.needs_operator();
        stays_open.then(|| term.writer.save(&record, Vec::new()))
    };
    if let Some(saved) = saved {
        saved.await;
        return Ok(());
    }
    while term.is_open(live) {
        if live.record().needs_operator() {
            return Err(in_use_by(&live.record()));
        }
        tokio::time::sleep(END_POLL).await;
    }
    Ok(())
}

fn in_use_by(record: &Record) -> String {
    format!("transaction {} has a branch in it", record.id)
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

fn view(term: &Term, name: &str, resource: &Resource) -> Result<View, ApiError> {
    let address = resource.address().map_err(ApiError::internal)?;
    let scan = term.scans().get(&Target::Resource(name.to_owned())).cloned().unwrap_or_default();
    let shown = ResourceView {
        name: name.to_owned(),
        kind: match address.kind {
            Kind::Postgresql => ResourceKind::Postgresql,
            Kind::Mariadb if !resource.is_mysql => ResourceKind::Mariadb,
            Kind::Mariadb | Kind::Mysql => ResourceKind::Mysql,
            Kind::Http => ResourceKind::Http,
        },
        url: match address.kind {
            // A service's path may hold a token.
            Kind::Http => SecretUrl::new(address.redacted()).to_string(),
            Kind::Postgresql | Kind::Mariadb | Kind::Mysql => address.redacted().to_owned(),
        },
        roles: grants::holders(&term.host, name, resource)?,
        prepared: scan.prepared.len(),
        scan_error: scan.error,
        warnings: None,
    };
    Ok(View { resource: shown, settings: (address.kind != Kind::Http).then(|| resource.settings()) })
}

fn check_role(role: &str) -> Result<(), ApiError> {
    match role.len() {
        1..=etcd_machine::NAME_LEN_MAX => Ok(()),
        _ => Err(ApiError::invalid(format_args!(
            "a role's name has 1 to {} bytes",
            etcd_machine::NAME_LEN_MAX
        ))),
    }
}

fn unusable(error: BranchError) -> ApiError {
    match error.kind {
        ErrorKind::Forbidden => ApiError::denied(error),
        ErrorKind::Unavailable => ApiError::new(StatusCode::BAD_GATEWAY, "resource_unreachable", error),
        _ => ApiError::invalid(error),
    }
}
