//! `/v1/catalog/`: reads of all nodes and services, and the registration of external nodes.

use std::collections::{BTreeMap, BTreeSet};

use registry_catalog::{Check, Instance, Key, Node, NodeKind, RowKey};
use serde_json::{Value, json};
use service_kit::ApiError;
use sim_hooks::reached;

use super::agent_info::by_field;
use super::call::{Call, Reply};
use super::fields::Fields;
use super::filter::{Filter, Schema};
use super::{definitions, health, records};
use crate::rejection::rejected;
use crate::state::identity;
use crate::state::{Transaction, catalog};
use crate::watchers::Topic;

/// How a node's instances are returned.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    Map,
    List,
}

/// The body of `register`.
#[derive(Clone)]
pub(super) struct Registration {
    node: Node,
    skips_node_update: bool,
    instance: Option<Instance>,
    checks: Vec<Check>,
}

pub(super) async fn nodes(call: &Call<'_>) -> Reply {
    let filter = Filter::of(call, Schema::Node)?;
    call.list(Topic::Nodes, move |state, names| {
        let nodes = state.catalog.nodes().filter(|node| filter.keeps_node(node));
        Ok(filter.apply(nodes.map(|node| records::node(node, &names.datacenter))).into())
    })
    .await
}

pub(super) async fn services(call: &Call<'_>) -> Reply {
    let filter = Filter::of(call, Schema::CatalogService)?;
    call.list(Topic::Instances, move |state, names| {
        let mut tags_by_service: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
        for endpoint in state.catalog.services().flat_map(|(_, service)| service.endpoints()) {
            if filter.keeps_node(&endpoint.node)
                && (!filter.has_expression()
                    || filter.keeps(&records::catalog_service(endpoint, &names.datacenter)))
            {
                tags_by_service
                    .entry(&endpoint.instance.service)
                    .or_default()
                    .extend(&endpoint.instance.tags);
            }
        }
        Ok(json!(tags_by_service))
    })
    .await
}

pub(super) async fn service(call: &Call<'_>, name: &str) -> Reply {
    health::list_endpoints(call, name, Schema::CatalogService, |endpoint, datacenter| {
        vec![records::catalog_service(endpoint, datacenter)]
    })
    .await
}

pub(super) async fn node(call: &Call<'_>, name: &str, layout: Layout) -> Reply {
    let filter = Filter::of(call, Schema::Service)?;
    let name = name.to_owned();
    call.list(Topic::Instances, move |state, names| {
        let known = &state.catalog;
        let by_id = || known.node_with_id(&name);
        let Some(node) = known.node(&identity::node_name(known, &name)).or_else(by_id) else {
            let has_record = matches!(layout, Layout::List);
            return Ok(if has_record { json!({ "Node": null, "Services": null }) } else { Value::Null });
        };
        let instances = filter.apply(known.instances_on(&node.name).map(records::node_service));
        let instances: Value = match layout {
            Layout::Map => by_field("ID", instances).into(),
            Layout::List => instances.into(),
        };
        Ok(json!({ "Node": records::node(node, &names.datacenter), "Services": instances }))
    })
    .await
}

pub(super) async fn register(call: &Call<'_>) -> Reply {
    let registration = Registration::parse(call)?;
    let plan = |txn: &mut Transaction<'_>| registration.with_claimed_names(txn).plan(call, txn);
    call.registry.update_node(&registration.node.name, plan).await?;
    Ok(call.json(&true))
}

pub(super) async fn deregister(call: &Call<'_>) -> Reply {
    let mut fields = Fields::parse(&call.body)?;
    read_scope(call, &mut fields)?;
    fields.ignore(&["Address"]);
    let node = definitions::path_segment(&mut fields, "Node")?;
    let instance = definitions::name(&mut fields, "ServiceID")?;
    let check = definitions::name(&mut fields, "CheckID")?;
    fields.finish()?;
    let plan = |txn: &mut Transaction<'_>| {
        let known = &txn.state().catalog;
        let node = identity::node_name(known, &node);
        if let Some(id) = &instance {
            let key = &identity::instance_key(known, &node, id);
            call.rights.write_instance(known, key)?;
            Ok(catalog::deregister_instance(txn, key))
        } else if let Some(id) = &check {
            let key = &identity::check_key(known, &node, id);
            known.check(key).map_or(Ok(()), |check| call.rights.write_check(known, check))?;
            Ok(catalog::deregister_check(txn, key))
        } else {
            call.rights.write_node(&node)?;
            Ok(catalog::deregister_node(txn, &node))
        }
    };
    if instance.is_some() || check.is_some() {
        call.registry.update_node(&node, plan).await?;
    } else {
        call.registry.update(plan).await?;
    }
    Ok(call.json(&true))
}

impl Registration {
    fn parse(call: &Call<'_>) -> Result<Registration, ApiError> {
        let mut fields = Fields::parse(&call.body)?;
        read_scope(call, &mut fields)?;
        Registration::read(fields)
    }

    pub(super) fn read(mut fields: Fields) -> Result<Registration, ApiError> {
        let mut node = Node {
            name: definitions::path_segment(&mut fields, "Node")?,
            id: definitions::name(&mut fields, "ID")?.unwrap_or_default(),
            address: definitions::host(&mut fields, "Address")?,
            kind: NodeKind::External,
            meta: definitions::meta(&mut fields, "NodeMeta")?,
            tagged_addresses: definitions::meta(&mut fields, "TaggedAddresses")?,
            ..Node::default()
        };
        node.meta.extend(definitions::zone(&mut fields)?.map(|zone| ("zone".to_owned(), zone)));
        let instance =
            fields.object("Service")?.map(|service| read_instance(service, &node.name)).transpose()?;
        // Of two checks with one id the later wins, and Consul takes `Check` last.
        let checks = fields.objects("Checks")?.into_iter().chain(fields.object("Check")?);
        let checks =
            checks.map(|check| definitions::catalog_check(check, &node.name)).collect::<Result<_, _>>()?;
        let skips_node_update = fields.get("SkipNodeUpdate")?;
        fields.finish()?;
        Ok(Registration { node, skips_node_update, instance, checks })
    }

    /// Spells each name as the catalog does, or else as this request does first.
    fn with_claimed_names(&self, txn: &mut Transaction<'_>) -> Registration {
        let known = &txn.state().catalog;
        let mut new_names = BTreeMap::new();
        let mut claim = |key: RowKey| {
            let name = identity::claim_name(txn, &key);
            if known.spelling(&key).is_some() {
                name
            } else {
                new_names.entry(key.folded()).or_insert(name).clone()
            }
        };
        let mut claimed = self.clone();
        let node = claim(RowKey::Node(self.node.name.clone()));
        if let Some(instance) = &mut claimed.instance {
            instance.node.clone_from(&node);
            instance.id = claim(RowKey::Instance(instance.key()));
        }
        for check in &mut claimed.checks {
            check.node.clone_from(&node);
            check.id = claim(RowKey::Check(check.key()));
            if !check.instance.is_empty() {
                check.instance = claim(RowKey::Instance(Key::new(&node, &check.instance)));
            }
        }
        claimed.node.name = node;
        claimed
    }

    fn plan(&self, call: &Call<'_>, txn: &mut Transaction<'_>) -> Result<(), ApiError> {
        let known = &txn.state().catalog;
        identity::check_node_id(known, &self.node)?;
        // The row of an agent or of the members is theirs to write.
        let keeps_node = txn.node(&self.node.name).is_some_and(|old| {
            self.skips_node_update || old.kind != NodeKind::External || **old == self.node
        });
        if !keeps_node {
            call.rights.write_node(&self.node.name)?;
            if self.node.address.is_empty() {
                return Err(ApiError::invalid("Address: is required"));
            }
            // As in Consul, a renamed node loses its instances, checks and sessions.
            if let Some(old_name) = identity::claim_node_id(txn, &self.node)? {
                reached!("a node is renamed by its id");
                call.rights.write_node(&old_name)?;
                catalog::deregister_node(txn, &old_name);
            }
            catalog::register_node(txn, &self.node);
        }
        let is_of_instance =
            |check: &Check| self.instance.as_ref().is_some_and(|instance| instance.id == check.instance);
        let (own, others): (Vec<Check>, Vec<Check>) = self.checks.iter().cloned().partition(is_of_instance);
        if let Some(instance) = &self.instance {
            call.rights.write_service(&instance.service)?;
            call.rights.write_instance(known, &instance.key())?;
            catalog::register_instance(txn, instance, &own, false)?;
        }
        for check in &others {
            call.rights.write_check(known, check)?;
            if !check.instance.is_empty() && txn.instance(&Key::new(&check.node, &check.instance)).is_none() {
                return Err(rejected(format_args!(
                    "failed inserting check: Missing service registration {:?}",
                    check.instance
                )));
            }
            catalog::register_check(txn, check)?;
        }
        Ok(())
    }
}

fn read_instance(mut fields: Fields, node: &str) -> Result<Instance, ApiError> {
    fields.ignore(&["Datacenter", "ContentHash", "CreateIndex", "ModifyIndex"]);
    let instance = definitions::instance(&mut fields, node, "Service")?;
    fields.finish()?;
    Ok(instance)
}

fn read_scope(call: &Call<'_>, fields: &mut Fields) -> Result<(), ApiError> {
    fields.ignore(&["WriteRequest"]);
    fields.refuse_tenancy()?;
    call.check_datacenter(&fields.get::<String>("Datacenter")?)
}
