//! ZooKeeper's quotas of subtrees.
//!
//! `setquota` on `/a` creates two nodes below `/zookeeper/quota/a`. `zookeeper_limits` has the limits. The server keeps the usage in
//! `zookeeper_stats`, without changing that node's version or firing a watch. Both hold text such as `count=3,bytes=10`.

use super::node::{Data, Entry, Node};
use super::path::{self, QUOTA};
use super::tree::Tree;

const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// Every write below a quota parses its nodes, so longer data counts as invalid.
const TEXT_BYTES_MAX: usize = 256;

/// Nodes and the bytes of their data, or a change of these.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) count: i64,
    pub(super) bytes: i64,
}

/// A quota that a write would exceed.
pub(super) struct Excess<'a> {
    pub(super) root: &'a str,
    pub(super) is_hard: bool,
}

impl Usage {
    /// The change when a node is created, replaced or deleted.
    pub(super) fn between(old: Option<&Node<'_>>, new: Option<&Node<'_>>) -> Usage {
        let bytes = |node: Option<&Node<'_>>| node.and_then(Node::data).map_or(0, <[u8]>::len) as i64;
        Usage { count: i64::from(new.is_some()) - i64::from(old.is_some()), bytes: bytes(new) - bytes(old) }
    }

    /// Clients can write any numbers to `zookeeper_stats`.
    fn plus(self, change: Usage) -> Usage {
        Usage {
            count: self.count.saturating_add(change.count),
            bytes: self.bytes.saturating_add(change.bytes),
        }
    }

    fn parse(node: &Node<'_>, [count, bytes]: [&str; 2]) -> Usage {
        let data = node.data().filter(|data| data.len() <= TEXT_BYTES_MAX).unwrap_or_default();
        let text = str::from_utf8(data).unwrap_or_default();
        let field = |name: &str| {
            let value = text.split([',', ';']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
            value.and_then(|value| value.trim_end_matches('=').parse().ok()).unwrap_or(-1)
        };
        Usage { count: field(count), bytes: field(bytes) }
    }

    fn read(node: &Node<'_>) -> Usage {
        Usage::parse(node, ["count", "bytes"])
    }

    fn written_to(self, stats: Node<'_>) -> Entry {
        let text = format!("count={},bytes={}", self.count, self.bytes);
        Node { data: Data::Borrowed(Some(text.as_bytes())), ..stats }.pack()
    }
}

/// The subtree whose limits or usage the node at `path` holds.
pub(super) fn root_of(path: &str) -> Option<&str> {
    let (root, name) = path.strip_prefix(QUOTA)?.rsplit_once('/')?;
    (root.starts_with('/') && [LIMITS, STATS].contains(&name)).then_some(root)
}

/// The subtree whose limits `node` holds.
pub(super) fn limited_by(node: &Node<'_>) -> Option<String> {
    let is_limits = node.key.starts_with(QUOTA.as_bytes()) && node.name() == LIMITS.as_bytes();
    root_of(&is_limits.then(|| node.path())?).map(str::to_owned)
}

impl Tree {
    /// Counts the usage of every quota anew.
    pub(super) fn recount_quotas(&mut self) {
        let counted: Vec<_> =
            self.quota_roots().iter().filter_map(|root| self.recounted_stats(root)).collect();
        for entry in counted {
            self.put(entry);
        }
    }

    /// The node with the usage of the subtree at `root`, which is scanned.
    pub(super) fn recounted_stats(&self, root: &str) -> Option<Entry> {
        let stats = self.quota_node(root, STATS)?;
        let subtree = self.nodes().get(root).into_iter().flat_map(|top| self.nodes().subtree(top));
        Some(
            subtree
                .map(|node| Usage::between(None, Some(&node)))
                .fold(Usage::default(), Usage::plus)
                .written_to(stats),
        )
    }

    /// The node with the usage of the quota that covers `path`, after `change`.
    pub(super) fn changed_stats(&self, path: &str, change: Usage) -> Option<Entry> {
        let stats = self.quota_node(self.quota_root(path)?, STATS)?;
        Some(Usage::read(&stats).plus(change).written_to(stats))
    }

    /// As in ZooKeeper, only an amount that changes is checked.
    pub(super) fn quota_excess<'a>(&self, path: &'a str, change: Usage) -> Option<Excess<'a>> {
        let root = self.quota_root(path)?;
        let limits = self.quota_node(root, LIMITS)?;
        let after = Usage::read(&self.quota_node(root, STATS)?).plus(change);
        let exceeds = |limit: Usage| {
            (change.count != 0 && (0..after.count).contains(&limit.count))
                || (change.bytes != 0 && (0..after.bytes).contains(&limit.bytes))
        };
        let is_hard = exceeds(Usage::parse(&limits, ["countHardLimit", "byteHardLimit"]));
        (is_hard || exceeds(Usage::read(&limits))).then_some(Excess { root, is_hard })
    }

    /// The nearest node at or above `path` that has a quota.
    fn quota_root<'a>(&self, path: &'a str) -> Option<&'a str> {
        let roots = Some(self.quota_roots()).filter(|roots| !roots.is_empty())?;
        [path].into_iter().chain(path::ancestors(path)).find(|above| roots.contains(*above))
    }

    fn quota_node(&self, root: &str, name: &str) -> Option<Node<'_>> {
        self.nodes().get(&format!("{QUOTA}{root}/{name}"))
    }
}
