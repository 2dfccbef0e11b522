//! An agent's rows in memory, and how its data directory, its files and the catalog fill them. Nothing here does I/O.

use std::sync::Arc;
use std::time::Duration;

use registry_catalog::{Catalog, Check, CheckKind, FromFiles, Instance, Key, Node, Row, RowKey, Status};
use service_kit::ApiError;
use sim_hooks::{planted, reached};

use super::data_dir::Saved;
use super::ttl_results::TtlResult;
use crate::consul::Definitions;
use crate::names::Names;
use crate::state::{State, Transaction, Update, catalog};

/// Cloning it is cheap.
#[derive(Clone)]
pub(crate) struct Rows {
    pub state: State,
    pub names: Names,
    /// As the flags describe it.
    node: Node,
    from_files: Arc<FromFiles>,
    has_adopted: bool,
    /// Whether this process has looked for the results of its predecessor.
    has_inherited: bool,
}

impl Rows {
    pub(super) fn restore(node: &Node, saved: Saved) -> Rows {
        let Saved { instances, checks, from_files, has_adopted, names, uncopied } = saved;
        let mut rows = Rows {
            state: State::default(),
            names,
            node: node.clone(),
            from_files: from_files.into(),
            has_adopted,
            has_inherited: false,
        };
        rows.apply(|txn| {
            catalog::register_node(txn, node);
            for instance in instances {
                txn.put(&Row::Instance(Instance { node: node.name.clone(), ..instance }));
            }
            for check in checks {
                txn.put(&Row::Check(Check { node: node.name.clone(), ..check }));
            }
        });
        rows.state.uncopied = uncopied.into_iter().map(|id| (id, rows.state.revision())).collect();
        rows
    }

    /// Gives a restored check the result of an earlier process, for the rest of its TTL.
    pub(super) fn restore_result(&mut self, result: &TtlResult) {
        planted!(RestartForgetsTtlResults => return);
        reached!("the result of a TTL check outlives a restart");
        let key = Key::new(&self.node.name, &result.check.id);
        self.apply(|txn| {
            let check = txn.check(&key).expect("only the results of saved checks are loaded");
            catalog::set_status(txn, check, result.check.status, &result.check.output);
        });
        self.state.ttl_expiries.insert(key.id, result.expires_at);
    }

    pub(super) fn to_saved(&self) -> Saved {
        let own = &self.state.catalog;
        Saved {
            instances: own.instances_on(&self.node.name).map(|instance| Instance::clone(instance)).collect(),
            checks: own.checks().map(|check| unchecked(check)).collect(),
            from_files: FromFiles::clone(&self.from_files),
            has_adopted: self.has_adopted,
            names: self.names.clone(),
            uncopied: self.state.uncopied.keys().cloned().collect(),
        }
    }

    /// False after a heartbeat that changed nothing.
    pub(super) fn differs_from(&self, earlier: &Rows) -> bool {
        self.state.catalog.indexes() != earlier.state.catalog.indexes()
            || self.state.uncopied != earlier.state.uncopied
            || (&self.from_files, &self.names, self.has_adopted)
                != (&earlier.from_files, &earlier.names, earlier.has_adopted)
    }

    pub fn apply<T>(&mut self, plan: impl FnOnce(&mut Transaction<'_>) -> T) -> T {
        let mut txn = Transaction::new(&self.state);
        let result = plan(&mut txn);
        if let Some(writes) = txn.finish() {
            let (before, revision) = (self.state.catalog.clone(), self.state.revision() + 1);
            let events = writes.into_events(&self.state);
            let written: Vec<_> = events.iter().filter_map(|event| RowKey::decode(&event.kv.key)).collect();
            self.state.apply(&Update::Events(revision, events));
            for row in written {
                if let RowKey::Check(key) = &row {
                    self.restart_ttl(key);
                }
                if let Some(id) = self.redefined_by(row, &before) {
                    self.state.uncopied.insert(id, revision);
                }
            }
        }
        result
    }

    fn restart_ttl(&mut self, key: &Key) {
        match self.state.catalog.check(key).map(|check| &check.kind) {
            Some(&CheckKind::Ttl { ttl_ms }) => {
                let expires_at = os::since_boot() + Duration::from_millis(ttl_ms);
                self.state.ttl_expiries.insert(key.id.clone(), expires_at)
            }
            _ => self.state.ttl_expiries.remove(&key.id),
        };
    }

    /// The instance whose definition a written row is part of; `None` for a mere result.
    fn redefined_by(&self, row: RowKey, before: &Catalog) -> Option<String> {
        match row {
            RowKey::Node(_) => None,
            RowKey::Instance(key) => Some(key.id),
            RowKey::Check(key) if self.state.scripts.contains_key(&key.id) => None,
            RowKey::Check(key) => match (before.check(&key), self.state.catalog.check(&key)) {
                (Some(old), Some(new)) if definition(old) == definition(new) => None,
                (old, new) => Some(new.or(old)?.instance.clone()),
            },
        }
    }

    /// Notes in the node's row what files define.
    pub(super) fn list_files(&mut self) {
        let from_files = FromFiles::clone(&self.from_files);
        let node =
            self.state.catalog.node(&self.node.name).map(|node| Node { from_files, ..Node::clone(node) });
        self.apply(|txn| node.iter().for_each(|node| catalog::register_node(txn, node)));
    }

    /// Once for each data directory, takes over what an earlier release, a lost disk or an import has left in the catalog.
    /// What came from files is removed instead, unless this agent's files define it too.
    pub(super) fn adopt(&mut self, remote: &Catalog) {
        if std::mem::replace(&mut self.has_adopted, true) {
            return;
        }
        let (node, revision) = (self.node.name.clone(), self.state.revision());
        let old = remote.node(&node).map(|node| node.from_files.clone()).unwrap_or_default();
        self.state
            .uncopied
            .extend(old.instances.iter().cloned().chain([String::new()]).map(|id| (id, revision)));
        self.apply(|txn| {
            let own = &txn.state().catalog;
            let is_new = |key: &Key| own.instance(key).is_none() && !old.instances.contains(&key.id);
            for instance in remote.instances_on(&node).filter(|instance| is_new(&instance.key())) {
                txn.put(&Row::Instance(Instance::clone(instance)));
            }
            let is_dropped = |check: &Check| {
                let has_instance = || own.instance(&Key::new(&node, &check.instance)).is_some();
                old.checks.contains(&check.id) || (old.instances.contains(&check.instance) && !has_instance())
            };
            for check in remote
                .checks_on(&node)
                .filter(|check| own.check(&check.key()).is_none() && !is_dropped(check))
            {
                // A failing manual check of the node would keep all its instances critical for ever.
                let is_wanted = match check.instance.as_str() {
                    "" => check.kind != CheckKind::Manual || check.status != Status::Critical,
                    id => own.instance(&Key::new(&node, id)).is_none(),
                };
                if is_wanted || check.is_maintenance() {
                    txn.put(&Row::Check(definition(check)));
                }
            }
        });
    }

    /// Once in each process, gives the checks that it has not probed yet their results from the catalog.
    ///
    /// It does so only if the node still counts as alive. Clients have then used those results all along, and the restart changes
    /// nothing for them. After a longer absence the results are old, and would bring dead instances back.
    pub(super) fn inherit_results(&mut self, remote: &Catalog) {
        let liveness = remote.check(&Key::new(&self.node.name, catalog::LIVENESS_CHECK));
        if std::mem::replace(&mut self.has_inherited, true)
            || liveness.is_none_or(|check| check.status != Status::Passing)
        {
            return;
        }
        self.apply(|txn| {
            let state = txn.state();
            let is_probed = |check: &Check| match check.kind {
                CheckKind::Http(_) | CheckKind::Tcp { .. } | CheckKind::Grpc { .. } => true,
                CheckKind::Manual => state.scripts.contains_key(&check.id),
                CheckKind::Ttl { .. } => false,
            };
            // The output of a probe is never empty.
            for check in state.catalog.checks().filter(|check| is_probed(check) && check.output.is_empty()) {
                if let Some(old) = remote.check(&check.key())
                    && old.instance == check.instance
                    && !old.output.is_empty()
                {
                    catalog::set_status(txn, check, old.status, &old.output);
                }
            }
        });
    }

    /// Replaces what files have defined. A check keeps its result, and also its timers if its definition is unchanged.
    pub(super) fn set_definitions(&mut self, definitions: &Definitions) -> Result<(), ApiError> {
        let Definitions { instances, checks, scripts, node_meta, .. } = definitions;
        let from_files = FromFiles {
            instances: instances.keys().cloned().collect(),
            checks: checks.keys().cloned().collect(),
        };
        let old = std::mem::replace(&mut self.from_files, from_files.into());
        let old_scripts = std::mem::replace(&mut self.state.scripts, scripts.clone());
        let mut node = self.node.clone();
        node.meta = node_meta.clone().into_iter().chain(node.meta).collect();
        self.apply(|txn| {
            catalog::register_node(txn, &node);
            for id in old.instances.iter().filter(|id| !instances.contains_key(*id)) {
                catalog::deregister_instance(txn, &Key::new(&node.name, id));
            }
            for id in old.checks.iter().chain(checks.keys()) {
                let key = Key::new(&node.name, id);
                let Some(current) = txn.check(&key) else { continue };
                match checks.get(id).filter(|new| new.instance == current.instance) {
                    None => _ = catalog::deregister_check(txn, &key),
                    Some(new)
                        if unchecked(new) == unchecked(current) && old_scripts.get(id) == scripts.get(id) => {
                    }
                    // The write also restarts the probe of a script, which is no part of the row.
                    Some(new) if new.kind != CheckKind::Manual || scripts.contains_key(id) => {
                        catalog::set_status(txn, new, current.status, &current.output)
                    }
                    Some(manual) => txn.put(&Row::Check(manual.clone())),
                }
            }
            for instance in instances.values() {
                let mut instance = instance.clone();
                if let Some(current) = txn.instance(&instance.key()).filter(|_| instance.enable_tag_override)
                {
                    instance.tags.clone_from(&current.tags);
                }
                txn.put(&Row::Instance(instance));
            }
        });
        for check in checks.values() {
            if self.state.catalog.check(&check.key()).is_none() {
                let origin = &definitions.origins[&check.id];
                self.apply(|txn| catalog::register_check(txn, check)).map_err(|error| {
                    ApiError::internal(format_args!("{origin}: check {:?}: {error}", check.id))
                })?;
            }
        }
        Ok(())
    }
}

fn unchecked(check: &Check) -> Check {
    Check { status: Status::Critical, output: String::new(), ..check.clone() }
}

/// A check without the result that the agent finds. The status of a manual check is given with it.
fn definition(check: &Check) -> Check {
    if check.kind == CheckKind::Manual { check.clone() } else { unchecked(check) }
}
