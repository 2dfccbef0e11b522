//! Describes the unfinished transactions of dtm's API as open work.

use std::sync::Arc;

use etcd_machine::{Need, Scope, Verb};
use http::Request;
use saga_core::{Status, Transaction};
use serde_json::json;
use service_kit::work::{
    Work, WorkAction, WorkFilter, WorkKind, WorkListing, WorkSource, WorkState, WorkVerb, fork_id,
};
use service_kit::{ApiError, Identity, json};
use serving::http::Body;
use serving::routes::Outcome;
use sim_hooks::planted;

use crate::error::DtmError;
use crate::in_doubt::{self, PREFIX};
use crate::outlet::to_api;
use crate::queries::SCAN_MAX;
use crate::records::{self, OPEN, Records};
use crate::routes::Dtm;

/// The sagas, in the listing of open work.
pub const WORK: WorkSource = WorkSource { name: "sagas", kind: WorkKind::Saga, model: None };

pub(crate) async fn answer(dtm: Arc<Dtm>, caller: Identity, request: Request<Body>) -> Outcome {
    let filter = WorkFilter::of(&request);
    let records = Records(dtm.host.system()?);
    records.0.barrier().await?;
    let listing = serving::spawn_blocking(move || list(&records, &caller, &filter));
    Ok(json::ok(&listing.await.map_err(ApiError::unavailable)?.map_err(to_api)?))
}

fn list(records: &Records, caller: &Identity, filter: &WorkFilter) -> Result<WorkListing, DtmError> {
    let is_own = caller.filter_in(Scope::Sagas, Verb::Write)?;
    let is_root = caller.allows(&[Need::Root])?;
    let mut gids = match &filter.name {
        Some(name) => Vec::from_iter(name.strip_prefix(PREFIX).map(str::to_owned)),
        None => records.gids_local(OPEN, "", 0)?.1,
    };
    gids.retain(|gid| gid.starts_with(&filter.prefix) && is_own(gid));
    let mut listing = WorkListing { more: gids.len() > SCAN_MAX, ..WorkListing::default() };
    for gid in gids.iter().take(SCAN_MAX) {
        let record = match records.load_local(gid) {
            Ok(Some(record)) if !record.transaction.status.is_final() => record,
            Ok(_) => continue,
            Err(error) => {
                listing.lacks(format!("saga {gid}"), error.to_string());
                continue;
            }
        };
        let saga = &record.transaction;
        let is_held = records.is_in_doubt(&record)?;
        planted!(HeldSagaLooksActive => let is_held = false);
        listing.work.push(match is_held {
            true => describe(saga).held_by_fork(
                &fork_id(&records.0)?,
                &in_doubt::progress(saga),
                saga.needs_decision(),
                is_root,
            ),
            false => describe(saga),
        });
    }
    Ok(filter.apply(listing))
}

/// Unless a fork holds it.
pub(crate) fn state(saga: &Transaction) -> WorkState {
    if saga.last_failure().is_some() { WorkState::Failing } else { WorkState::Active }
}

fn describe(saga: &Transaction) -> Work {
    let action = |verb, route: &str, effect| {
        WorkAction::post(
            verb,
            &format!("{}{route}", api_types::saga::PREFIX),
            json!({ "gid": saga.gid }),
            effect,
        )
    };
    let retry = action(WorkVerb::Retry, "resetNextCronTime", "Its failed calls are repeated now.");
    let stop = action(WorkVerb::Forget, "forceStop", "It is marked as failed. None of its steps is undone.");
    Work {
        state: state(saga),
        owner: saga.owner.clone(),
        age_ms: Some(records::now().saturating_sub(saga.created_at)),
        actions: saga.is_retrying().then_some(retry).into_iter().chain([stop]).collect(),
        ..Work::new(WorkKind::Saga, format!("{PREFIX}{}", saga.gid), &saga.gid, &waits_for(saga))
    }
}

fn waits_for(saga: &Transaction) -> String {
    let calls = saga.pending().into_iter().map(|target| saga.callback(target));
    let worst = calls.max_by_key(|call| call.retry.as_ref().map(|retry| retry.doublings));
    match worst.map(|call| (&call.url, &call.retry)) {
        Some((url, Some(retry))) => format!("{url}: {}", retry.last_error),
        Some((url, None)) if saga.status != Status::Prepared => format!("its call to {url}"),
        _ => "its client to submit or abort it".to_owned(),
    }
}
