//! What `althing fallback` needs of a keyspace: its shards' records, its ports' view of the fallback, and single keys to compare.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::FuturesUnordered;
use redis_machine::fallback::{LinkState, PortReport, Record, Report, Step};
use redis_machine::{Batch, DbKey, DumpedKey, Request, slot_of};
use rpc::{Codec, Method};
use service_kit::{ApiError, Host};
use sim_hooks::planted;
use types::{NodeId, Wire};

use super::RdbKeyspace;
use crate::cut_off::{Fallbacks, RememberedFallback};
use crate::reply::Reply;
use crate::shard::Mode;

/// Asks a member's port about the fallback. A member that cannot serve one declines.
pub const FALLBACK_LINK: Method<FallbackQuery, PortReport> =
    Method::new("redis.fallback_link", Codec::WIRE, Codec::WIRE);

/// The request of [`FALLBACK_LINK`].
#[derive(Debug)]
pub struct FallbackQuery {
    /// The keyspace's name.
    pub keyspace: String,
    /// Whether to ask the fallback for its offset through the log. It reports that every second by itself.
    pub is_urgent: bool,
}

types::wire_fields! {
    FallbackQuery { keyspace, is_urgent }
}

impl FallbackQuery {
    /// How long a port waits for the fallback to confirm.
    pub const WAIT: Duration = Duration::from_secs(3);

    /// The reports of the members that can serve a fallback. Once one says that it is current, the others are not waited for.
    pub fn ask_all<'a>(&'a self, host: &'a Host) -> BoxFuture<'a, Vec<PortReport>> {
        let ask = move |member: NodeId| async move {
            match member.0 == host.member_id() {
                true => host.rpc().call_local(&FALLBACK_LINK, self).await,
                false => host.rpc().call(member, &FALLBACK_LINK, self, 2 * Self::WAIT).await,
            }
        };
        let mut calls = FuturesUnordered::from_iter(host.members().into_iter().map(|member| ask(member.id)));
        Box::pin(async move {
            let mut reports = Vec::new();
            while LinkState::among(&reports) != LinkState::Current
                && let Some(answer) = calls.next().await
            {
                // Without a report the fallback counts as not current, which forbids a switch and deletes nothing.
                match answer {
                    Ok(report) => reports.push(report),
                    Err(error) => tracing::debug!(%error, "a member does not report on the fallback"),
                }
            }
            reports
        })
    }
}

impl RdbKeyspace<'_> {
    /// Takes a step in every shard, and returns the first shard's record.
    ///
    /// # Errors
    /// A shard refuses, or does not answer.
    pub fn change_fallback<'a>(&'a self, step: &'a Step) -> BoxFuture<'a, Result<Record, ApiError>> {
        Box::pin(async move {
            if self.layout.reshard.is_some() && matches!(step, Step::Fence { .. } | Step::Seal(_)) {
                return Err(ApiError::conflict("the keyspace is being resharded"));
            }
            let steps = (0..self.layout.shard_count()).map(|shard| self.change_fallback_in(shard, step));
            let mut records = try_join_all(steps).await?;
            let mut first = records.swap_remove(0);
            // An import that was cut short may have left the shards at different positions.
            first.imported.retain(|position| records.iter().all(|other| other.imported.contains(position)));
            if matches!(step, Step::Register(_) | Step::Remove | Step::Seal(_) | Step::Release(_)) {
                self.remember_fallback(&first).await?;
            }
            Ok(first)
        })
    }

    /// Those of `keys` that exist, with every write that was acknowledged before this call.
    ///
    /// # Errors
    /// A shard refuses, or does not answer.
    pub fn dump_keys(&self, keys: Vec<DbKey>) -> BoxFuture<'_, Result<Vec<DumpedKey>, ApiError>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for DbKey { db, key } in keys {
            groups.entry((self.layout.map.shard_of(slot_of(&key)), db)).or_default().push(key);
        }
        Box::pin(async move {
            let mut dumped = Vec::new();
            for ((shard, db), names) in groups {
                let mut batch = Batch { db, shard: self.layout.position(shard), ..Batch::default() };
                for name in &names {
                    batch.commands.push(&[b"DUMP", name]);
                    batch.commands.push(&[b"PEXPIRETIME", name]);
                }
                let outcome = self.link(shard).run(&mut Request::Batch(batch), Mode::Read).await?;
                let mut replies = &outcome.replies[..];
                for name in names {
                    let value = take_reply(&mut replies)?;
                    let expires_ms = take_reply(&mut replies)?.count().map(u64::cast_signed);
                    if let Reply::Text(payload) = value {
                        dumped.push(DumpedKey { db, name, expires_ms, payload: payload.into() });
                    }
                }
            }
            Ok(dumped)
        })
    }

    /// After a switch the server is meant to follow no more, so deleting the keyspace cuts nothing off.
    async fn remember_fallback(&self, record: &Record) -> Result<(), ApiError> {
        let group = self.keyspace.groups.first().map(|group| group.id);
        let server = record.server.as_ref().filter(|_| !record.is_sealed());
        let fallback = server.map(|server| RememberedFallback { address: server.address.clone(), group });
        Fallbacks(self.keyspaces).set(&self.keyspace.name, fallback).await.map_err(ApiError::unavailable)
    }

    async fn change_fallback_in(&self, shard: usize, step: &Step) -> Result<Record, ApiError> {
        planted!(SwitchSkipsFence => let step = if matches!(step, Step::Fence { .. } | Step::Seal(_)) { &Step::Inspect } else { step });
        let outcome = self.link(shard).run(&mut Request::Fallback(step.clone()), Mode::Log).await?;
        let report = Report::from_bytes(outcome.replies.into()).map_err(ApiError::unavailable)?;
        report.error.map_or(Ok(report.record), |error| Err(ApiError::conflict(error)))
    }
}

fn take_reply(replies: &mut &[u8]) -> Result<Reply, ApiError> {
    match Reply::decode(replies) {
        Ok(Reply::Error(error)) => Err(ApiError::conflict(error)),
        Ok(reply) => Ok(reply),
        Err(_) => Err(ApiError::unavailable("a shard has not answered for every key")),
    }
}
