//! What a port reads from a shard besides commands and summaries. These calls need no session.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::{GroupId, Keyspaces};
use redis_machine::fallback::Record;
use redis_machine::reshard::{Report, SlotSet, Step};
use redis_machine::{Commands, Occupancy, Request};
use rpc::{Codec, Declined, Method};
use service_kit::Host;
use types::Wire;

use super::Link;
use super::route::Replica;
use crate::shard::publish::serving_replica;
use crate::shard::{Mode, RunError, Shard, Summary};

const COUNT_SUBSCRIBERS: Method<CountSubscribers, Bytes> =
    Method::new("redis.count_subscribers", Codec::WIRE, Codec::WIRE);
const FALLBACK_RECORD: Method<GroupId, Record> =
    Method::new("redis.fallback_record", Codec::WIRE, Codec::WIRE);
const GAUGES: Method<GroupId, Gauges> = Method::new("redis.gauges", Codec::WIRE, Codec::WIRE);

/// What `INFO` and memcached's `stats` need beyond a [`Summary`], whose encoding the last release must decode.
#[derive(Clone, Copy, Debug)]
pub struct Gauges {
    /// What the shard holds besides keys.
    pub occupancy: Occupancy,
    /// The size at which the quota or its members' memory stops the shard; 0 if neither does.
    pub limit_bytes: u64,
}

struct CountSubscribers {
    group: GroupId,
    command: Commands,
    left_out: Vec<u64>,
}

types::wire_fields! {
    CountSubscribers { group, command, left_out }
    Gauges { occupancy, limit_bytes }
}

/// Answers the other members, until this one stops.
pub(crate) fn serve_queries(host: &Host, keyspaces: &Keyspaces) {
    let serving = keyspaces.clone();
    host.serve_peers(&COUNT_SUBSCRIBERS, move |query: CountSubscribers| {
        let shard = serving_replica(&serving, query.group);
        async move { Ok::<_, Declined>(query.run(&shard?).await?) }
    });
    let serving = keyspaces.clone();
    host.serve_peers(&FALLBACK_RECORD, move |group| {
        let shard = serving_replica(&serving, group);
        async move { Ok::<_, Declined>(shard?.inspect(|state| Record::clone(state.fallback())).await) }
    });
    let serving = keyspaces.clone();
    host.serve_peers(&GAUGES, move |group| {
        let shard = serving_replica(&serving, group);
        async move { Ok::<_, Declined>(Gauges::of(&shard?).await) }
    });
}

impl Gauges {
    /// For a shard whose host has answered no [`Link::gauges`].
    pub fn estimated_from(summary: &Summary) -> Gauges {
        Gauges { occupancy: Occupancy::default(), limit_bytes: summary.quota_bytes }
    }

    async fn of(shard: &Shard) -> Gauges {
        let limits = [shard.quota_bytes(), shard.allowance_bytes().unwrap_or(0)];
        let limit_bytes = limits.into_iter().filter(|limit| (1..u64::MAX).contains(limit)).min().unwrap_or(0);
        Gauges { occupancy: shard.inspect(|state| state.occupancy()).await, limit_bytes }
    }
}

impl CountSubscribers {
    async fn run(&self, shard: &Shard) -> Result<Bytes, RunError> {
        shard.barrier().await?;
        Ok(shard.inspect(|state| state.count_subscribers(&self.command, &self.left_out)).await.into())
    }
}

impl Link {
    /// [`StateGuard::count_subscribers`](redis_machine::StateGuard::count_subscribers), with every subscription that was confirmed
    /// before this call.
    ///
    /// # Errors
    /// The shard is not available.
    pub fn count_subscribers(
        &self,
        command: Commands,
        left_out: Vec<u64>,
    ) -> BoxFuture<'_, Result<Bytes, RunError>> {
        let query = CountSubscribers { group: self.group, command, left_out };
        Box::pin(async move {
            match self.replica().await? {
                Replica::Local(shard) => query.run(&shard).await,
                Replica::Remote(remote) => remote.query(&COUNT_SUBSCRIBERS, &query).await,
            }
        })
    }

    /// The slots that the shard owns during a reshard, with every step that was committed before this call.
    ///
    /// # Errors
    /// The shard is not available.
    pub fn owned_slots(&self) -> BoxFuture<'_, Result<SlotSet, RunError>> {
        Box::pin(async move {
            if let Some(shard) = self.local() {
                shard.barrier().await?;
                return Ok(shard.inspect(|state| state.owned_slots()).await);
            }
            // Every release answers this step, which changes nothing.
            let replies = self.run(&mut Request::Reshard(Step::Inspect), Mode::Log).await?.replies;
            let report = Report::from_bytes(replies.into());
            report.map(|report| report.owned).map_err(|error| RunError::Unavailable(error.to_string()))
        })
    }

    /// As one replica has applied them.
    ///
    /// # Errors
    /// No replica answers, or its host runs the last release.
    pub fn gauges(&self) -> BoxFuture<'_, Result<Gauges, RunError>> {
        Box::pin(async move {
            match self.replica().await? {
                Replica::Local(shard) => Ok(Gauges::of(&shard).await),
                Replica::Remote(remote) => remote.query(&GAUGES, &self.group).await,
            }
        })
    }

    /// What the shard knows of its fallback. It may lag behind the leader.
    ///
    /// # Errors
    /// No replica answers.
    pub fn fallback_record(&self) -> BoxFuture<'_, Result<Arc<Record>, RunError>> {
        Box::pin(async move {
            match self.replica().await? {
                Replica::Local(shard) => Ok(shard.inspect(|state| state.fallback().clone()).await),
                Replica::Remote(remote) => remote.query(&FALLBACK_RECORD, &self.group).await.map(Arc::new),
            }
        })
    }
}
