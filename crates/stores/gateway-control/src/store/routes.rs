//! The routes in `system`: `gateway/v1/routes/NAME` holds a [`Spec`] as JSON.

use std::collections::{BTreeMap, BTreeSet};

use etcd_machine::{Compare, CompareResult, CompareTarget, Revision, TxnRequest};
use gateway_routes::{BATCH_MAX, Protocol, Route, Spec, secrets};
use serde::Serialize;
use service_kit::{ApiError, Step, Store, ops};

use super::wire;

/// How the key of a route's row begins.
pub const PREFIX: &str = "gateway/v1/routes/";

const ROUTES_MAX: usize = 10_000;

/// What a change did to one route.
#[derive(Debug, Serialize)]
pub(crate) struct Applied {
    name: String,
    result: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Effect {
    Created,
    Replaced,
    Unchanged,
    Removed,
}

/// All routes by name, and the revision at which they were read.
pub(crate) async fn list(store: &Store) -> Result<(Revision, BTreeMap<String, Spec>), ApiError> {
    let (revision, pairs) = store.list(PREFIX).await?;
    Ok((revision, pairs.iter().map(decode).collect()))
}

pub(crate) async fn get(store: &Store, name: &str) -> Result<Option<Spec>, ApiError> {
    Ok(store.get(format!("{PREFIX}{name}")).await?.map(|pair| decode(&pair).1))
}

/// An unreadable row has its name alone, so that it can be replaced or removed.
fn decode(pair: &etcd_machine::KeyValue) -> (String, Spec) {
    let name = String::from_utf8_lossy(&pair.key[PREFIX.len()..]).into_owned();
    let bare = || Spec::from_iter([("name".to_owned(), name.clone().into())]);
    let spec = serde_json::from_slice(&pair.value).unwrap_or_else(|_| bare());
    (name, spec)
}

/// Checks routes that are to be applied together, each by itself.
pub(crate) fn validate(specs: Vec<Spec>) -> Result<Vec<(Route, Spec)>, ApiError> {
    if specs.len() > BATCH_MAX {
        return Err(ApiError::invalid(format_args!("routes: at most {BATCH_MAX} can be applied at once")));
    }
    let mut routes: Vec<(Route, Spec)> = Vec::new();
    for (index, spec) in specs.into_iter().enumerate() {
        let route = Route::parse(&spec).map_err(|error| {
            match spec.get("name").filter(|_| error.field != "name") {
                Some(name) => ApiError::invalid(format_args!("route {name}: {error}")),
                None => ApiError::invalid(format_args!("route number {}: {error}", index + 1)),
            }
        })?;
        if routes.iter().any(|(earlier, _)| earlier.name == route.name) {
            return Err(ApiError::invalid(format_args!("route {:?}: name: is given twice", route.name)));
        }
        routes.push((route, spec));
    }
    Ok(routes)
}

/// Creates or replaces all of `routes` and removes those of `doomed` in one revision, or does nothing. `permit` judges them against the stored ones.
pub(crate) async fn apply(
    store: &Store,
    routes: &[(Route, Spec)],
    doomed: &[String],
    permit: impl Fn(&BTreeMap<String, Spec>) -> Result<(), ApiError> + Sync,
) -> Result<(Revision, Vec<Applied>), ApiError> {
    // The comparison does not notice a removal, so the first plan needs fresh rows.
    store.barrier().await?;
    let plan = |store: &Store| {
        let (revision, stored) = store.range_local(&ops::prefix_range(PREFIX))?;
        let mut others: BTreeMap<String, Spec> = stored.kvs.iter().map(decode).collect();
        permit(&others)?;
        let (mut applied, mut writes) = (Vec::new(), Vec::new());
        for (route, spec) in routes {
            let old = others.remove(&route.name);
            let spec = &with_secrets(route, spec, old.as_ref())?;
            let result = match old {
                None => Effect::Created,
                Some(old) if old == *spec => Effect::Unchanged,
                Some(_) => Effect::Replaced,
            };
            if result != Effect::Unchanged {
                writes.push(ops::put(format!("{PREFIX}{}", route.name), wire::encode(spec)));
            }
            applied.push(Applied { name: route.name.clone(), result });
        }
        for name in doomed.iter().filter(|name| others.remove(*name).is_some()) {
            writes.push(ops::delete(format!("{PREFIX}{name}")));
            applied.push(Applied { name: name.clone(), result: Effect::Removed });
        }
        check_together(routes, &others)?;
        if writes.is_empty() {
            return Ok(Step::Answer(applied));
        }
        let request =
            TxnRequest { compare: vec![none_written_after(revision)], success: writes, failure: Vec::new() };
        Ok(Step::Write(request, applied))
    };
    store.step(PREFIX, plan).await
}

/// The route as it is to be stored: with the secrets of `old` in the place of its placeholders.
fn with_secrets(route: &Route, given: &Spec, old: Option<&Spec>) -> Result<Spec, ApiError> {
    let invalid = |error| ApiError::invalid(format_args!("route {:?}: {error}", route.name));
    let mut spec = given.clone();
    secrets::restore(&mut spec, old).map_err(invalid)?;
    if spec != *given {
        // A restored value may use a variable that the new route no longer sets.
        Route::parse(&spec).map_err(invalid)?;
    }
    Ok(spec)
}

/// Returns the revision of the removal; `None` if there is no such route.
pub(crate) async fn remove(store: &Store, name: &str) -> Result<Option<Revision>, ApiError> {
    let key = format!("{PREFIX}{name}");
    let request = TxnRequest {
        compare: vec![ops::absent(key.clone())],
        success: Vec::new(),
        failure: vec![ops::delete(key)],
    };
    let (revision, response) = store.txn(request).await?;
    Ok((!response.succeeded).then_some(revision))
}

pub(crate) fn hosts_of(routes: &[(Route, Spec)]) -> BTreeSet<&str> {
    routes.iter().flat_map(|(route, _)| &route.hosts).map(String::as_str).collect()
}

/// Refuses two routes that match the same requests.
fn check_together(new: &[(Route, Spec)], others: &BTreeMap<String, Spec>) -> Result<(), ApiError> {
    if new.len() + others.len() > ROUTES_MAX {
        return Err(ApiError::invalid(format_args!("routes: a cluster has at most {ROUTES_MAX}")));
    }
    let hosts = hosts_of(new);
    let shares_a_host = |spec: &&Spec| Route::hosts_of(spec).iter().any(|host| hosts.contains(host.as_str()));
    let others: Vec<Route> =
        others.values().filter(shares_a_host).filter_map(|spec| Route::parse(spec).ok()).collect();
    let all = others.iter().chain(new.iter().map(|(route, _)| route));
    let mut taken: BTreeMap<_, Vec<&Route>> = BTreeMap::new();
    for route in all.filter(|route| route.protocol != Protocol::Tcp) {
        let Some(claim) = route.claim() else { continue };
        for host in &route.hosts {
            let rivals = taken.entry((host, claim)).or_default();
            if let Some(first) = rivals.iter().find(|rival| rival.shares_a_listener_with(route)) {
                let (name, first) = (&route.name, &first.name);
                let path = claim.2.unwrap_or(if route.path.is_empty() { "/" } else { &route.path });
                return Err(ApiError::conflict(format_args!(
                    "route {name:?}: host: the route {first:?} already has the host {host} and the path {path}"
                )));
            }
            rivals.push(route);
        }
    }
    Ok(())
}

fn none_written_after(revision: Revision) -> Compare {
    let range_end = ops::prefix_end(PREFIX.as_bytes());
    Compare { range_end, ..ops::compare(PREFIX, CompareResult::Less, CompareTarget::Mod(revision + 1)) }
}
