//! `/v1/agent/`: changes of the instances and checks on this process's node.

use std::time::Duration;

use registry_catalog::{
    Catalog, Check, CheckKind, Instance, Key, NODE_MAINTENANCE, NodeKind, SERVICE_MAINTENANCE, Status,
};
use service_kit::{ApiError, OutboundError};

use super::call::{Call, Reply, empty};
use super::definitions::{self, Scripts};
use super::fields::Fields;
use crate::local::sync;
use crate::rejection::rejected;
use crate::state::Transaction;
use crate::state::catalog::{self, LIVENESS_CHECK, unknown_check, unknown_instance};
use crate::{heartbeats, monitor};

/// How long a heartbeat waits for this member's replica before the leader is asked to write it.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(500);

pub(super) async fn register(call: &Call<'_>) -> Reply {
    let replaces_checks = call.flag("replace-existing-checks")?.unwrap_or(false);
    register_service(call, replaces_checks, InstanceId::AsDefined).await?;
    Ok(empty())
}

/// Where a registration takes its instance's id from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceId {
    /// The definition's `ID`, or else the service's name, as in Consul.
    AsDefined,
    /// On the members' node, which all machines share, the service's name with the address and the port.
    Derived,
}

/// Registers the service definition in the body. Returns the instance's id, and the address that this id had before if that was another.
pub(crate) async fn register_service(
    call: &Call<'_>,
    replaces_checks: bool,
    id: InstanceId,
) -> Result<(String, Option<String>), ApiError> {
    let mut fields = Fields::parse(&call.body)?;
    let mut instance = definitions::agent_instance(&mut fields, call.registry.node_name())?;
    // The members' node is no machine, so its address would lead nowhere.
    if call.registry.own.is_none() && instance.address.is_empty() {
        instance.source_address = call.source().map(|address| address.to_string()).unwrap_or_default();
    }
    // The ids of checks contain the instance's id, so that is settled first.
    if call.registry.own.is_none() && id == InstanceId::Derived {
        instance.id = derived_id(&call.own_state().await?.catalog, &instance);
    }
    let checks = definitions::instance_checks(&mut fields, &instance, Scripts::Remote)?;
    let checks: Vec<Check> = checks.into_iter().map(|(check, _)| check).collect();
    fields.finish()?;
    call.rights.write_service(&instance.service)?;
    for check in &checks {
        check_outbound(call, check).await?;
    }
    let plan = |txn: &mut Transaction<'_>| {
        require_own_node(call, txn)?;
        call.rights.write_instance(&txn.state().catalog, &instance.key())?;
        let old = txn.instance(&instance.key()).map(|old| address_of(old));
        catalog::register_instance(txn, &instance, &checks, replaces_checks)?;
        Ok(old.filter(|old| *old != address_of(&instance)))
    };
    let replaced = call.registry.update_node(call.registry.node_name(), plan).await?;
    Ok((instance.id, replaced))
}

/// An instance that is already at this address under the service's name keeps that id, or it would be listed twice.
fn derived_id(catalog: &Catalog, instance: &Instance) -> String {
    let Instance { node, service, port, .. } = instance;
    let named = catalog.instance(&Key::new(node, service));
    if named.is_some_and(|named| named.service == *service && address_of(named) == address_of(instance)) {
        return service.clone();
    }
    format!("{service}-{}-{port}", host_of(instance))
}

fn address_of(instance: &Instance) -> String {
    format!("{}:{}", host_of(instance), instance.port)
}

/// An instance without any address is on its node's machine.
fn host_of(instance: &Instance) -> &str {
    let host = [&instance.address, &instance.source_address].into_iter().find(|host| !host.is_empty());
    host.unwrap_or(&instance.node)
}

pub(super) async fn deregister(call: &Call<'_>, id: &str) -> Reply {
    let key = Key::new(call.registry.node_name(), id);
    let plan = |txn: &mut Transaction<'_>| {
        call.rights.write_instance(&txn.state().catalog, &key)?;
        if catalog::deregister_instance(txn, &key) { Ok(empty()) } else { Err(unknown_instance(id)) }
    };
    call.registry.update_node(call.registry.node_name(), plan).await
}

pub(super) async fn register_check(call: &Call<'_>) -> Reply {
    let (check, _) = definitions::standalone_check(
        Fields::parse(&call.body)?,
        call.registry.node_name(),
        Scripts::Remote,
    )?;
    call.rights.write_check(&call.own_state().await?.catalog, &check)?;
    check_outbound(call, &check).await?;
    let plan = |txn: &mut Transaction<'_>| {
        require_own_node(call, txn)?;
        call.rights.write_check(&txn.state().catalog, &check)?;
        if !check.instance.is_empty() && txn.instance(&Key::new(&check.node, &check.instance)).is_none() {
            return Err(ApiError::not_found(format_args!("ServiceID {:?} does not exist", check.instance)));
        }
        catalog::register_check(txn, &check)
    };
    call.registry.update_node(call.registry.node_name(), plan).await?;
    Ok(empty())
}

pub(super) async fn deregister_check(call: &Call<'_>, id: &str) -> Reply {
    let key = Key::new(call.registry.node_name(), id);
    let plan = |txn: &mut Transaction<'_>| {
        let check = txn.check(&key).filter(|_| id != LIVENESS_CHECK).ok_or_else(|| unknown_check(id))?;
        call.rights.write_check(&txn.state().catalog, check)?;
        catalog::deregister_check(txn, &key);
        Ok(empty())
    };
    call.registry.update_node(call.registry.node_name(), plan).await
}

/// Removes the node of an agent that has failed or stopped. A live one stays, as it would refute the claim in Consul.
pub(super) async fn force_leave(call: &Call<'_>, name: &str) -> Reply {
    call.rights.write_node(name)?;
    let plan = |txn: &mut Transaction<'_>| {
        let is_agent = txn.node(name).is_some_and(|node| node.kind == NodeKind::Agent);
        let is_alive =
            txn.check(&Key::new(name, LIVENESS_CHECK)).is_some_and(|check| check.status != Status::Critical);
        Ok(is_agent && !is_alive && catalog::deregister_node(txn, name))
    };
    call.registry.update(plan).await?;
    Ok(empty())
}

/// The shared node lacks this route.
pub(super) async fn reload(call: &Call<'_>) -> Reply {
    call.rights.write_node(call.registry.node_name())?;
    if let Some(local) = &call.registry.own {
        let before = local.state();
        local.reload().await?;
        sync::confirm(call.registry, local, &before).await?;
    }
    Ok(empty())
}

/// `pass`, `warn` and `fail`.
pub(super) async fn report(call: &Call<'_>, id: &str, status: Status) -> Reply {
    heartbeat(call, id, status, call.param("note").unwrap_or_default()).await
}

pub(super) async fn update_check(call: &Call<'_>, id: &str) -> Reply {
    let mut fields = Fields::parse(&call.body)?;
    let status = definitions::status(&mut fields)?.ok_or_else(|| fields.invalid("Status", "is required"))?;
    let output: String = fields.get("Output")?;
    fields.finish()?;
    heartbeat(call, id, status, &output).await
}

/// Maintenance mode of an instance, or of the node, is a critical check.
pub(super) async fn set_maintenance(call: &Call<'_>, instance: Option<&str>) -> Reply {
    let enables = call.flag("enable")?.ok_or_else(|| ApiError::invalid("enable: is required"))?;
    let (id, name) = match instance {
        Some(instance) => (format!("{SERVICE_MAINTENANCE}{instance}"), "Service Maintenance Mode"),
        None => (NODE_MAINTENANCE.to_owned(), "Node Maintenance Mode"),
    };
    let check = Check {
        node: call.registry.node_name().to_owned(),
        id,
        name: name.to_owned(),
        notes: catalog::cut_output(call.param("reason").unwrap_or("No reason was given")).to_owned(),
        instance: instance.unwrap_or_default().to_owned(),
        status: Status::Critical,
        ..Check::default()
    };
    let plan = |txn: &mut Transaction<'_>| {
        require_own_node(call, txn)?;
        if let Some(id) = instance {
            txn.instance(&Key::new(&check.node, id)).ok_or_else(|| unknown_instance(id))?;
        }
        call.rights.write_check(&txn.state().catalog, &check)?;
        if enables {
            catalog::register_check(txn, &check)?;
        } else if txn.check(&check.key()).is_some_and(|found| found.instance == check.instance) {
            catalog::deregister_check(txn, &check.key());
        }
        Ok(empty())
    };
    call.registry.update_node(call.registry.node_name(), plan).await
}

async fn heartbeat(call: &Call<'_>, id: &str, status: Status, output: &str) -> Reply {
    let key = Key::new(call.registry.node_name(), id);
    let plan = |txn: &mut Transaction<'_>| {
        let check = txn.check(&key).ok_or_else(|| unknown_check(id))?;
        let is_unchanged = check.status == status && check.output == catalog::cut_output(output);
        match call.rights.write_check(&txn.state().catalog, check) {
            // While no member can check a token, its service must not turn critical.
            Err(error) if error.status.is_server_error() && is_unchanged && call.registry.is_agent() => {}
            verdict => verdict?,
        }
        if !matches!(check.kind, CheckKind::Ttl { .. }) {
            return Err(rejected(format_args!("CheckID {id:?} does not have associated TTL")));
        }
        catalog::set_status(txn, check, status, output);
        Ok(empty())
    };
    let passed_on = async {
        tokio::time::sleep(WRITE_WAIT_MAX).await;
        let state = call.registry.loaded()?;
        let check = state.catalog.check(&key)?;
        call.rights.write_check(&state.catalog, check).ok()?;
        heartbeats::pass_on(call.registry, check, status, output).await.then(empty)
    };
    match call.registry.own.is_some() {
        true => call.registry.update_node(call.registry.node_name(), plan).await,
        false => heartbeats::written_or_confirmed(call.registry.update(plan), passed_on).await,
    }
}

fn require_own_node(call: &Call<'_>, txn: &mut Transaction<'_>) -> Result<(), ApiError> {
    let node = txn.node(call.registry.node_name());
    node.map(drop).ok_or_else(|| ApiError::unavailable("this node was just deregistered: try again"))
}

/// Refuses a check that could never be run. A name that does not resolve yet is accepted; each probe checks again.
async fn check_outbound(call: &Call<'_>, check: &Check) -> Result<(), ApiError> {
    let Some((host, port)) = monitor::target(&check.kind) else { return Ok(()) };
    let field = match check.kind {
        CheckKind::Http(_) => "HTTP",
        CheckKind::Grpc { .. } => "GRPC",
        _ => "TCP",
    };
    match call.registry.outbound.resolve(&host, port).await {
        Err(error @ OutboundError::NotAllowed(_)) => {
            Err(ApiError::invalid(format_args!("{field} of check {:?}: {error}", check.id)))
        }
        _ => Ok(()),
    }
}
