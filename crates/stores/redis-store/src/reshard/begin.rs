//! Checks a request to begin or cancel a reshard, and records it in the catalog.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use keyspaces::{Catalog, DEFAULT, Keyspace, KeyspaceError, Keyspaces};
use redis_machine::reshard::Layout;
use service_kit::Host;
use types::Wire;

use super::steps::{ShardError, check_owners};
use crate::layout::layout_of;
use crate::link::Link;
use crate::model::RedisModel;
use crate::shard::RunError;

/// Why a reshard does not begin, or is not cancelled.
#[derive(Debug, thiserror::Error)]
pub enum ReshardError {
    /// Another one is not done.
    #[error("keyspace {name:?} is already being resharded from {from} to {to} shards")]
    Running {
        /// The keyspace.
        name: String,
        /// Its shards before.
        from: u32,
        /// Its shards afterwards.
        to: usize,
    },
    /// There is nothing to cancel.
    #[error("keyspace {0:?} is not being resharded")]
    NotRunning(String),
    /// The keyspace has another model.
    #[error("keyspace {0:?} is not a Redis keyspace; only those can be resharded")]
    NotRedis(String),
    /// This keyspace cannot have that many shards.
    #[error("{0}")]
    Impossible(String),
    /// The catalog refuses, or is not available.
    #[error(transparent)]
    Keyspace(#[from] KeyspaceError),
}

/// A ready Redis keyspace and its layout, with every change that was acknowledged before this call.
///
/// # Errors
/// There is none of that name, or group 0 is not available.
pub fn current_layout<'a>(
    keyspaces: &'a Keyspaces,
    name: &'a str,
) -> BoxFuture<'a, Result<(Keyspace, Layout), ReshardError>> {
    Box::pin(async move {
        let catalog = keyspaces.current_catalog().await?;
        let keyspace = match catalog.keyspace(name) {
            None if name == DEFAULT => return Err(ReshardError::NotRedis(name.to_owned())),
            None => return Err(KeyspaceError::NotFound(name.to_owned()).into()),
            Some(keyspace) if !keyspace.is_ready() => keyspaces.locate_current(name).await?.keyspace,
            Some(keyspace) => keyspace.clone(),
        };
        let layout = layout_of(&keyspace).ok_or_else(|| ReshardError::NotRedis(name.to_owned()))?;
        Ok((keyspace, layout))
    })
}

/// Begins to reshard the keyspace `name`, unless it has `shards` even shards. Returns its layout.
///
/// # Errors
/// [`ReshardError`]. Nothing has changed, unless the [`KeyspaceError`] says so.
pub fn begin_reshard<'a>(
    host: &'a Host,
    keyspaces: &'a Keyspaces,
    name: &'a str,
    shards: usize,
) -> BoxFuture<'a, Result<Layout, ReshardError>> {
    Box::pin(async move {
        let (keyspace, _) = current_layout(keyspaces, name).await?;
        let current = check(&keyspace, shards)?;
        if !current.is_cluster() && shards > 1 {
            check_one_database(host, keyspaces, &keyspace).await?;
        }
        if current.epoch > 0 && !is_as_asked(&keyspace, &current, shards) {
            check_owners(host, keyspaces, &keyspace, &current)
                .await
                .map_err(|error| refusal(name, &error))?;
        }
        let has_begun = AtomicBool::new(false);
        let begin = |catalog: &Catalog, members: &[_]| {
            let layout = catalog.keyspace(name).and_then(|keyspace| {
                check(keyspace, shards).ok().filter(|layout| !is_as_asked(keyspace, layout, shards))
            });
            has_begun.store(layout.is_some(), Ordering::Relaxed);
            let Some(mut layout) = layout else { return Ok(catalog.clone()) };
            let grown = match shards.checked_sub(layout.map.shard_count()) {
                Some(added) => catalog.add_shards(name, added as u32, members)?,
                None => catalog.clone(),
            };
            // With one shard, both scopes mean the same.
            let grown = match layout.map.shard_count() == 1 {
                true => grown.with_default_option(name, RedisModel::MAXMEMORY_SCOPE_OPTION, "keyspace")?,
                false => grown,
            };
            layout.begin(shards);
            grown.with_layout(name, layout.to_bytes().to_vec())
        };
        let catalog = keyspaces.update_catalog(begin).await?;
        let keyspace = catalog.keyspace(name).ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
        match layout_of(keyspace) {
            Some(layout) if has_begun.into_inner() => Ok(layout),
            _ => check(keyspace, shards),
        }
    })
}

/// Cancels the reshard of the keyspace `name`, and returns its layout. The reshard ends once the slots on their way have arrived.
///
/// # Errors
/// [`ReshardError`]. Nothing has changed, unless the [`KeyspaceError`] says so.
pub fn cancel_reshard<'a>(
    keyspaces: &'a Keyspaces,
    name: &'a str,
) -> BoxFuture<'a, Result<Layout, ReshardError>> {
    Box::pin(async move {
        current_layout(keyspaces, name).await?;
        let running =
            |catalog: &Catalog| layout_of(catalog.keyspace(name)?).filter(|it| it.reshard.is_some());
        let cancel = |catalog: &Catalog, _: &[_]| {
            let Some(mut layout) = running(catalog) else { return Ok(catalog.clone()) };
            layout.cancel();
            let next = catalog.with_layout(name, layout.to_bytes().to_vec())?;
            next.truncate_shards(name, layout.group_count() as u32)
        };
        running(&keyspaces.update_catalog(cancel).await?)
            .ok_or_else(|| ReshardError::NotRunning(name.to_owned()))
    })
}

/// A cancelled reshard leaves uneven shards, and asking again evens them out. Those of an `auto` keyspace are uneven on purpose.
fn is_as_asked(keyspace: &Keyspace, layout: &Layout, shards: usize) -> bool {
    layout.map.shard_count() == shards && (layout.map.is_even() || RedisModel::is_elastic(&keyspace.options))
}

fn check(keyspace: &Keyspace, shards: usize) -> Result<Layout, ReshardError> {
    let name = &keyspace.name;
    let layout = layout_of(keyspace).ok_or_else(|| ReshardError::NotRedis(name.clone()))?;
    if let Some(reshard) = &layout.reshard {
        return Err(ReshardError::Running {
            name: name.clone(),
            from: reshard.shards_before,
            to: reshard.wanted.shard_count(),
        });
    }
    if !(1..=keyspaces::SHARDS_MAX).contains(&shards) {
        return Err(ReshardError::Impossible(format!(
            "the number of shards must be from 1 to {}, not {shards}",
            keyspaces::SHARDS_MAX
        )));
    }
    if shards < RedisModel::AUTO_SHARDS_MIN as usize && RedisModel::is_elastic(&keyspace.options) {
        return Err(ReshardError::Impossible(format!(
            "keyspace {name:?} chooses its own shards; end that with `althing keyspace update {name} --set shards=fixed`"
        )));
    }
    Ok(layout)
}

fn refusal(name: &str, error: &ShardError) -> ReshardError {
    let message = format!("keyspace {name:?} cannot be resharded: {error}");
    match error {
        ShardError::Inconsistent(_) => ReshardError::Impossible(message),
        ShardError::Silent(..) | ShardError::Unreadable(..) => KeyspaceError::Unavailable(message).into(),
    }
}

/// A Redis Cluster has only database 0. The shard checks this again, at the moment that counts.
async fn check_one_database(
    host: &Host,
    keyspaces: &Keyspaces,
    keyspace: &Keyspace,
) -> Result<(), ReshardError> {
    let unavailable = |error: RunError| {
        KeyspaceError::Unavailable(format!("keyspace {:?} does not answer: {error}", keyspace.name))
    };
    let link = Link::new(host, keyspaces, keyspace, 0, None);
    let keys = link.current_summary().await.map_err(unavailable)?.statistics.keys;
    match (1..keys.len()).find(|db| keys[*db].0 > 0) {
        Some(db) => Err(ReshardError::Impossible(format!(
            "keyspace {:?} has keys in database {db}, but a keyspace with shards has only database 0",
            keyspace.name
        ))),
        None => Ok(()),
    }
}
