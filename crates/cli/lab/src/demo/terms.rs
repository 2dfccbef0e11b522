//! Each protocol's own words, which the page uses too. Traces have Raft's.

use std::collections::BTreeMap;

use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Terms {
    epoch: Option<String>,
    /// How far a trace's epochs are ahead of the protocol's own numbers.
    epoch_offset: u64,
    committed: Option<String>,
    roles: BTreeMap<String, Role>,
    messages: BTreeMap<String, String>,
    /// An `Append` that brings a follower to the log with which its leader began the epoch.
    pub synchronising: Option<String>,
}

#[derive(Deserialize)]
struct Role {
    name: String,
}

impl Terms {
    pub fn of(protocol: &str) -> Terms {
        let mut all: BTreeMap<String, Terms> =
            serde_json::from_str(include_str!("../../guides/terms.json")).expect("the tests read the terms");
        all.remove(protocol).unwrap_or_default()
    }

    pub fn epoch_word(&self) -> &str {
        self.epoch.as_deref().unwrap_or("epoch")
    }

    /// Such as `ballot 2`.
    pub fn epoch(&self, epoch: u64) -> String {
        format!("{} {}", self.epoch_word(), epoch.saturating_sub(self.epoch_offset))
    }

    pub fn committed(&self) -> &str {
        self.committed.as_deref().unwrap_or("committed")
    }

    pub fn role<'a>(&'a self, role: &'a str) -> &'a str {
        self.roles.get(role).map_or(role, |role| &role.name)
    }

    pub fn message<'a>(&'a self, name: &'a str) -> &'a str {
        self.messages.get(name).map_or(name, String::as_str)
    }
}
