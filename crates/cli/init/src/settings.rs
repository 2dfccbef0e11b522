//! The settings of a configuration file, in a form that can be compared and shown.

use std::collections::{BTreeMap, BTreeSet};

use config::flags;
use config::yaml::{self, Node};

/// The items of each key. A key within a group is `GROUP.KEY`.
#[derive(Default, PartialEq, Eq)]
pub struct Settings(BTreeMap<String, BTreeSet<String>>);

impl Settings {
    /// `None` if the text is not a mapping in YAML. The parser's message is left out, because it may quote a secret.
    pub fn parse(text: &str) -> Option<Settings> {
        let Ok(Node::Map(entries)) = yaml::parse(text) else { return None };
        let mut settings = Settings::default();
        settings.add("", &entries);
        Some(settings)
    }

    pub fn items(&self, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// `KEY: ITEM` for each item that `other` lacks.
    pub fn missing_in(&self, other: &Settings) -> Vec<String> {
        self.lines(&|key, item| !other.items(key).any(|it| it == item))
    }

    /// The same, without the values that `next` merely changes.
    pub fn removed_by(&self, next: &Settings) -> Vec<String> {
        self.lines(&|key, item| match key {
            "listen" | "advertise" | "initial-cluster" => {
                !next.items(key).any(|it| it.split('=').next() == item.split('=').next())
            }
            _ if self.items(key).count() == 1 => next.items(key).next().is_none(),
            _ => !next.items(key).any(|it| it == item),
        })
    }

    fn add(&mut self, prefix: &str, entries: &[(String, Node)]) {
        for (key, node) in entries {
            if let Node::Map(group) = node {
                self.add(&format!("{prefix}{key}."), group);
            } else {
                self.0.insert(format!("{prefix}{key}"), items(node).into_iter().collect());
            }
        }
    }

    fn lines(&self, is_listed: &dyn Fn(&str, &str) -> bool) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, items) in &self.0 {
            let is_hidden = items.iter().any(|item| may_be_secret(key, item));
            let listed = items.iter().filter(|item| is_listed(key, item));
            lines.extend(listed.map(|item| format!("{key}: {}", if is_hidden { "(hidden)" } else { item })));
        }
        lines.dedup();
        lines
    }
}

/// The items of a YAML list, or of a comma-separated value.
pub fn items(node: &Node) -> Vec<String> {
    match node {
        Node::Scalar(scalar) => config::values::list(&scalar.text).map(str::to_owned).collect(),
        Node::List(nodes) => nodes.iter().flat_map(items).collect(),
        Node::Null | Node::Map(_) => Vec::new(),
    }
}

/// A URL may hold a secret before its host or in its query, and an unknown key may hold anything.
fn may_be_secret(key: &str, item: &str) -> bool {
    flags::find(key).is_none()
        || ["password", "token", "user"].iter().any(|ending| key.ends_with(ending))
        || item.contains('@')
        || key != "listen" && item.contains('?')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_value_is_not_a_removal() {
        let old = Settings::parse("listen: [a=h:1, b=h:2]\nzone: x\nbackup-to: /b\ncors: p,q").unwrap();
        let new = Settings::parse("listen: a=i:1\nzone: z\ncors: q").unwrap();
        assert_eq!(old.removed_by(&new), ["backup-to: /b", "cors: p", "listen: b=h:2"]);
        assert_eq!(new.missing_in(&old), ["listen: a=i:1", "zone: z"]);
    }

    #[test]
    fn a_value_that_may_be_secret_is_hidden() {
        for text in [
            "trace-export: https://ann:swordfish,1@h",
            "trace-export: https://h/?key=swordfish",
            "discovery-password: swordfish",
            "discovery-config: {password: swordfish}",
            "unknown: swordfish",
        ] {
            let lines = Settings::parse(text).unwrap().missing_in(&Settings::default());
            assert!(matches!(&lines[..], [line] if line.ends_with(": (hidden)")), "{lines:?}");
        }
    }
}
