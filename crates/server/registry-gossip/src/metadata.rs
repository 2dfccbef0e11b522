//! What a process publishes about itself by gossip, as JSON. Other releases read it: add fields, and rename none.

use bytes::Bytes;
use gossip::{METADATA_BYTES_MAX, Member};
use serde::{Deserialize, Serialize};

/// No agent's name has a colon.
const MEMBER_PREFIX: &str = "member:";

/// The metadata of one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "role", rename_all = "snake_case")]
pub enum Metadata {
    /// A member of the store.
    Member {
        /// Where agents reach it.
        client_urls: Vec<String>,
        /// The name of its own node, once the catalog shows no results of that node's checks from before the member started, or was
        /// last suspected.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    },
    /// An agent. Its gossip name is that of its node in the registry.
    Agent {
        /// Its zone, or empty.
        zone: String,
        /// The catalog may still show the results of its checks from before it started, or was last suspected.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_starting: bool,
        /// Its node is to be removed when it leaves the group.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        deregisters: bool,
    },
}

/// The gossip name of a member of the store.
pub fn member_name(id: u64) -> String {
    format!("{MEMBER_PREFIX}{id:x}")
}

impl Metadata {
    /// `None` if it is of a role that this release does not know.
    pub fn of(member: &Member) -> Option<Metadata> {
        serde_json::from_slice(&member.metadata).ok()
    }

    /// The client URLs of a member of the store; none for any other process.
    pub fn client_urls(member: &Member) -> Vec<String> {
        // The name is checked first, to spare a large group the parsing.
        match member.name.starts_with(MEMBER_PREFIX).then(|| Metadata::of(member)).flatten() {
            Some(Metadata::Member { client_urls, .. }) => client_urls,
            _ => Vec::new(),
        }
    }

    /// Leaves out the last URLs if there is no room for them.
    pub fn encode(mut self) -> Bytes {
        loop {
            let json = serde_json::to_vec(&self).expect("it has only strings");
            match &mut self {
                Metadata::Member { client_urls, .. } if json.len() > METADATA_BYTES_MAX => {
                    drop(client_urls.pop())
                }
                _ => return json.into(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_publishes_as_many_urls_as_fit() {
        let encode = |count| {
            Metadata::Member { client_urls: vec!["http://db1:2379".to_owned(); count], node: None }.encode()
        };
        assert_eq!(encode(1), r#"{"role":"member","client_urls":["http://db1:2379"]}"#);
        assert!((400..=METADATA_BYTES_MAX).contains(&encode(100).len()));
    }
}
