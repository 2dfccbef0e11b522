//! The changes of one zxid. They can be taken back until their events are sent.

use std::collections::BTreeSet;

use super::acl::SharedAcl;
use super::node::{Entry, Node, Packed};
use super::path;
use super::quota::{self, Usage};
use super::tree::Tree;
use crate::protocol::{EventKind, Zxid};

/// What a watch may want to know.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) kind: EventKind,
    pub(crate) path: String,
    /// What its event carries.
    pub(crate) zxid: Option<Zxid>,
    /// Only those who may read the node are told.
    pub(crate) acl: SharedAcl,
}

pub(crate) struct Transaction<'a> {
    pub(crate) tree: &'a mut Tree,
    pub(crate) zxid: Zxid,
    /// As in `State`.
    pub(super) is_current: bool,
    undo: Vec<Undo>,
    /// The subtrees whose usage is counted at the end.
    new_quotas: BTreeSet<String>,
    /// `None` if nobody watches on this member.
    changes: Option<Vec<Change>>,
}

enum Undo {
    Restore(Entry),
    Remove(Packed),
}

impl<'a> Transaction<'a> {
    pub(super) fn new(
        tree: &'a mut Tree,
        zxid: Zxid,
        reports_changes: bool,
        is_current: bool,
    ) -> Transaction<'a> {
        Transaction {
            tree,
            zxid,
            is_current,
            undo: Vec::new(),
            new_quotas: BTreeSet::new(),
            changes: reports_changes.then(Vec::new),
        }
    }

    /// Adds a node whose parent exists.
    pub(crate) fn create(&mut self, path: &str, entry: Entry) {
        self.put(entry);
        if self.is_current {
            self.new_quotas.extend(quota::root_of(path).map(str::to_owned));
        }
        self.report(EventKind::Created, path);
        self.update_parent(path, |parent| {
            parent.metadata.children_created = parent.metadata.children_created.wrapping_add(1);
            parent.metadata.num_children += 1;
        });
    }

    /// Removes a node that exists and has no children.
    pub(crate) fn delete(&mut self, path: &str) {
        self.report(EventKind::Deleted, path);
        let removed = path::key(path).and_then(|key| self.tree.remove(&key)).expect("the node exists");
        let freed = Usage::between(Some(&Node::unpack(&removed.0, &removed.1)), None);
        self.undo.push(Undo::Restore(removed));
        self.count_usage(path, freed);
        self.update_parent(path, |parent| parent.metadata.num_children -= 1);
    }

    pub(crate) fn put(&mut self, entry: Entry) {
        let added = entry.0.clone();
        self.undo.push(self.tree.put(entry).map_or(Undo::Remove(added), Undo::Restore));
    }

    /// Updates the usage of the quota that covers `path`, if one does.
    pub(super) fn count_usage(&mut self, path: &str, change: Usage) {
        if self.is_current
            && let Some(stats) = self.tree.changed_stats(path, change)
        {
            self.put(stats);
        }
    }

    /// Notes a change of a node that exists at this moment.
    pub(crate) fn report(&mut self, kind: EventKind, path: &str) {
        if let Some(changes) = &mut self.changes
            && let Some(node) = self.tree.nodes().get(path)
        {
            let zxid = self.is_current.then_some(self.zxid);
            changes.push(Change { kind, path: path.to_owned(), zxid, acl: node.acl.clone() });
        }
    }

    pub(crate) fn roll_back(&mut self) {
        self.changes = None;
        self.new_quotas.clear();
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Restore(entry) => self.tree.put(entry),
                Undo::Remove(packed) => self.tree.remove(packed.key()),
            };
        }
    }

    pub(crate) fn commit(self) -> Vec<Change> {
        for root in &self.new_quotas {
            if let Some(stats) = self.tree.recounted_stats(root) {
                self.tree.put(stats);
            }
        }
        self.changes.unwrap_or_default()
    }

    fn update_parent(&mut self, path: &str, update: impl FnOnce(&mut Node<'_>)) {
        let parent_path = path::ancestors(path).next().expect("the root is never created or deleted");
        let mut parent = self.tree.nodes().get(parent_path).expect("every node has a parent");
        parent.metadata.pzxid = self.zxid;
        update(&mut parent);
        self.put(parent.pack());
        self.report(EventKind::ChildrenChanged, parent_path);
    }
}
