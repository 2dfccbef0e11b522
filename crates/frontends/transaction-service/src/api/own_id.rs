//! Keeps an id that a client has chosen from committing twice.
//!
//! A one-shot request runs under that id. Each `begin` gets an id of its own instead, which starts with the stem of the client's.
//! The records answer a repetition, and later the id's own row does. Where they are lost, the id's key in each database refuses it.

use std::time::Duration;

use http::StatusCode;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use service_kit::ApiError;
use sim_hooks::{planted, reached};
use tokio::time::{Instant, sleep_until, timeout_at};
use transaction_contract::marker_table;
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, ErrorKind, Prepared, within_timeout};
use transaction_contract::xid::{TransactionId, Xid};

use super::message::Reply;
use super::{fingerprint, view};
use crate::evidence::{self, cannot_tell, lost_outcome};
use crate::live::{Live, Silence};
use crate::record::{BranchRecord, Record, State};
use crate::term::{Known, Term};

/// How long a `begin` waits for an earlier attempt. The libraries give up on a member after 7 s.
pub const WAIT_MAX: Duration = Duration::from_secs(5);

/// An attempt without a step for this long may be taken over. The libraries send a heartbeat each second. The time doubles with each
/// takeover, so that slow work without a heartbeat gets through too.
const SILENCE_MIN: Duration = Duration::from_secs(3);

pub const KEY_IS_TAKEN: &str = "a database has the key of this id";

/// Reads the field `id`.
pub fn read_chosen<'d, D: Deserializer<'d>>(input: D) -> Result<Option<TransactionId>, D::Error> {
    Option::<String>::deserialize(input)?
        .as_deref()
        .map(TransactionId::chosen)
        .transpose()
        .map_err(Error::custom)
}

/// Reads a field that refers to a transaction.
pub fn read_named<'d, D: Deserializer<'d>>(input: D) -> Result<Option<TransactionId>, D::Error> {
    Option::<String>::deserialize(input)?
        .as_deref()
        .map(TransactionId::named)
        .transpose()
        .map_err(Error::custom)
}

pub fn reused(id: &TransactionId) -> ApiError {
    let message = format!("the id {id} belongs to a different request");
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "id_reused", message)
}

/// Refuses an id without a record that may have run all the same. `record` is that of the new attempt.
pub async fn check_never_ran(term: &Term, id: &TransactionId, record: &Record) -> Result<(), Reply> {
    let user = record.user.as_deref();
    let known = term.find_for(user, id)?;
    if known.as_ref().is_some_and(|known| !term.is_foreign(user, known)) {
        return Ok(());
    }
    // A `begin` has none yet. Each of its branches waits for the look.
    let mut targets: Vec<Target> =
        record.targets.iter().filter(|it| **it != Target::Outbox).cloned().collect();
    for target in &targets {
        evidence::await_look(term, target).await.map_err(|error| cannot_tell(target, &error))?;
    }
    if !term.may_lack_records() {
        return Ok(());
    }
    let stem = record.own_stem();
    let mut names = Vec::from_iter(stem.clone());
    if record.id.stem().is_some() {
        targets = term.participants.targets()?;
    } else {
        // A one-shot request without a key shows only by its plain id, which another user may have chosen too.
        names.extend(user.map(|owner| id.of_owner(owner)));
        names.extend(known.is_none().then(|| id.clone()));
    }
    for name in &names {
        let Some((target, trace)) = evidence::find_lost_run(term, name, targets.clone()).await? else {
            continue;
        };
        let state = if trace.has_committed { "committed" } else { "prepared" };
        let cause = format!("it was {state} in {target} before the cluster went back in time");
        return Err(match stem.as_ref() == Some(name) && trace.has_committed {
            true => view::committed_without_record(record, &cause),
            false => lost_outcome(format_args!("{cause}")).into(),
        });
    }
    Ok(())
}

/// Waits until the earlier attempt at an id has aborted, and returns the count of takeovers. Otherwise it returns the answer to the
/// new `begin`.
pub async fn await_earlier(
    id: &TransactionId,
    user: Option<&str>,
    work: Option<&str>,
    earlier: &Known,
    give_up: Instant,
) -> Result<u32, Reply> {
    let is_other_work = |record: &Record| {
        let first = record.fingerprint.as_deref();
        // A record that recovery has made from a marker names no user.
        let is_other_user = record.user.as_deref() != user && !record.is_heuristic();
        record.id.stem().is_none()
            || is_other_user
            || (first.is_some() && work.is_some() && !fingerprint::matches(first, work))
    };
    if earlier.with(is_other_work) {
        return Err(reused(id).into());
    }
    if let Known::Open(live) = earlier {
        reached!("a begin meets an open attempt at its id");
        let ended = async {
            tokio::select! {
                () = live.answerable() => {}
                () = take_over_when_silent(id, live) => live.answerable().await,
            }
        };
        if timeout_at(give_up, ended).await.is_err() {
            let message = format!("another attempt at {id} is still running; repeat the request");
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "in_progress", message).into());
        }
        if live.record().is_without_effect() {
            return Ok(live.silence().takeovers);
        }
    }
    Err(earlier.with(|record| match record.state {
        State::Committed if !record.is_heuristic() => view::already_committed(record),
        _ => view::outcome(record),
    }))
}

async fn take_over_when_silent(id: &TransactionId, live: &Live) {
    let takeovers = live.silence().takeovers;
    let patience = SILENCE_MIN.saturating_mul(2u32.saturating_pow(takeovers));
    loop {
        planted!(SecondTryNeverWaits => break);
        let Silence { since, .. } = *live.silence();
        let due = since.unwrap_or_else(Instant::now) + patience;
        if due <= Instant::now() {
            break;
        }
        sleep_until(due).await;
    }
    reached!("a second try takes over from a silent attempt");
    live.silence().takeovers = takeovers + 1;
    let reason = format!("{id} was begun again, and this attempt had been silent for {patience:?}");
    live.abort(BranchError::new(ErrorKind::Conflict, reason)).await;
}

/// Finds out whether it was the id's key that has stopped a client's statement. Returns the markers of the attempt that has committed.
///
/// # Errors
/// The outcome is unknown: a database does not answer, or another attempt is prepared there and may yet commit.
pub async fn find_duplicate(term: &Term, record: &Record) -> Result<Vec<Xid>, ApiError> {
    let Some(stem) = &record.id.stem() else { return Ok(Vec::new()) };
    let search = async |target: &Target| {
        let participant = term.participants.find(target)?;
        let Some(table) = participant.marker_table() else { return Ok(Vec::new()) };
        // In this order, a branch that commits meanwhile is not missed.
        let prepared = participant.prepared().await?;
        let committed = marker_table::committed(table.await?, stem).await?;
        let is_rival = |it: &Prepared| stem.covers(&it.xid.transaction) && it.xid.attempt != record.attempt;
        match committed.is_empty() && prepared.iter().any(is_rival) {
            true => Err(BranchError::unavailable("another attempt is prepared there")),
            false => Ok(committed),
        }
    };
    let mut verdict = Ok(Vec::new());
    for BranchRecord { target, .. } in record.known_branches() {
        match within_timeout(search(&target)).await {
            Ok(markers) if markers.is_empty() => {}
            Ok(markers) => {
                reached!("an application finds the key of its id taken");
                return Ok(markers);
            }
            Err(error) => verdict = Err(cannot_tell(&target, &error)),
        }
    }
    verdict
}

/// The answer to a client that has met these markers, with the result if their record is still there.
pub fn refuse_duplicate(term: &Term, attempt: &Record, markers: &[Xid]) -> Result<Reply, ApiError> {
    for marker in markers {
        // Once its marker is packed, an attempt shows only by the row that dates its key.
        let id = match marker.transaction.stem().filter(|_| marker.transaction.is_key()) {
            Some(stem) => stem.for_attempt(marker.attempt).in_history(term.ancestry.history()),
            None => marker.transaction.clone(),
        };
        if let Some(known) = term.find(&id)?
            && known.with(|record| record.state == State::Committed && !record.is_heuristic())
        {
            return Ok(known.with(view::already_committed));
        }
    }
    Ok(view::committed_without_record(attempt, KEY_IS_TAKEN))
}
