//! What the leader reports about open transactions and prepared branches.

use std::collections::BTreeMap;
use std::time::Duration;

use serving::health::{Condition, Report};
use serving::prometheus::{Text, quoted};
use transaction_contract::operation::Target;
use transaction_contract::row::now_ms;

use crate::overdue;
use crate::term::Term;

const LIST_OPEN: &str = "althing tx list --open";

/// As in the alert on prepared branches.
pub const PREPARED_AGE_MAX: Duration = Duration::from_secs(30);
/// A scan that has failed for this long needs an operator.
const FAILING_FOR_MAX: Duration = Duration::from_secs(15);

/// A member without a term reports none.
pub fn write(term: Option<&Term>, text: &mut Text) {
    let open = term.map(Term::open_transactions).unwrap_or_default();
    let unfinished = open.iter().filter(|live| !live.record().is_finished()).count();
    text.gauge("althing_transactions_open", "Transactions that have not finished.", unfinished);
    text.gauge(
        "althing_transactions_heuristic",
        "Transactions with heuristic damage that no operator has acknowledged.",
        open.iter().filter(|live| live.record().needs_operator()).count()
            + term.map_or(0, |term| term.unreadable().len()),
    );
    transaction_outbox::write_metrics(term.map(|term| &*term.outbox), text);
    let name = "althing_transaction_oldest_prepared_seconds";
    text.family(name, "gauge", "Age of a participant's oldest prepared branch; 0 if it has none.");
    for (target, age) in term.map(oldest_prepared).unwrap_or_default() {
        text.sample(name, &label(&target), age.as_secs_f64());
    }
    let name = "althing_transaction_scan_failing";
    text.family(name, "gauge", "1 if the last recovery scan of a participant failed.");
    for (target, scan) in term.map(|term| term.scans().clone()).unwrap_or_default() {
        text.sample(name, &label(&target), u8::from(scan.error.is_some()));
    }
}

/// Shows a condition only to the users of its resource. Others read that a resource `what`.
pub(crate) fn for_users_of(target: &Target, condition: Condition, what: &str) -> Condition {
    match target {
        Target::Resource(name) => condition.for_readers("resources", name, format!("a resource {what}")),
        Target::Keyspace(_) | Target::Outbox => condition,
    }
}

/// What an operator has to act on.
pub fn report_health(term: &Term, report: &mut Report) {
    let damaged = term.open_transactions().iter().filter(|live| live.record().needs_operator()).count();
    if damaged > 0 {
        let cause = format!("transactions that may not have ended alike everywhere: {damaged}");
        report.add(Condition::critical("transaction_damage", cause, LIST_OPEN).about("transaction", ""));
    }
    if let Some(id) = term.unreadable().first() {
        let cause = format!("the record of transaction {id} is unreadable");
        report.add(
            Condition::critical("transaction_unreadable", cause, format!("althing tx show {id}"))
                .about("transaction", "")
                .for_root("the record of a transaction is unreadable")
                .with_public_advice(LIST_OPEN),
        );
    }
    for (target, scan) in term.scans().iter().filter(|(target, _)| matches!(target, Target::Resource(_))) {
        if scan.failing_since.is_some_and(|since| since.elapsed() > FAILING_FOR_MAX) {
            let what = "cannot be scanned, so its orphaned branches stay prepared";
            let condition = Condition::warning(
                "resource_scan_failing",
                format!("{target} {what}"),
                "althing resource list",
            );
            report.add(for_users_of(target, condition, what));
        }
    }
    transaction_outbox::report_health(&term.outbox, report);
    overdue::report_health(term, report);
    for (target, age) in oldest_prepared(term).into_iter().filter(|(_, age)| *age > PREPARED_AGE_MAX) {
        report.add(stays_prepared(term, &target, age));
    }
}

/// It names the oldest such transaction, to `root`.
fn stays_prepared(term: &Term, target: &Target, age: Duration) -> Condition {
    let open = term.open_transactions();
    let waiting = open.iter().filter_map(|live| {
        let record = live.record();
        let waits = record.pending().any(|branch| branch.target == *target);
        Some((record.prepared_at_ms.filter(|_| waits)?, record.id.to_string()))
    });
    let oldest = waiting.min().map(|(_, id)| id);
    let (which, advice) = match &oldest {
        Some(id) => (format!("transaction {id}"), format!("althing tx show {id}")),
        None => ("a transaction".to_owned(), LIST_OPEN.to_owned()),
    };
    let seconds = age.as_secs();
    let cause = format!("{which} is stuck: {target} has kept its branch prepared for {seconds} s");
    Condition::warning("branch_stays_prepared", cause, advice)
        .about("transaction", &oldest.unwrap_or_default())
        .for_root(format!("a transaction is stuck: a branch has stayed prepared for {seconds} s"))
        .with_public_advice(LIST_OPEN)
}

/// From the scans, and from the records for participants that cannot be listed or reached.
fn oldest_prepared(term: &Term) -> BTreeMap<Target, Duration> {
    let mut oldest = BTreeMap::new();
    for (target, scan) in term.scans().iter() {
        oldest.insert(
            target.clone(),
            scan.prepared.values().min().map_or(Duration::ZERO, |since| since.elapsed()),
        );
    }
    for live in term.open_transactions() {
        let record = live.record();
        let Some(since_ms) = record.prepared_at_ms else { continue };
        let age = Duration::from_millis(now_ms().saturating_sub(since_ms));
        for branch in record.pending() {
            let oldest = oldest.entry(branch.target.clone()).or_default();
            *oldest = age.max(*oldest);
        }
    }
    oldest
}

fn label(target: &Target) -> String {
    format!("participant={}", quoted(&target.to_string()))
}
