//! Services and checks from an agent's configuration files. They have the API's fields, and only they can be scripts.

use std::collections::BTreeMap;

use imbl::OrdMap;
use registry_catalog::{Check, Instance};
use serde_json::{Value, json};
use service_kit::ApiError;

use super::definitions::{self, Scripts};
use super::fields::Fields;
use crate::state::Script;

/// What an agent's files define. An error's message starts with the path of its field, such as `Checks[1].Interval: `.
pub struct Definitions {
    node: String,
    allows_scripts: bool,
    pub(crate) instances: BTreeMap<String, Instance>,
    pub(crate) checks: BTreeMap<String, Check>,
    pub(crate) scripts: OrdMap<String, Script>,
    /// The file and line of each check.
    pub(crate) origins: BTreeMap<String, String>,
    pub(crate) node_meta: BTreeMap<String, String>,
}

impl Definitions {
    /// No definitions yet.
    pub fn new(node: &str, allows_scripts: bool) -> Definitions {
        Definitions {
            node: node.to_owned(),
            allows_scripts,
            instances: BTreeMap::new(),
            checks: BTreeMap::new(),
            scripts: OrdMap::new(),
            origins: BTreeMap::new(),
            node_meta: BTreeMap::new(),
        }
    }

    /// Adds a `service` block. Returns whether it replaced an earlier one of the same id.
    ///
    /// # Errors
    /// A field is invalid or not supported.
    pub fn add_service(&mut self, mut definition: Value, origin: &str) -> Result<bool, ApiError> {
        add_default_weights(&mut definition);
        let mut fields = Fields::new("", definition)?;
        let instance = definitions::agent_instance(&mut fields, &self.node)?;
        let checks = definitions::instance_checks(&mut fields, &instance, self.script_policy())?;
        fields.finish()?;
        let id = instance.id.clone();
        let replaces = self.instances.insert(id.clone(), instance).is_some();
        if replaces {
            self.checks.retain(|_, check| check.instance != id);
        }
        for check in checks {
            self.insert_check(check, origin)?;
        }
        Ok(replaces)
    }

    /// Adds a `check` block. Returns whether it replaced an earlier one of the same id.
    ///
    /// # Errors
    /// A field is invalid or not supported.
    pub fn add_check(&mut self, definition: Value, origin: &str) -> Result<bool, ApiError> {
        let check =
            definitions::standalone_check(Fields::new("", definition)?, &self.node, self.script_policy())?;
        self.insert_check(check, origin)
    }

    /// Adds a `node_meta` block.
    ///
    /// # Errors
    /// A key or value is invalid.
    pub fn add_node_meta(&mut self, pairs: &Value) -> Result<(), ApiError> {
        self.node_meta
            .extend(definitions::meta(&mut Fields::new("", json!({ "node_meta": pairs }))?, "node_meta")?);
        Ok(())
    }

    fn script_policy(&self) -> Scripts {
        if self.allows_scripts { Scripts::Allowed } else { Scripts::Disabled }
    }

    fn insert_check(
        &mut self,
        (check, script): (Check, Option<Script>),
        origin: &str,
    ) -> Result<bool, ApiError> {
        let id = check.id.clone();
        // Replacing it would leave the other instance healthy without a check.
        if self.checks.get(&id).is_some_and(|earlier| earlier.instance != check.instance) {
            return Err(ApiError::invalid(format_args!(
                "the check id {id:?} is already used at {}",
                self.origins[&id]
            )));
        }
        self.scripts.remove(&id);
        self.scripts.extend(script.map(|script| (id.clone(), script)));
        self.origins.insert(id.clone(), origin.to_owned());
        Ok(self.checks.insert(id, check).is_some())
    }
}

/// In Consul's files a missing `warning` weight is 1. Its API reads it as 0.
fn add_default_weights(definition: &mut Value) {
    let blocks = definition
        .as_object_mut()
        .into_iter()
        .flatten()
        .filter(|(key, _)| key.eq_ignore_ascii_case("weights"));
    for weights in blocks.filter_map(|(_, weights)| weights.as_object_mut()) {
        if !weights.keys().any(|key| key.eq_ignore_ascii_case("warning")) {
            weights.insert("warning".to_owned(), 1.into());
        }
    }
}
