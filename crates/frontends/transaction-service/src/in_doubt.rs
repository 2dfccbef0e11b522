//! Lists and resumes the transactions and the topics' messages that were open at a fork.
//!
//! A topic is resumed as a whole, since its messages keep their order. Streams and lists are inside the cluster, and are not held.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Deserialize;
use service_kit::fork::{OpenWork, ResumeAction, WorkInDoubt};
use service_kit::outbox::{Destination, Queued};
use service_kit::{ApiError, StoreError, ops};

use crate::live::{Live, Resolution};
use crate::outbox::set_aside;
use crate::participant::BranchError;
use crate::record::{Record, State};
use crate::routes::Coordinator;
use crate::rows;
use crate::term::{Known, Term};
use crate::xid::TransactionId;

const TRANSACTION: &str = "tx/";
const TOPIC: &str = "topic/";

enum Work {
    Transaction(Arc<Live>),
    Topic(Destination),
}

/// The part of a message's row that tells in which history it was published.
#[derive(Deserialize)]
struct MessageRow {
    origin: u64,
}

impl OpenWork for Coordinator {
    fn in_doubt(&self) -> Result<Vec<String>, ApiError> {
        let term = self.current_term()?;
        let mut names = Vec::new();
        for live in term.open_transactions() {
            let record = live.record();
            names.extend(is_in_doubt(&term, &record).then(|| format!("{TRANSACTION}{}", record.id)));
        }
        let mut destinations: BTreeSet<_> = term.outbox.backlogs().into_keys().collect();
        destinations.extend(term.outbox.set_aside_counts().keys().map(|it| it.destination()));
        for destination in &destinations {
            if let Destination::Topic(topic) = destination
                && has_held_messages(&term, destination)?
            {
                names.push(format!("{TOPIC}{topic}"));
            }
        }
        Ok(names)
    }

    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError> {
        let term = self.current_term()?;
        let (state, needs_decision) = match find(&term, name)? {
            None => return Ok(None),
            Some(Work::Topic(_)) => ("undelivered messages".to_owned(), false),
            Some(Work::Transaction(live)) => {
                let record = live.record();
                let state = match decision(&record) {
                    None => "undecided",
                    Some(Resolution::Commit) => "committing",
                    Some(_) => "rolling back",
                };
                let targets: Vec<_> = record.pending().map(|branch| branch.target.to_string()).collect();
                (format!("{state} in {}", targets.join(", ")), decision(&record).is_none())
            }
        };
        Ok(Some(WorkInDoubt { name: name.to_owned(), state, needs_decision }))
    }

    fn resume<'a>(&'a self, name: &'a str, action: ResumeAction) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let term = self.current_term()?;
            match find(&term, name)?.ok_or_else(|| ApiError::conflict("another request has resumed it"))? {
                Work::Transaction(live) => resume_transaction(&live, action).await,
                Work::Topic(_) if matches!(action, ResumeAction::Rollback | ResumeAction::Forget) => Err(
                    ApiError::conflict("its messages are committed; `althing tx outbox discard` drops them"),
                ),
                Work::Topic(topic) => {
                    Ok(term.store.write(vec![ops::put(rows::resumed(&topic), "")]).await.map(drop)?)
                }
            }
        })
    }
}

impl Coordinator {
    fn current_term(&self) -> Result<Arc<Term>, ApiError> {
        self.leader.term().ok_or_else(|| ApiError::unavailable("no leader is ready"))
    }
}

/// Refuses to deliver a message that is in doubt.
pub fn check_message(term: &Term, queued: &Queued) -> Result<(), BranchError> {
    if queued.origin != term.origin()
        && is_held(term, &queued.message.destination).map_err(BranchError::unavailable)?
    {
        return Err(BranchError::unavailable(
            "the next message is in doubt since the cluster went back in time; see `althing fork list`",
        ));
    }
    Ok(())
}

fn find(term: &Term, name: &str) -> Result<Option<Work>, ApiError> {
    if let Some(topic) = name.strip_prefix(TOPIC) {
        let topic = Destination::Topic(topic.to_owned());
        return Ok(has_held_messages(term, &topic)?.then_some(Work::Topic(topic)));
    }
    let id = name.strip_prefix(TRANSACTION).and_then(|id| TransactionId::try_from(id.to_owned()).ok());
    let Some(id) = id else { return Ok(None) };
    Ok(match term.find(&id)? {
        Some(Known::Open(live)) if is_in_doubt(term, &live.record()) => Some(Work::Transaction(live)),
        _ => None,
    })
}

fn is_in_doubt(term: &Term, record: &Record) -> bool {
    record.is_held || (record.state == State::Preparing && record.attempt.origin != term.origin())
}

/// What its remaining branches are to do, if that was settled before the fork.
fn decision(record: &Record) -> Option<Resolution> {
    let commits = (record.state == State::Committed) != record.is_overridden;
    record.state.outcome().map(|_| if commits { Resolution::Commit } else { Resolution::Rollback })
}

async fn resume_transaction(live: &Live, action: ResumeAction) -> Result<(), ApiError> {
    let decided = decision(&live.record());
    let resolution = match action {
        ResumeAction::Continue | ResumeAction::IgnoreFork => {
            decided.ok_or_else(|| ApiError::conflict("it may have ended either way, and needs a decision"))?
        }
        ResumeAction::Commit => Resolution::Commit,
        ResumeAction::Rollback => Resolution::Rollback,
        ResumeAction::Forget => Resolution::Forget,
    };
    if resolution != Resolution::Forget && decided.is_some_and(|decided| decided != resolution) {
        return Err(ApiError::conflict(
            "it was decided the other way; only `althing tx resolve --force` overrides that",
        ));
    }
    let verdict = live.order(resolution, true, "an operator".to_owned()).await;
    verdict.ok_or(StoreError::Unknown)?.map_err(ApiError::conflict)
}

/// Whether messages from before the fork would be in doubt at this destination.
fn is_held(term: &Term, destination: &Destination) -> Result<bool, StoreError> {
    let resumed_at = term.store.get_local(rows::resumed(destination))?.map_or(0, |row| row.mod_revision);
    Ok(matches!(destination, Destination::Topic(_)) && resumed_at < term.store.in_doubt_below()?)
}

/// An unreadable message is not delivered anyway, and the relay reports it.
fn has_held_messages(term: &Term, topic: &Destination) -> Result<bool, StoreError> {
    if !is_held(term, topic)? {
        return Ok(false);
    }
    let oldest = term.store.page_local(ops::prefix_range(rows::messages_of(topic)), 1)?;
    let (_, legacy) = term.store.range_local(&ops::prefix_range(rows::OUTBOX))?;
    let mut legacy = legacy.kvs.iter().flat_map(rows::decode::<Queued>);
    Ok(oldest.iter().flat_map(rows::decode::<MessageRow>).any(|row| row.origin != term.origin())
        || set_aside::has_other_origin(term, topic)?
        || legacy.any(|it| it.origin != term.origin() && it.message.destination == *topic))
}
