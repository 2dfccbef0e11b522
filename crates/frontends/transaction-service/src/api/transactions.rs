//! `/althing/v1/transactions`: running transactions, in one shot or step by step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Identity};
use tokio::sync::oneshot;
use tokio::time::Instant;
use transaction_contract::operation::{Action, Concurrency, Fields, Operation, Output, ProtocolName, Target};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::raw_json::Json;
use transaction_contract::xid::{CHOSEN_BYTES_MAX, TransactionId, digest};

use super::enlist::{self, Enlist};
use super::join::{self, find_attempt, find_for_step};
use super::message::{Call, Reply};
use super::{fingerprint, own_id, view};
use crate::limits::{
    BRANCHES_MAX, CHAIN_WAIT_MAX, OPERATIONS_MAX, STORED_RESULT_BYTES_MAX, TIMEOUT_DEFAULT, TIMEOUT_MAX,
};
use crate::live::{Begun, Commit, Inbox, Live, Resolution, Step};
use crate::parts::Intent;
use crate::record::{Record, Role, State};
use crate::term::{Admission, Known, Term};
use crate::transaction;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline, extend("required" = ["operations"]))]
pub struct Create {
    /// Makes a repetition safe: it gets the first outcome. Each user has its own ids; another request with the same id gets 422.
    #[serde(default, deserialize_with = "own_id::read_chosen")]
    #[schemars(with = "Option<String>", length(min = 1, max = CHOSEN_BYTES_MAX))]
    id: Option<TransactionId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<Fields>", length(min = 1, max = OPERATIONS_MAX))]
    operations: Vec<Operation>,
    #[serde(default)]
    protocol: ProtocolName,
    #[serde(default)]
    concurrency: Concurrency,
    // The fields from here on are no part of the fingerprint.
    /// The transaction aborts if it is undecided after this long; by default, 30 s.
    #[serde(skip_serializing)]
    #[schemars(range(min = 1, max = TIMEOUT_MAX.as_millis() as u64))]
    timeout_ms: Option<u64>,
    /// An aborted transaction whose age this one keeps.
    #[serde(skip_serializing, default, deserialize_with = "own_id::read_named")]
    #[schemars(with = "Option<String>")]
    retry_of: Option<TransactionId>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Begin {
    /// Databases to enlist at once, which saves a request for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    enlist: Vec<String>,
    #[serde(default)]
    protocol: ProtocolName,
    #[serde(default)]
    concurrency: Concurrency,
    /// The transaction aborts if it is undecided after this long; by default, 30 s.
    #[schemars(range(min = 1, max = TIMEOUT_MAX.as_millis() as u64))]
    timeout_ms: Option<u64>,
    /// An aborted transaction whose age this one keeps.
    #[serde(default, deserialize_with = "own_id::read_named")]
    #[schemars(with = "Option<String>")]
    retry_of: Option<TransactionId>,
    /// Of all transactions that a user begins with this id, at most one commits. A second waits for the first, and aborts it only if it is silent. The steps take the id in the answer.
    #[serde(default, deserialize_with = "own_id::read_chosen")]
    #[schemars(with = "Option<String>", length(min = 1, max = CHOSEN_BYTES_MAX))]
    id: Option<TransactionId>,
    // Clients that share one type with the one-shot request may send this empty.
    #[serde(default)]
    #[schemars(skip)]
    operations: Vec<Operation>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Operations {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<Fields>", length(max = OPERATIONS_MAX))]
    operations: Vec<Operation>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Closing {
    /// Up to 64 KiB, which later tries under the same `id` get. Without an `id`, it is not stored.
    result: Option<Json>,
    /// For each branch that the client has prepared, by its `xid`: the value that its `prepare` statements have returned, or an empty text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    votes: BTreeMap<String, String>,
    /// The `xid` of each offered branch that the client has not begun.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unused: Vec<String>,
    // Clients that share one type with the one-shot request may send this empty.
    #[serde(default)]
    #[schemars(skip)]
    operations: Vec<Operation>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct GivingUp {
    /// As for `commit`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unused: Vec<String>,
    /// One of the coordinator's statements has failed with a duplicate key. If that is the key of `id`, the answer is `already_committed`.
    #[serde(default)]
    duplicate: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Results {
    /// One for each operation.
    #[schemars(with = "Vec<Output>")]
    results: Vec<Json>,
}

pub async fn run(term: &Arc<Term>, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    let request: Create = call.json().await?;
    if request.operations.is_empty() {
        return Err(ApiError::invalid("a one-shot transaction needs operations"));
    }
    let deadline = Instant::now() + timeout(&request)?;
    let record = new_record(term, identity, &request)?;
    let (id, user, fingerprint) = (record.id.clone(), record.user.clone(), record.fingerprint.clone());
    let admission = match check(term, identity, &request.operations, request.protocol) {
        Ok(()) => match admit(term, record, request.id.as_ref()).await {
            Ok(admission) => admission,
            Err(refusal) => return Ok(refusal),
        },
        // A retry gets its outcome even if a resource has been removed since.
        Err(error) => {
            let first = term.find_for(user.as_deref(), &id)?;
            Admission::Duplicate(first.filter(|first| !term.is_foreign(user.as_deref(), first)).ok_or(error)?)
        }
    };
    let known = match admission {
        Admission::New(live, inbox) => {
            let commit = Some(Step::Commit(Commit { operations: request.operations, ..Commit::default() }));
            transaction::start(term, live.clone(), inbox, identity.caller.clone(), deadline, commit);
            Known::Open(live)
        }
        Admission::Duplicate(known)
            if known.with(|first| {
                first.user == user
                    && fingerprint::matches(first.fingerprint.as_deref(), fingerprint.as_deref())
            }) =>
        {
            known
        }
        // Recovery has made this record from a marker alone, so nothing tells whether the request is the same.
        Admission::Duplicate(known)
            if known.with(|first| first.fingerprint.is_none() && first.is_heuristic()) =>
        {
            known
        }
        Admission::Duplicate(_) => return Err(own_id::reused(&id)),
    };
    Ok(outcome(&known).await)
}

async fn admit(term: &Term, record: Record, chosen: Option<&TransactionId>) -> Result<Admission, Reply> {
    if let Some(id) = chosen {
        own_id::check_never_ran(term, id, &record).await?;
    }
    term.await_turn(&record.targets).await?;
    Ok(term.admit(record, chosen)?)
}

/// The coordinator assigns the id for the steps, so that no repeated request can begin the same transaction again after a failover.
pub async fn begin(term: &Arc<Term>, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    let Begin { enlist, protocol, concurrency, timeout_ms, retry_of, id, operations } = call.json().await?;
    if !operations.is_empty() {
        return Err(ApiError::invalid("begin takes no operations"));
    }
    let request = Create { id, protocol, concurrency, timeout_ms, retry_of, ..Create::default() };
    let offer = enlist::offers(call)?.unwrap_or_default();
    let begun = Begun { enlist, offer, is_voting: call.flag("votes")?, timeout: timeout(&request)? };
    let fingerprint = call.parameter("fingerprint").filter(|_| request.id.is_some()).as_deref().map(digest);
    enlist::check(term, identity, &begun.enlist, protocol)?;
    let give_up = Instant::now() + own_id::WAIT_MAX;
    let mut takeovers = 0;
    let (live, inbox) = loop {
        let record = Record { fingerprint: fingerprint.clone(), ..new_record(term, identity, &request)? };
        let earlier = match admit(term, record, request.id.as_ref()).await {
            Ok(Admission::New(live, inbox)) => break (live, inbox),
            Ok(Admission::Duplicate(earlier)) => earlier,
            Err(refusal) => return Ok(refusal),
        };
        let id = request.id.as_ref().expect("only a chosen id can be taken");
        match own_id::await_earlier(id, identity.name(), fingerprint.as_deref(), &earlier, give_up).await {
            Ok(count) => takeovers = count,
            Err(refusal) => return Ok(refusal),
        }
    };
    live.silence().takeovers = takeovers;
    match open(term, identity, &live, inbox, begun, false).await {
        Some(opened) => Ok(view::begun(&live.record(), opened)),
        None => refuse_step(&Known::Open(live)).await,
    }
}

/// Starts a step-by-step transaction. It has no branches to show if enlisting has aborted it.
async fn open(
    term: &Arc<Term>,
    identity: &Identity,
    live: &Arc<Live>,
    inbox: Inbox,
    begun: Begun,
    is_chained: bool,
) -> Option<view::Chained> {
    live.set_unused(is_chained);
    let Begun { enlist, mut offer, timeout, .. } = live.begun.get_or_init(|| begun).clone();
    let deadline = Instant::now() + timeout + if is_chained { CHAIN_WAIT_MAX } else { Duration::ZERO };
    transaction::start(term, live.clone(), inbox, identity.caller.clone(), deadline, None);
    let protocol = live.record().protocol;
    offer.retain(|name| {
        !enlist.contains(name) && enlist::check(term, identity, std::slice::from_ref(name), protocol).is_ok()
    });
    let mut enlisted = Vec::new();
    for resource in enlist {
        enlisted.push(enlist::add_branch(live, resource, Role::Owner).await?);
    }
    let mut extensions = view::Extensions { extended: true, offered: Vec::new() };
    for resource in offer {
        extensions.offered.extend(enlist::add_branch(live, resource, Role::Offer).await);
    }
    let id = live.record().id.clone();
    Some(view::Chained { id, enlisted, extensions })
}

/// Repeats the `begin` of a transaction that has committed. If that fails, the client's own `begin` will tell why.
async fn chain(
    term: &Arc<Term>,
    identity: &Identity,
    last: &Live,
    offer: Option<Vec<String>>,
) -> Option<view::Chained> {
    let request = match &*last.record() {
        Record { state: State::Committed, protocol, concurrency, .. } => {
            Create { protocol: *protocol, concurrency: *concurrency, ..Create::default() }
        }
        _ => return None,
    };
    let mut begun = last.begun.get().filter(|_| term.has_room_to_chain())?.clone();
    begun.offer = offer.unwrap_or(begun.offer);
    enlist::check(term, identity, &begun.enlist, request.protocol).ok()?;
    let record = new_record(term, identity, &request).ok()?;
    let Admission::New(live, inbox) = term.admit(record, None).ok()? else { return None };
    open(term, identity, &live, inbox, begun, true).await
}

pub async fn enlist(term: &Term, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    let Enlist { resource } = call.json().await?;
    let known = find_for_step(term, identity, id, call, Intent::Work).await?;
    if let Known::Open(live) = &known {
        enlist::check(term, identity, std::slice::from_ref(&resource), known.with(|record| record.protocol))?;
        let role = if join::joiner(identity, call).is_some() { Role::Joiner } else { Role::Owner };
        if let Some(branch) = enlist::add_branch(live, resource, role).await {
            return Ok(Reply::ok(&branch));
        }
    }
    refuse_step(&known).await
}

pub async fn execute(term: &Term, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    let Operations { operations } = call.json().await?;
    let known = find_for_step(term, identity, id, call, Intent::Work).await?;
    if let Known::Open(live) = &known {
        check(term, identity, &operations, known.with(|record| record.protocol))?;
        term.check_share(&operations.iter().map(|operation| operation.target.clone()).collect())?;
        let (reply, results) = oneshot::channel();
        live.send(Step::Execute(operations, join::joiner(identity, call), reply)).await;
        if let Ok(results) = results.await {
            return Ok(Reply::ok(&Results { results }));
        }
    }
    refuse_step(&known).await
}

/// The answer to a step of a transaction that is no longer active.
pub async fn refuse_step(known: &Known) -> Result<Reply, ApiError> {
    let reply = outcome(known).await;
    refuse_if_committed(known).map(|()| reply)
}

/// May be repeated: it takes no operations that a repetition could lose.
pub async fn commit(term: &Arc<Term>, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    let Closing { result, votes, unused, operations } = call.json().await?;
    if !operations.is_empty() {
        return Err(ApiError::invalid("commit takes no operations"));
    }
    if result.as_ref().is_some_and(|result| result.text().len() > STORED_RESULT_BYTES_MAX) {
        let message = format!("a result has at most {STORED_RESULT_BYTES_MAX} bytes");
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message));
    }
    let chains = call.flag("chain")?;
    let offer = enlist::offers(call)?;
    let (known, mut next) = (find_attempt(term, identity, id).await?, None);
    if let Known::Open(live) = &known {
        enlist::drop_unused(live, &unused)?;
        let result = result.filter(|_| live.record().id.stem().is_some());
        live.send(Step::Commit(Commit { operations, result, votes })).await;
        live.answerable().await;
        if chains {
            next = chain(term, identity, live, offer).await;
        }
    }
    Ok(known.with(|record| view::outcome_and_next(record, next)))
}

pub async fn abort(term: &Term, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    // Earlier releases read no body, so an abort takes any.
    let GivingUp { unused, duplicate } = call.json().await.unwrap_or_default();
    let known = find_for_step(term, identity, id, call, Intent::Abort).await?;
    if let Known::Open(live) = &known {
        enlist::drop_unused(live, &unused)?;
    }
    let record = known.with(Record::clone);
    let markers = match record.state {
        State::Active | State::Aborted if duplicate => own_id::find_duplicate(term, &record).await,
        _ => Ok(Vec::new()),
    };
    let is_taken = markers.as_ref().is_ok_and(|markers| !markers.is_empty());
    if let Known::Open(live) = &known {
        // The reason tells the owner, if this request is a joined service's.
        if is_taken {
            let reason = BranchError::new(ErrorKind::Rejected, own_id::KEY_IS_TAKEN);
            live.abort(BranchError { id_taken: true, ..reason }).await;
        }
        live.order(Resolution::Rollback, false, "the client".to_owned()).await;
        live.answerable().await;
    }
    let markers = markers?;
    let record = known.with(Record::clone);
    if is_taken && record.is_without_effect() {
        // A joined service may be another user's, so it gets no result.
        return own_id::refuse_duplicate(
            term,
            &record,
            if join::joiner(identity, call).is_some() { &[] } else { &markers },
        );
    }
    let reply = if record.is_heuristic() || record.is_duplicate() || record.state != State::Aborted {
        view::outcome(&record)
    } else {
        Reply::ok(&view::summary(&record))
    };
    refuse_if_committed(&known).map(|()| reply)
}

async fn outcome(known: &Known) -> Reply {
    if let Known::Open(live) = known {
        live.answerable().await;
    }
    known.with(view::outcome)
}

fn refuse_if_committed(known: &Known) -> Result<(), ApiError> {
    known.with(|record| match record.state {
        State::Committed => {
            Err(ApiError::conflict(format_args!("transaction {} has committed", record.client_id())))
        }
        _ => Ok(()),
    })
}

fn timeout(request: &Create) -> Result<Duration, ApiError> {
    let timeout = request.timeout_ms.map_or(TIMEOUT_DEFAULT, Duration::from_millis);
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        return Err(ApiError::invalid(format_args!("the time-out must be between 1 ms and {TIMEOUT_MAX:?}")));
    }
    Ok(timeout)
}

fn new_record(term: &Term, identity: &Identity, request: &Create) -> Result<Record, ApiError> {
    let attempt = term.next_attempt();
    let id = match &request.id {
        Some(id) if !request.operations.is_empty() => id.clone(),
        Some(id) => id.stem_for(identity.name()).for_attempt(attempt).in_history(term.ancestry.history()),
        None => TransactionId::assigned(attempt).in_history(term.ancestry.history()),
    };
    let mut record = Record::new(id, attempt);
    (record.protocol, record.concurrency) = (request.protocol, request.concurrency);
    record.user = identity.name().map(str::to_owned);
    if !record.id.is_reserved() {
        record.fingerprint =
            Some(fingerprint::of_request(request) + &fingerprint::of_numbers(&request.operations));
    }
    record.targets = request.operations.iter().map(|operation| operation.target.clone()).collect();
    record.note("began");
    if let Some(id) = request.id.as_ref().filter(|id| **id != record.id) {
        record.note(format!("its client calls it {id}"));
    }
    // The first try may have left no record, if the leader changed. The retry then simply starts young.
    if let Some(id) = &request.retry_of
        && let Some(first) = term.find_for(identity.name(), id)?
        && first.with(|first| first.user == record.user && first.state == State::Aborted)
    {
        record.timestamp = first.with(|first| first.timestamp);
        record.note(format!("took the age of {id}"));
    }
    Ok(record)
}

/// Refuses operations that could never run, before any of them does.
fn check(
    term: &Term,
    identity: &Identity,
    operations: &[Operation],
    protocol: ProtocolName,
) -> Result<(), ApiError> {
    if operations.len() > OPERATIONS_MAX {
        return Err(ApiError::invalid(format_args!("a request has at most {OPERATIONS_MAX} operations")));
    }
    let targets: BTreeSet<_> = operations.iter().map(|operation| &operation.target).collect();
    if targets.len() > BRANCHES_MAX {
        return Err(ApiError::invalid(format_args!("a transaction has at most {BRANCHES_MAX} participants")));
    }
    for operation in operations {
        if let Action::Publish(publication) = &operation.action {
            term.outbox.admit(identity, publication)?;
        }
    }
    for target in targets.into_iter().filter(|target| **target != Target::Outbox) {
        let participant = term.participants.find_for(identity, target)?;
        for operation in operations.iter().filter(|operation| operation.target == *target) {
            participant
                .admit(&operation.action, protocol.into())
                .map_err(|error| ApiError::invalid(error.at(target)))?;
        }
    }
    Ok(())
}
