//! The names under which clients know the registry, and how closely it follows Consul.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What all members and agents share. Members take it from flags, and agents from a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Names {
    /// One DNS label, in lower case.
    pub datacenter: String,
    /// In lower case, without a final dot.
    pub domain: String,
    /// `--strict-consul`: where release 0.2.0 and Consul differ, follow Consul.
    #[serde(default)]
    pub is_strict: bool,
    /// Only for agents: whether the cluster's version lets a node's row list what files define.
    #[serde(default)]
    pub lists_files: bool,
    /// Only for agents: whether the cluster's version lets strict mode ignore the case of names, and rename nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub claims_names: bool,
    /// Only for agents, which go by it while no member answers: whether authentication is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_authentication_on: Option<bool>,
}

impl Default for Names {
    fn default() -> Names {
        Names {
            datacenter: "dc1".to_owned(),
            domain: "consul".to_owned(),
            is_strict: false,
            lists_files: false,
            claims_names: false,
            is_authentication_on: None,
        }
    }
}
