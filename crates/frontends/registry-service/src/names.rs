//! The names under which clients know the registry.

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
    /// Only for agents, which go by it while no member answers: whether authentication is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_authentication_on: Option<bool>,
}

impl Default for Names {
    fn default() -> Names {
        Names { datacenter: "dc1".to_owned(), domain: "consul".to_owned(), is_authentication_on: None }
    }
}
