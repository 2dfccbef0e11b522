//! `dump`, `wchc` and `wchp`. A word cannot log in, so they leave out the paths that ACLs hide.

use std::collections::BTreeMap;

use zookeeper_machine::Replica;

/// Bounds the time for which the replica is locked.
const WATCHES_MAX: usize = 100_000;

/// In the layout of a follower, which does not know when sessions expire.
pub(super) fn dump(replica: &Replica) -> String {
    let Some(export) = replica.export() else { return super::NOT_SERVING.to_owned() };
    let sessions: Vec<_> =
        export.sessions().map(|session| format!("{:#x}\t{}ms\n", session.id, session.timeout_ms)).collect();
    let owners = sections(export.public_ephemerals().map(|(session, path)| (format!("{session:#x}:"), path)));
    let connections: Vec<_> = (replica.connections().iter())
        .map(|client| format!("\tip: /{} sessionId: {:#x}\n", client.address, client.session))
        .collect();
    let list = |title: &str, items: &[String]| format!("{title}({}):\n{}", items.len(), items.concat());
    [
        list("SessionTracker dump:\nGlobal Sessions", &sessions),
        list("ephemeral nodes dump:\nSessions with Ephemerals ", &owners),
        list("Connections dump:\nConnections Sets (1)/", &connections),
    ]
    .concat()
}

pub(super) fn watches_by_session(replica: &Replica) -> String {
    let watches = replica.public_watches(WATCHES_MAX).into_iter();
    sections(watches.map(|(session, path)| (format!("{session:#x}"), path))).concat() + "\n"
}

pub(super) fn watches_by_path(replica: &Replica) -> String {
    let watches = replica.public_watches(WATCHES_MAX).into_iter();
    sections(watches.map(|(session, path)| (path, format!("{session:#x}")))).concat() + "\n"
}

/// Each heading once, with its items indented below it.
fn sections(items: impl Iterator<Item = (String, String)>) -> Vec<String> {
    let mut sections = BTreeMap::new();
    for (heading, item) in items {
        sections
            .entry(heading)
            .or_insert_with_key(|heading| format!("{heading}\n"))
            .extend(["\t", &item, "\n"]);
    }
    sections.into_values().collect()
}
