//! What the leader reports about open transactions and prepared branches.

use std::collections::BTreeMap;
use std::time::Duration;

use serving::health::{Condition, Report};
use serving::prometheus::{Text, quoted};

use crate::operation::Target;
use crate::outbox;
use crate::overdue;
use crate::record::now_ms;
use crate::term::Term;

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
    outbox::write_metrics(term.map(|term| &term.outbox), text);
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

/// What an operator has to act on.
pub fn report_health(term: &Term, report: &mut Report) {
    let damaged = term.open_transactions().iter().filter(|live| live.record().needs_operator()).count();
    if damaged > 0 {
        let cause = format!("transactions that may not have ended alike everywhere: {damaged}");
        report.add(
            Condition::critical("transaction_damage", cause, "althing tx list --open")
                .about("transaction", ""),
        );
    }
    if let Some(id) = term.unreadable().first() {
        let cause = format!("the record of transaction {id} is unreadable");
        report.add(
            Condition::critical("transaction_unreadable", cause, format!("althing tx show {id}"))
                .about("transaction", ""),
        );
    }
    for (target, scan) in term.scans().iter().filter(|(target, _)| matches!(target, Target::Resource(_))) {
        if scan.failing_since.is_some_and(|since| since.elapsed() > FAILING_FOR_MAX) {
            let cause = format!("{target} cannot be scanned, so its orphaned branches stay prepared");
            report.add(Condition::warning("resource_scan_failing", cause, "althing resource list"));
        }
    }
    outbox::report_health(term, report);
    overdue::report_health(term, report);
    for (target, age) in oldest_prepared(term).into_iter().filter(|(_, age)| *age > PREPARED_AGE_MAX) {
        report.add(stays_prepared(term, &target, age));
    }
}

/// It names the oldest such transaction that belongs to no user.
fn stays_prepared(term: &Term, target: &Target, age: Duration) -> Condition {
    let open = term.open_transactions();
    let unowned = open.iter().filter_map(|live| {
        let record = live.record();
        let waits = record.user.is_none() && record.pending().any(|branch| branch.target == *target);
        Some((record.prepared_at_ms.filter(|_| waits)?, record.id.to_string()))
    });
    let oldest = unowned.min().map(|(_, id)| id);
    let (which, advice) = match &oldest {
        Some(id) => (format!("transaction {id}"), format!("althing tx show {id}")),
        None => ("a transaction".to_owned(), "althing tx list --open".to_owned()),
    };
    let cause = format!("{which} is stuck: {target} has kept its branch prepared for {} s", age.as_secs());
    Condition::warning("branch_stays_prepared", cause, advice)
        .about("transaction", &oldest.unwrap_or_default())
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
