//! What a port reads from a shard besides commands and summaries. These calls need no session.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::{GroupId, Keyspaces};
use redis_machine::fallback::Record;
use redis_machine::reshard::{Report, SlotSet, Step};
use redis_machine::{Commands, Occupancy, Request};
use rpc::{CallError, Cause, Codec, Declined, Method};
use service_kit::Host;
use state_machine::Feature;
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

/// A feature of the release that added [`GAUGES`]. Once the cluster has it, every member knows that query.
const RELEASED_WITH_GAUGES: Feature = Feature::CatalogPorts;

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
    /// A host's answer, or an estimate from the shard's quota if the host runs the last release.
    fn from_answer(
        answer: Result<Gauges, CallError>,
        is_upgraded: bool,
        quota_bytes: u64,
    ) -> Result<Gauges, RunError> {
        match answer {
            // The host has no handler. In an upgraded cluster, that means that it is starting or stopping.
            Err(CallError::NotSent(Cause::Declined)) if !is_upgraded => {
                Ok(Gauges { occupancy: Occupancy::default(), limit_bytes: quota_bytes })
            }
            answer => answer.map_err(unavailable),
        }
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
                Replica::Remote(remote) => {
                    remote.query(&COUNT_SUBSCRIBERS, &query).await.map_err(unavailable)
                }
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

    /// As one replica has applied them. For a host of the last release, they are estimated from the shard's `summary`.
    ///
    /// # Errors
    /// No replica answers.
    pub fn gauges(&self, summary: &Summary) -> BoxFuture<'_, Result<Gauges, RunError>> {
        let quota_bytes = summary.quota_bytes;
        Box::pin(async move {
            match self.replica().await? {
                Replica::Local(shard) => Ok(Gauges::of(&shard).await),
                Replica::Remote(remote) => {
                    let answer = remote.query(&GAUGES, &self.group).await;
                    Gauges::from_answer(answer, self.keyspaces.has(RELEASED_WITH_GAUGES), quota_bytes)
                }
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
                Replica::Remote(remote) => {
                    remote.query(&FALLBACK_RECORD, &self.group).await.map(Arc::new).map_err(unavailable)
                }
            }
        })
    }
}

/// A query only reads, so even one whose outcome is unknown has had no effect.
fn unavailable(error: CallError) -> RunError {
    RunError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauges_are_estimated_only_for_a_host_of_the_last_release() {
        let no_handler = CallError::NotSent(Cause::Declined);
        assert_eq!(Gauges::from_answer(Err(no_handler.clone()), false, 7).unwrap().limit_bytes, 7);

        for (error, is_upgraded) in [
            (no_handler, true),
            (CallError::NotSent(Cause::DeclinedBecause(Declined::new("it has no replica"))), false),
            (CallError::NotSent(Cause::Disconnected), false),
            (CallError::Unknown(Cause::TimedOut), false),
            (CallError::Unknown(Cause::Malformed), false),
        ] {
            let failure = Gauges::from_answer(Err(error.clone()), is_upgraded, 7).unwrap_err();
            assert_eq!(failure.to_string(), error.to_string());
        }
    }
}
