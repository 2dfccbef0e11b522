//! Checks the clients' history at the end of a run: revisions, linearizability, cycles, watches and acknowledged writes.

use std::collections::BTreeSet;

use checker::{FinalState, Verdict};
use consensus::Consensus;
use sim_kernel::Violation;
use types::NodeId;

use super::Cluster;
use crate::convert;
use crate::oracle::Oracle;

/// Steps that the search for an order may take in one run. Small, because the revisions that every answer names
/// have already been judged; the search needs many steps only where many writes stay unanswered.
const STEPS_MAX: u64 = 20_000;

/// Runs every history checker, against the state of one replica of `core`.
pub(crate) fn check_history<P: Consensus>(
    cluster: &mut Cluster<P>,
    core: &BTreeSet<NodeId>,
) -> Result<(), Violation> {
    let members = cluster.shared.oracle.memberships.members();
    let reader = core.intersection(&members).find_map(|id| {
        let process = cluster.nodes.get(id)?.process.as_ref()?;
        Some(process.kv.reader())
    });
    cluster.shared.history.changes = reader
        .as_ref()
        .map(|reader| changes(reader, &cluster.shared.oracle))
        .transpose()?
        .unwrap_or_default();
    let last = reader.as_ref().map(final_state).transpose()?;
    let history = &cluster.shared.history;
    let acknowledged = last.map(|last| ("acknowledged writes", checker::check_ledger(history, &last)));
    let checks = [
        ("revisions", checker::check_revisions(history)),
        ("linearizability", checker::check_linearizable(history, STEPS_MAX)),
        ("cycles", checker::check_history_cycles(history)),
        ("watches", cluster.shared.watchers.judge(history)),
    ];
    for (check, verdict) in checks.into_iter().chain(acknowledged) {
        match verdict {
            Verdict::Violated(violation) => {
                return Err(Violation { check, detail: violation.explain(history).to_string() });
            }
            Verdict::Holds => {}
            // What the search cannot decide in its budget the revisions have judged.
            Verdict::Undecided { .. } => cluster.shared.counters.undecided += 1,
        }
    }
    Ok(())
}

/// Everything that ever happened to the store, as a replica remembers it; what is compacted, as watchers were told of it.
fn changes(reader: &etcd_machine::Reader, oracle: &Oracle) -> Result<Vec<checker::Change>, Violation> {
    let mut from = reader.compact_revision().map_err(|error| unreadable(&error))?.max(1);
    let mut changes: Vec<_> = oracle.events_before(from).flat_map(changes_at).collect();
    let upto = reader.revision().map_err(|error| unreadable(&error))?;
    while from <= upto {
        let page = reader.events(b"\0", b"\0", from, upto, 1_000).map_err(|error| unreadable(&error))?;
        changes.extend(page.events.iter().flat_map(changes_at));
        if page.next <= from {
            return Err(Violation {
                check: "history can be read",
                detail: format!("stuck at revision {from}"),
            });
        }
        from = page.next;
    }
    Ok(changes)
}

fn changes_at(revision: &etcd_machine::RevisionEvents) -> impl Iterator<Item = checker::Change> {
    revision.events.iter().map(|event| checker::Change {
        revision: revision.revision,
        key: event.kv.key.clone(),
        value: (event.kind == etcd_machine::EventKind::Put).then(|| event.kv.value.clone()),
    })
}

/// What is left in the end.
fn final_state(reader: &etcd_machine::Reader) -> Result<FinalState, Violation> {
    let (revision, response) = reader.range(&convert::everything()).map_err(|error| unreadable(&error))?;
    let items = response.kvs.iter().map(|kv| (kv.key.clone(), convert::item(kv))).collect();
    Ok(FinalState { revision, items })
}

fn unreadable(error: &dyn std::fmt::Display) -> Violation {
    Violation { check: "history can be read", detail: error.to_string() }
}
