//! The repeated scan for orphans: prepared branches that no open transaction will finish.
//!
//! They come from a leader that died before it recorded them, from an application or a prepare that was later than the rollback,
//! and from a database or a cluster that went back in time. Their opposite is a committed branch without a record.

use std::sync::Arc;
use std::time::Duration;

use atomic_commit::{Outcome, presumed_outcome};
use sim_hooks::{knob, reached};
use tokio::time::Instant;
use transaction_contract::marker_table::MarkerTable;
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, Participant, Prepared, within_timeout};
use transaction_contract::row::now_ms;
use transaction_contract::xid::{QUALIFIER_PREFIX, TransactionId, Xid};
use transaction_recovery::{Bugs, Decision, Fate, Orphan, Role};

use crate::ledger::Records;
use crate::record::{BranchRecord, BranchState, Record, State};
use crate::term::Term;
use crate::{finished, overdue, transaction, twins};

/// How long a branch from before a restore must stay prepared to count as an orphan.
const RESTORED_ORPHAN_WAIT: Duration = Duration::from_secs(2);

/// The markers that a new leader finds are those of the last few scans, whose transactions this many writes have ended.
const RECENT_WRITES: i64 = 256;

knob! {
    /// The pause between two scans of a participant.
    const SCAN_EVERY: Duration = Duration::from_secs(2), simulated: Duration::from_millis(400)..=Duration::from_millis(1500);
}

/// Scans each participant in a task of its own, so that one that hangs delays no other. Never returns.
pub async fn scan_repeatedly(term: &Arc<Term>) {
    loop {
        start_scans(term);
        tokio::time::sleep(SCAN_EVERY.get()).await;
    }
}

/// Starts one scan of each participant, and the watch for twins in each new resource.
pub fn start_scans(term: &Arc<Term>) {
    // Locked first, so that an older list cannot remove a resource that another caller has added.
    let mut scans = term.scans();
    let targets = match term.participants.targets() {
        Ok(targets) => targets,
        Err(error) => return tracing::warn!("cannot list the participants of transactions: {error}"),
    };
    scans.retain(|target, _| targets.contains(target));
    for target in targets {
        if matches!(target, Target::Resource(_)) && !scans.contains_key(&target) {
            term.spawn(twins::watch(term.clone(), target.clone()));
        }
        if !std::mem::replace(&mut scans.entry(target.clone()).or_default().is_running, true) {
            term.spawn(scan_and_report(term.clone(), target));
        }
    }
}

async fn scan_and_report(term: Arc<Term>, target: Target) {
    let error = within_timeout(scan(&term, &target)).await.err().map(|error| error.message);
    let mut scans = term.scans();
    let Some(state) = scans.get_mut(&target) else { return };
    if let (Some(error), None) = (&error, &state.error) {
        tracing::warn!("cannot scan {target} for prepared branches: {error}");
    }
    state.failing_since = error.as_ref().map(|_| state.failing_since.unwrap_or_else(Instant::now));
    (state.is_running, state.error) = (false, error);
}

async fn scan(term: &Arc<Term>, target: &Target) -> Result<(), BranchError> {
    let registration = term.participants.registration(target).map_err(BranchError::unavailable)?;
    let participant = term.participants.find(target)?;
    let listed = participant.prepared().await?;
    // A lost history can have had this leader's epoch, so even a branch that looks like its own needs a look first.
    twins::looked(term, target).await?;
    remember(term, target, &listed);
    for orphan in orphans(term, target, &*participant, listed).await? {
        if orphan_record(term, target, &orphan).is_some_and(|record| transaction::resume(term, record)) {
            tracing::warn!(xid = %orphan, "{target} holds an orphaned branch");
            reached!("the scan finds an orphaned branch");
            term.metrics.orphans.add(1);
        }
    }
    if let Some(scan) = term.scans().get_mut(target) {
        scan.has_listed = true;
    }
    let cleaned =
        participant.clean_up(&Records { term: term.clone(), target: target.clone(), registration }).await;
    cleaned.and(overdue::end_sessions(term, target, &*participant).await)
}

fn remember(term: &Term, target: &Target, listed: &[Prepared]) {
    let mut scans = term.scans();
    let Some(state) = scans.get_mut(target) else { return };
    let now = Instant::now();
    let since = |branch: &Prepared| {
        let reported = branch.age.and_then(|age| now.checked_sub(age));
        reported.or(state.prepared.get(&branch.xid).copied()).unwrap_or(now)
    };
    let ours = listed.iter().filter(|branch| term.is_responsible_for(&branch.xid));
    state.prepared = ours.map(|branch| (branch.xid.clone(), since(branch))).collect();
}

/// A listed branch may have ended in the ordinary way since. It is an orphan only if a later listing still has it.
async fn orphans(
    term: &Term,
    target: &Target,
    participant: &dyn Participant,
    listed: Vec<Prepared>,
) -> Result<Vec<Xid>, BranchError> {
    let mut suspects: Vec<Xid> = listed.into_iter().map(|branch| branch.xid).collect();
    suspects.retain(|xid| term.is_unattended(xid));
    if suspects.iter().any(|xid| term.is_lost(xid)) {
        // The cluster that the backup was taken from may still run, and finish them.
        tokio::time::sleep(RESTORED_ORPHAN_WAIT).await;
    }
    // All are asked about before the first is awaited, so that one look clears them all.
    let uncleared =
        Vec::from_iter(suspects.iter().filter(|xid| !twins::is_cleared(term, target, xid.attempt)));
    if suspects.iter().any(|xid| xid.attempt.epoch != term.epoch()) {
        // Another database may show that a sibling has committed.
        twins::await_first_looks(term).await.map_err(BranchError::unavailable)?;
    }
    for xid in uncleared {
        twins::cleared(term, target, xid.attempt).await?;
    }
    if !suspects.is_empty() {
        let again = participant.prepared().await?;
        suspects.retain(|xid| again.iter().any(|branch| branch.xid == *xid));
    }
    Ok(suspects)
}

/// A transaction of its own that finishes the orphan as its original was decided, or by presumed abort. After a restore nothing is
/// presumed, and it stays undecided. `None` leaves the branch alone.
fn orphan_record(term: &Term, found_in: &Target, xid: &Xid) -> Option<Record> {
    let find = |id| {
        let known = term.find(id).inspect_err(|error| tracing::warn!("cannot finish {xid}: {error}")).ok()?;
        Some(known.map(|known| known.with(Record::clone)).filter(|record| record.attempt == xid.attempt))
    };
    let (id, is_restored) = (TransactionId::of_orphan(xid), term.is_lost(xid));
    let original = find(&xid.transaction)?;
    let known = original.iter().flat_map(|it| &it.branches).find(|branch| branch.number == xid.branch);
    // An operator has said to leave it.
    if is_restored && find(&id)?.is_some() {
        return None;
    }
    let role = match known.map(|known| known.state) {
        Some(BranchState::Abandoned) => Role::Abandoned,
        Some(BranchState::Unused) => Role::Unused,
        _ => Role::Participant,
    };
    let recorded = match &original {
        Some(original) => Some((decision_of(presumed_outcome(Some(original.state.into()))?), role)),
        None => None,
    };
    let (state, verdict) = match (Orphan { recorded, is_lost: is_restored }).fate(Bugs::default()) {
        Fate::Leave => return None,
        Fate::InDoubt => (State::Preparing, "is from a lost history"),
        Fate::Finish(Decision::Commit) => (State::Committed, "committed"),
        Fate::Finish(Decision::Abort) if recorded.is_none() => {
            (State::Aborted, "has no record, which means abort")
        }
        Fate::Finish(Decision::Abort) if role == Role::Unused => (State::Aborted, "did not use that branch"),
        Fate::Finish(Decision::Abort) => (State::Aborted, "aborted"),
    };
    let branch = match known.filter(|known| !known.is_enlisted || state == State::Committed) {
        Some(known) => BranchRecord {
            state: BranchState::Prepared,
            ..BranchRecord::new(known.target.clone(), xid.branch, known.receipt.clone())
        },
        None => BranchRecord::new(found_in.clone(), xid.branch, None),
    };
    let mut record = Record::new(id, xid.attempt);
    record.state = state;
    record.orphan_of = Some(xid.transaction.clone());
    record.prepared_at_ms = Some(now_ms());
    record.branches.push(branch);
    record.note(format!(
        "the scan of {found_in} found a prepared branch of {}, which {verdict}",
        xid.transaction
    ));
    Some(record)
}

/// Reports each recent marker of an earlier epoch that has no record, and has the scan commit its prepared siblings.
///
/// Either somebody has committed the branch by hand, or this cluster's disks lack the last moments before its leader died. Nothing
/// tells which, so this records no fork (ForkNeedsClaim).
pub async fn adopt_unrecorded_commits(
    term: &Arc<Term>,
    target: &Target,
    table: &mut dyn MarkerTable,
) -> Result<(), BranchError> {
    let rows = twins::select_own(table, QUALIFIER_PREFIX.to_owned()).await?;
    let ended = finished::newest_ids(&term.store, RECENT_WRITES).map_err(BranchError::unavailable)?;
    let horizon = term.horizons().records;
    for xid in rows.iter().filter_map(|row| Xid::parse(row)) {
        let is_earlier = xid.attempt.origin == term.origin() && xid.attempt.epoch < term.epoch();
        if !is_earlier || !horizon.must_remember(xid.attempt.sequence) || ended.contains(&xid.transaction) {
            continue;
        }
        // An error stands for a record that is unreadable, which is reported as such.
        if [&xid.transaction, &TransactionId::of_orphan(&xid)]
            .iter()
            .any(|id| !matches!(term.find(id), Ok(None)))
        {
            continue;
        }
        let mut record =
            Record { state: State::Committed, ..Record::new(xid.transaction.clone(), xid.attempt) };
        let branch = BranchRecord::new(target.clone(), xid.branch, None);
        record.branches.push(BranchRecord { state: BranchState::Committed, is_damaged: true, ..branch });
        record.note(format!(
            "heuristic damage: {target} has committed its branch by hand, or by a decision that this cluster's disks lack"
        ));
        if transaction::resume(term, record) {
            tracing::error!(%xid, "heuristic damage: {target} has committed a branch that has no record");
        }
    }
    Ok(())
}

pub fn decision_of(outcome: Outcome) -> Decision {
    match outcome {
        Outcome::Commit => Decision::Commit,
        Outcome::Abort => Decision::Abort,
    }
}
