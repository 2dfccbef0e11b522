//! The servers that have followed a keyspace, and that a restore or a deletion has cut off.
//!
//! A shard knows its fallback, and forgets it with its data. So a cluster record names each fallback too, with the group that it follows.
//! The fallback is cut off once the keyspace no longer begins with that group: after a restore, a deletion, or the loss of a memory-only
//! keyspace's data.
//!
//! Not here: a fallback that is behind, and which other followers have lost their keyspace (`redis-port`).

use futures_util::future::{BoxFuture, join_all};
use keyspaces::{Catalog, Feature, GroupId, KeyspaceError, Keyspaces};
use rpc::{Codec, Method};
use service_kit::Host;
use serving::health::Condition;
use types::{NodeId, Wire};

use crate::shard::TIMEOUT;

/// Asks a member for the addresses of the plain followers that it had when this keyspace was deleted.
pub const ORPHANED_FOLLOWERS: Method<String, Vec<String>> =
    Method::new("redis.orphaned_followers", Codec::WIRE, Codec::WIRE);

const RECORD: &str = "redis-fallbacks";

/// The cluster's record of its fallbacks.
#[derive(Clone, Copy, Debug)]
pub struct Fallbacks<'a>(pub &'a Keyspaces);

/// What the cluster remembers of one keyspace's fallback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RememberedFallback {
    /// `HOST:PORT`.
    pub address: String,
    /// The first shard of the keyspace that it has followed; `None` if that was in another cluster.
    pub group: Option<GroupId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    keyspace: String,
    /// `None` once the operator has removed it, or switched to it.
    fallback: Option<RememberedFallback>,
}

types::wire_fields! {
    RememberedFallback { address, group }
    Row { keyspace, fallback }
}

impl<'a> Fallbacks<'a> {
    /// Records an operator's choice. Before cluster version 8 nothing is stored.
    ///
    /// # Errors
    /// Group 0 is not available. The change may still take effect.
    pub fn set(
        self,
        keyspace: &str,
        fallback: Option<RememberedFallback>,
    ) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        self.write(Row { keyspace: keyspace.to_owned(), fallback }, true)
    }

    /// Records a fallback that was set before version 8, or in the cluster that this one was restored from. It never overrides
    /// [`set`](Fallbacks::set), because a server that was removed goes on trying to connect.
    ///
    /// # Errors
    /// As for `set`.
    pub fn adopt(
        self,
        keyspace: &str,
        fallback: RememberedFallback,
    ) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        self.write(Row { keyspace: keyspace.to_owned(), fallback: Some(fallback) }, false)
    }

    /// One condition for each fallback that is cut off, as far as this member has applied group 0.
    ///
    /// # Errors
    /// Group 0's state cannot be read.
    pub fn cut_off(self) -> Result<Vec<Condition>, KeyspaceError> {
        let (_, rows) = self.read()?;
        if rows.iter().all(|row| row.fallback.is_none()) {
            return Ok(Vec::new());
        }
        // After the rows, so that it has every group that they name.
        let (_, catalog) = self.0.stored_catalog()?;
        Ok(rows.iter().filter_map(|row| row.condition(first_group(&catalog, &row.keyspace))).collect())
    }

    fn read(self) -> Result<(u64, Vec<Row>), KeyspaceError> {
        let record = self.0.record(RECORD)?;
        if record.generation == 0 {
            return Ok((0, Vec::new()));
        }
        let rows = Vec::from_bytes(record.bytes).map_err(|error| {
            KeyspaceError::Unavailable(format!("the record of fallbacks is damaged: {error}"))
        })?;
        Ok((record.generation, rows))
    }

    fn write(self, row: Row, overrides: bool) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        Box::pin(async move {
            if !self.0.has(Feature::RememberedFallbacks) || self.0.is_read_only() {
                return Ok(());
            }
            // A write that loses has applied the winner's, so the next read is newer.
            loop {
                let (generation, mut rows) = self.read()?;
                match rows.iter_mut().find(|known| known.keyspace == row.keyspace) {
                    Some(_) if !overrides => return Ok(()),
                    Some(known) => *known = row.clone(),
                    None => rows.push(row.clone()),
                }
                if self.0.set_record(RECORD, generation, rows.to_bytes()).await? {
                    return Ok(());
                }
            }
        })
    }
}

impl Row {
    /// `current` is the keyspace's first shard, if the keyspace exists.
    fn condition(&self, current: Option<GroupId>) -> Option<Condition> {
        let (name, RememberedFallback { address, group }) = (&self.keyspace, self.fallback.as_ref()?);
        let (why, first_step) = match current {
            None => ("was deleted", "restore the keyspace; then "),
            Some(_) if current != *group => ("was restored, or has begun anew", ""),
            Some(_) => return None,
        };
        let cause = format!(
            "the fallback {address} is cut off, because the Redis keyspace {name} {why}; it keeps its old data, and gets no more writes"
        );
        let advice = format!(
            "{first_step}`althing fallback set redis://{address} --keyspace {name} --save fallback-{name}.rdb` saves that data and connects it again, and `althing fallback remove --keyspace {name}` gives it up"
        );
        Some(Condition::warning("fallback_cut_off", cause, advice).in_keyspace(name))
    }
}

/// The condition of a plain follower at `address`, whose keyspace `name` does not exist.
pub fn orphaned_follower(name: &str, address: &str) -> Condition {
    let cause = format!("the follower {address} is cut off, because the Redis keyspace {name} was deleted");
    let advice = format!(
        "it connects again, and loses its old data, once `althing snapshot restore SOURCE --keyspace {name}` or `althing keyspace create` brings the keyspace back; REPLICAOF NO ONE at that server keeps the data"
    );
    Condition::warning("follower_cut_off", cause, advice).in_keyspace(name)
}

/// The conditions of all servers that are cut off from the keyspace `name`, after every change that was acknowledged before this call.
///
/// # Errors
/// Group 0 is not available.
pub fn cut_off_from<'a>(
    host: &'a Host,
    keyspaces: &'a Keyspaces,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<Condition>, KeyspaceError>> {
    Box::pin(async move {
        let is_deleted = keyspaces.current_catalog().await?.keyspace(name).is_none();
        let mut conditions = Fallbacks(keyspaces).cut_off()?;
        conditions.retain(|condition| condition.keyspace.as_deref() == Some(name));
        if is_deleted {
            // A member that is late is asked all the same, and its `doctor` names what it misses now.
            keyspaces.await_gone(name).await;
            let members = host.members();
            let calls = Vec::from_iter(members.iter().map(|member| orphans_at(host, member.id, name)));
            conditions.extend(join_all(calls).await.iter().flatten().map(|it| orphaned_follower(name, it)));
        }
        Ok(conditions)
    })
}

/// A member that is down has no followers, and one of release 0.8.0 cannot tell.
async fn orphans_at(host: &Host, member: NodeId, name: &str) -> Vec<String> {
    let (rpc, name) = (host.rpc(), name.to_owned());
    let answer = match member.0 == host.member_id() {
        true => rpc.call_local(&ORPHANED_FOLLOWERS, &name).await,
        false if rpc.is_connected(member) => rpc.call(member, &ORPHANED_FOLLOWERS, &name, TIMEOUT).await,
        false => return Vec::new(),
    };
    answer.unwrap_or_else(|error| {
        tracing::debug!(%error, %member, "a member does not name the followers of a deleted keyspace");
        Vec::new()
    })
}

fn first_group(catalog: &Catalog, name: &str) -> Option<GroupId> {
    Some(catalog.keyspace(name)?.groups.first()?.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fallback_is_cut_off_unless_its_group_is_still_there_or_it_was_given_up() {
        let row = |group| Row {
            keyspace: "shop".to_owned(),
            fallback: Some(RememberedFallback { address: "old:6379".to_owned(), group }),
        };
        let (own, other) = (Some(GroupId(3)), Some(GroupId(4)));
        assert_eq!(row(own).condition(own), None);
        assert_eq!(Row { fallback: None, ..row(own) }.condition(None), None);
        for (followed, current, why) in [
            (own, other, "was restored"),
            (None, own, "was restored"),
            (own, None, "was deleted"),
            (None, None, "was deleted"),
        ] {
            let condition = row(followed).condition(current).unwrap();
            assert!(condition.cause.contains(why), "{condition:?}");
            assert!(
                condition.advice.contains("fallback set redis://old:6379 --keyspace shop"),
                "{condition:?}"
            );
        }
    }
}
