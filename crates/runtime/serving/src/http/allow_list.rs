//! Lists of allowed hosts and origins.

use std::collections::BTreeSet;

/// A set of allowed names. As in etcd, `*` or an empty list allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList(BTreeSet<String>);

impl AllowList {
    /// Reads a comma-separated list.
    pub fn parse(text: &str) -> AllowList {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        AllowList(names.map(str::to_owned).collect())
    }

    /// Spells `names` out in a list that allows all. Any other list stays as the operator wrote it.
    #[must_use]
    pub fn naming<'a>(mut self, names: impl IntoIterator<Item = &'a str>) -> AllowList {
        if self.allows_all() {
            self.0.insert("*".to_owned());
            self.0.extend(names.into_iter().map(str::to_ascii_lowercase));
        }
        self
    }

    pub(crate) fn allows_all(&self) -> bool {
        self.0.is_empty() || self.0.contains("*")
    }

    /// Whether the operator has spelled `name` out, as opposed to allowing all.
    pub(crate) fn names(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    pub(crate) fn allows(&self, name: &str) -> bool {
        self.allows_all() || self.0.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_list_holds_everything_as_in_etcd() {
        assert!(AllowList::parse("").allows("x") && AllowList::parse("a,*").allows("x"));
        let some = AllowList::parse("a, b");
        assert!(some.allows("b") && !some.allows("x") && !some.allows(""));
    }

    #[test]
    fn naming_neither_widens_nor_narrows_a_list() {
        let all = AllowList::parse("").naming(["N1"]);
        assert!(all.names("n1") && all.allows("x"));
        assert!(!AllowList::parse("a").naming(["n1"]).allows("n1"));
    }
}
