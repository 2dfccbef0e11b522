//! Describes ZooKeeper's locks as open work. A lock is only a convention of clients, so it is recognised by the names of its nodes.

use std::collections::BTreeMap;

use service_kit::work::{Work, WorkKind, WorkListing, WorkSource};
use zookeeper_machine::Ephemeral;

/// ZooKeeper's locks, in the listing of open work.
pub const WORK: WorkSource =
    WorkSource { name: "zookeeper-locks", kind: WorkKind::Lock, model: Some(zookeeper_store::MODEL) };

/// What precedes the sequence number in the recipes of ZooKeeper's manual, Curator and kazoo.
const EXCLUSIVE: [&str; 4] = ["lock-", "write-", "__lock__", "__WRIT__"];
const SHARED: [&str; 3] = ["read-", "__rlock__", "__READ__"];
const SEQUENCE_DIGITS: usize = 10;

struct Contender<'n> {
    node: &'n Ephemeral,
    is_shared: bool,
}

pub(super) fn list(keyspace: &str, nodes: &[Ephemeral], now_ms: i64) -> WorkListing {
    let mut queues = BTreeMap::<&str, BTreeMap<u32, Contender<'_>>>::new();
    for node in nodes {
        if let Some((lock, sequence, is_shared)) = parse(&node.path) {
            queues.entry(lock).or_default().insert(sequence, Contender { node, is_shared });
        }
    }
    let mut listing = WorkListing::default();
    for (lock, queue) in queues {
        let holder_count = queue.values().take_while(|it| it.is_shared).count().max(1);
        listing.work.extend(queue.iter().take(holder_count).map(|(sequence, Contender { node, .. })| Work {
            keyspace: Some(keyspace.to_owned()),
            owner: Some(owner(node)),
            age_ms: u64::try_from(now_ms.saturating_sub(node.ctime).max(0)).ok(),
            waiting: Some((queue.len() - holder_count) as u64),
            ..Work::new(
                WorkKind::Lock,
                format!("zookeeper/{keyspace}{lock}@{sequence}"),
                lock,
                "its holder to release it",
            )
        }));
    }
    listing
}

pub(super) fn is_contender(path: &str) -> bool {
    parse(path).is_some()
}

/// The lock's path, the node's sequence number, and whether it shares the lock.
fn parse(path: &str) -> Option<(&str, u32, bool)> {
    let (parent, name) = path.rsplit_once('/')?;
    let (prefix, sequence) = name.split_at_checked(name.len().checked_sub(SEQUENCE_DIGITS)?)?;
    // `block-` and `thread-` are no markers.
    let has = |marker: &&str| {
        let before = prefix.strip_suffix(*marker);
        before.is_some_and(|before| marker.starts_with('_') || !before.ends_with(char::is_alphabetic))
    };
    let is_shared = SHARED.iter().any(has);
    let lock = if parent.is_empty() { "/" } else { parent };
    (is_shared || EXCLUSIVE.iter().any(has)).then_some((lock, sequence.parse().ok()?, is_shared))
}

/// Curator stores its address in the node, and kazoo an identifier.
fn owner(Ephemeral { session, data_start, .. }: &Ephemeral) -> String {
    match String::from_utf8_lossy(data_start) {
        label if label.is_empty() => format!("session {session:#x}"),
        label => format!("{label}, session {session:#x}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_sequence_holds_a_lock_and_readers_share_it() {
        let paths = [
            "/curator/_c_aa-lock-0000000008",
            "/curator/_c_ff-lock-0000000007",
            "/kazoo/ab__rlock__0000000001",
            "/kazoo/cd__rlock__0000000002",
            "/kazoo/ef__lock__0000000003",
            "/kazoo/01__rlock__0000000004",
            "/workers/thread-0000000001",
            "/workers/lock-",
        ];
        let nodes = paths.map(|path| Ephemeral {
            path: path.to_owned(),
            session: 0x1f,
            ctime: 400,
            data_start: b"web-1".to_vec(),
        });
        let WorkListing { work, .. } = list("zk", &nodes, 1000);
        assert_eq!(
            Vec::from_iter(work.iter().map(|it| (it.name.as_str(), it.waiting))),
            [
                ("zookeeper/zk/curator@7", Some(1)),
                ("zookeeper/zk/kazoo@1", Some(2)),
                ("zookeeper/zk/kazoo@2", Some(2))
            ]
        );
        assert_eq!((work[0].owner.as_deref(), work[0].age_ms), (Some("web-1, session 0x1f"), Some(600)));
    }
}
