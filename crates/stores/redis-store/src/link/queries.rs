//! What a port reads from a shard besides commands and summaries. These calls need no session.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::{GroupId, Keyspaces};
use redis_machine::fallback::Record;
use redis_machine::reshard::{Report, SlotSet, Step};
use redis_machine::{Commands, Request};
use rpc::{Codec, Declined, Method};
use service_kit::Host;
use types::Wire;

use super::Link;
use super::route::Replica;
use crate::shard::publish::serving_replica;
use crate::shard::{Mode, RunError, Shard};

const COUNT_SUBSCRIBERS: Method<CountSubscribers, Bytes> =
    Method::new("redis.count_subscribers", Codec::WIRE, Codec::WIRE);
const FALLBACK_RECORD: Method<GroupId, Record> =
    Method::new("redis.fallback_record", Codec::WIRE, Codec::WIRE);

struct CountSubscribers {
    group: GroupId,
    command: Commands,
    left_out: Vec<u64>,
}

types::wire_fields! {
    CountSubscribers { group, command, left_out }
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
