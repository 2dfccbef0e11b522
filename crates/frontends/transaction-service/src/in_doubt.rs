//! Lists and resumes the transactions and the topics' messages that were open at a fork.
//!
//! The orphaned branches of one attempt are listed and resumed together, under the name of the first.
//! A topic is resumed as a whole, since its messages keep their order. Streams and lists are inside the cluster, and are not held.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use service_kit::fork::{BranchInDoubt, OpenWork, PendingScan, ResumeAction, WorkInDoubt};
use service_kit::outbox::Destination;
use service_kit::{ApiError, StoreError};
use transaction_contract::operation::Target;
use transaction_contract::xid::TransactionId;
use transaction_outbox::held::{self, TOPIC, has_held_messages};
use transaction_recovery::{Decision, Evidence, Order, Refusal};

use crate::evidence::{self, Findings};
use crate::live::{Live, Resolution};
use crate::record::{BranchRecord, BranchState, Record, State};
use crate::recovery::decision_of;
use crate::routes::Coordinator;
use crate::rows;
use crate::term::{Known, Term};

pub const TRANSACTION: &str = "tx/";

enum Work {
    Transaction(Arc<Live>),
    Topic(Destination),
}

impl OpenWork for Coordinator {
    fn in_doubt(&self) -> Result<Vec<String>, ApiError> {
        let term = self.current_term()?;
        let (mut names, mut attempts) = (Vec::new(), BTreeSet::new());
        for live in term.open_transactions() {
            let record = live.record();
            if term.is_in_doubt(&record) && attempts.insert(record.attempt) {
                names.push(format!("{TRANSACTION}{}", record.id));
            }
        }
        let mut destinations: BTreeSet<_> = term.outbox.backlogs().into_keys().collect();
        destinations.extend(term.outbox.set_aside_counts().keys().map(|it| it.destination()));
        for destination in &destinations {
            if let Destination::Topic(topic) = destination
                && has_held_messages(&term.outbox, destination)?
            {
                names.push(format!("{TOPIC}{topic}"));
            }
        }
        Ok(names)
    }

    fn pending_scans(&self) -> Result<Vec<PendingScan>, ApiError> {
        let term = self.current_term()?;
        pending_scans(&term)
    }

    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError> {
        let term = self.current_term()?;
        let work = match find(&term, name)? {
            None => return Ok(None),
            Some(Work::Topic(_)) => {
                WorkInDoubt { state: "undelivered messages".to_owned(), ..WorkInDoubt::default() }
            }
            Some(Work::Transaction(live)) => describe_transaction(&live.record()),
        };
        Ok(Some(WorkInDoubt { name: name.to_owned(), ..work }))
    }

    fn resume<'a>(&'a self, name: &'a str, action: ResumeAction) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let term = self.current_term()?;
            match find(&term, name)?.ok_or_else(|| ApiError::conflict("another request has resumed it"))? {
                Work::Transaction(live) => resume_transaction(&term, &live, action).await,
                Work::Topic(_) if matches!(action, ResumeAction::Rollback | ResumeAction::Forget) => Err(
                    ApiError::conflict("its messages are committed; `althing tx outbox discard` drops them"),
                ),
                Work::Topic(topic) => held::resume(&term.outbox, &topic).await,
            }
        })
    }
}

impl Coordinator {
    fn current_term(&self) -> Result<Arc<Term>, ApiError> {
        self.leader.term().ok_or_else(|| ApiError::unavailable("no leader is ready"))
    }
}

/// The participants that have not been read since the fork.
pub fn pending_scans(term: &Term) -> Result<Vec<PendingScan>, ApiError> {
    let mut pending = BTreeMap::new();
    for target in term.participants.targets()? {
        match term.scans().get(&target) {
            Some(scan) if scan.has_listed => {}
            scan => drop(pending.insert(target, scan.and_then(|scan| scan.error.clone()))),
        }
    }
    for live in term.open_transactions() {
        let record = live.record();
        match &record.findings {
            Some(findings) => {
                pending.extend(
                    findings.unread.iter().map(|(target, error)| (target.clone(), Some(error.to_string()))),
                );
            }
            None if term.is_in_doubt(&record) => {
                for branch in record.pending() {
                    pending.entry(branch.target.clone()).or_default();
                }
            }
            None => {}
        }
    }
    let scan = |(target, error)| match target {
        Target::Resource(resource) => PendingScan { resource, error },
        other => PendingScan { resource: other.to_string(), error },
    };
    Ok(pending.into_iter().map(scan).collect())
}

fn find(term: &Term, name: &str) -> Result<Option<Work>, ApiError> {
    if let Some(topic) = name.strip_prefix(TOPIC) {
        let topic = Destination::Topic(topic.to_owned());
        return Ok(has_held_messages(&term.outbox, &topic)?.then_some(Work::Topic(topic)));
    }
    let id = name.strip_prefix(TRANSACTION).and_then(|id| TransactionId::try_from(id.to_owned()).ok());
    let Some(id) = id else { return Ok(None) };
    Ok(match term.find(&id)? {
        Some(Known::Open(live)) if term.is_in_doubt(&live.record()) => Some(Work::Transaction(live)),
        _ => None,
    })
}

pub fn describe_transaction(record: &Record) -> WorkInDoubt {
    let branches = record.known_branches();
    let is_open = |it: &&BranchRecord| it.state.is_pending() || it.state == BranchState::Unknown;
    let open: Vec<_> = branches.iter().filter(is_open).map(|branch| branch.target.to_string()).collect();
    let mut state = record.orphan_of.as_ref().map(|id| format!("{id}: ")).unwrap_or_default();
    let decision = evidence_of(record).decision();
    state += match decision {
        None => "undecided",
        Some(Decision::Commit) => "committing",
        Some(Decision::Abort) => "rolling back",
    };
    if !open.is_empty() {
        state += &format!(" in {}", open.join(", "));
    }
    if let Some(target) = record.findings.as_ref().and_then(Findings::committed_in) {
        state += &format!("; {target} has committed");
    }
    let shown = |branch: &BranchRecord| BranchInDoubt {
        target: branch.target.to_string(),
        state: String::from_utf8_lossy(&rows::encode(&branch.state)).replace('"', ""),
    };
    let branches = branches.iter().map(shown).collect();
    WorkInDoubt { state, needs_decision: decision.is_none(), branches, ..WorkInDoubt::default() }
}

fn evidence_of(record: &Record) -> Evidence {
    let findings = record.findings.as_ref();
    Evidence {
        decided: record.state.outcome().or_else(|| findings?.outcome()).map(decision_of),
        is_overridden: record.is_overridden,
        has_committed_branch: findings.and_then(Findings::committed_in).is_some(),
        ..Evidence::default()
    }
}

/// Reads the participants once more, and refuses to undo half of a commit that the record lacks.
pub async fn check_order(term: &Term, live: &Live, is_rollback: bool) -> Result<Findings, ApiError> {
    let findings = evidence::examine(term, live).await?;
    match findings.committed_in() {
        Some(target) if is_rollback && live.record().state != State::Committed => {
            Err(ApiError::conflict(format_args!("it has committed in {target}, so it cannot be rolled back")))
        }
        _ => Ok(findings),
    }
}

async fn resume_transaction(term: &Term, live: &Live, action: ResumeAction) -> Result<(), ApiError> {
    let findings = check_order(term, live, action == ResumeAction::Rollback).await?;
    let attempt = live.record().attempt;
    let is_owner_at_work = term.ancestry.relatives().is_at_work(attempt.origin, term.clocks().uptime);
    let evidence = Evidence {
        is_incomplete: !findings.unread.is_empty(),
        is_owner_at_work,
        ..evidence_of(&live.record())
    };
    let check = |order| match evidence.check(order) {
        Ok(Decision::Commit) => Ok(Resolution::Commit),
        Ok(Decision::Abort) => Ok(Resolution::Rollback),
        Err(refusal) => Err(ApiError::conflict(explain(refusal, &findings))),
    };
    let resolution = match action {
        ResumeAction::Continue | ResumeAction::IgnoreFork => check(Order::Continue)?,
        ResumeAction::Commit => check(Order::End(Decision::Commit))?,
        ResumeAction::Rollback => check(Order::End(Decision::Abort))?,
        ResumeAction::Forget => Resolution::Forget,
    };
    let mut siblings = term.open_transactions();
    siblings.retain(|sibling| {
        let record = sibling.record();
        record.attempt == attempt && term.is_in_doubt(&record)
    });
    for sibling in siblings {
        let verdict = sibling.order(resolution, true, "an operator".to_owned()).await;
        verdict.ok_or(StoreError::Unknown)?.map_err(ApiError::conflict)?;
    }
    Ok(())
}

fn explain(refusal: Refusal, findings: &Findings) -> String {
    const FORCE: &str = "only `althing tx resolve --force` overrides that";
    match refusal {
        Refusal::Undecided => "it may have ended either way, and needs a decision".to_owned(),
        Refusal::Contradicted => format!("it was decided the other way; {FORCE}"),
        Refusal::OwnerAtWork => {
            "the cluster that began it still runs transactions; stop that cluster first".to_owned()
        }
        Refusal::Incomplete => {
            let (target, error) = findings.unread.first_key_value().expect("a participant is unread");
            format!("it may have committed in {target}, which cannot be read ({error}); {FORCE}")
        }
    }
}
