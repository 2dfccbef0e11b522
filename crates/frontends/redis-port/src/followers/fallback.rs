//! Measures whether a keyspace's fallback is current, and reports when it is not.
//!
//! Every host of the first shard asks all members, so a fallback is missed even if the member that it followed has gone too.

use std::sync::Arc;
use std::time::Duration;

use redis_machine::fallback::{LinkState, PortReport, Record};
use redis_store::{FallbackQuery, Fallbacks, RememberedFallback, RunError, Shard};
use rpc::Declined;
use serving::health::{Condition, Report};
use tokio::time::{Instant, sleep};
use types::sync::lock;

use super::Follower;
use super::report::{Confirmations, confirmations};
use crate::hub::Hub;

const INTERVAL: Duration = Duration::from_secs(2);

/// A problem is reported once it has lasted this long. A server that reconnects needs less.
const GRACE: Duration = Duration::from_secs(10);

/// The last measurement of a fallback.
#[derive(Debug)]
pub(super) struct Observation {
    address: String,
    link: LinkState,
    is_sealed: bool,
    /// When all was last in order, or when the measurements began.
    healthy_at: Instant,
}

pub(crate) async fn watch(hub: Arc<Hub>) {
    let query = FallbackQuery { keyspace: hub.name.clone(), is_urgent: false };
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        if !hub.hosting_members(0).contains(&hub.member()) {
            *lock(&hub.followers.fallback) = None;
            continue;
        }
        // While the record cannot be read, the last measurement stands, and so does its alert.
        let Ok(record) = hub.fallback_record().await else { continue };
        let Some(server) = &record.server else {
            *lock(&hub.followers.fallback) = None;
            continue;
        };
        if !record.is_sealed() {
            let group = Some(hub.shards().link(0).group());
            hub.adopt_fallback(RememberedFallback { address: server.address.clone(), group }).await;
        }
        let link = LinkState::among(&query.ask_all(&hub.host).await);
        let is_sealed = record.is_sealed();
        // After a switch, the server must have stopped following.
        let is_healthy = link == if is_sealed { LinkState::Absent } else { LinkState::Current };
        let mut last = lock(&hub.followers.fallback);
        let healthy_at = last.as_ref().filter(|_| !is_healthy).map_or_else(Instant::now, |it| it.healthy_at);
        *last = Some(Observation { address: server.address.clone(), link, is_sealed, healthy_at });
    }
}

impl Hub {
    /// As the first shard has it. A mirror has an empty one: its shard holds a copy of its source's.
    pub(crate) async fn fallback_record(&self) -> Result<Arc<Record>, RunError> {
        if self.keyspaces.is_read_only() {
            return Ok(Arc::default());
        }
        self.shards().link(0).fallback_record().await
    }

    /// [`Fallbacks::adopt`]. A failure is only logged, because each caller comes again within seconds.
    pub(super) async fn adopt_fallback(&self, fallback: RememberedFallback) {
        if let Err(error) = Fallbacks(&self.keyspaces).adopt(&self.name, fallback).await {
            tracing::debug!(%error, keyspace = self.name, "cannot record a fallback yet");
        }
    }

    /// Declines unless this member can serve a fallback, which gets all shards.
    pub(crate) async fn measure_fallback(&self, is_urgent: bool) -> Result<PortReport, Declined> {
        let shards = self.shards();
        let serves = |shard: Shard| shard.node().outage().is_none() && !shard.node().is_read_only();
        if !shards.links.iter().all(|it| it.link.local().is_some_and(serves)) {
            return Err(Declined::new("it lacks a replica that takes writes for one of the shards"));
        }
        let own = self.endpoints().into_iter().find(|it| it.member == self.member());
        let own = own.ok_or(Declined::new("it advertises no port for the keyspace"))?;
        let record = self.fallback_record().await?;
        let counts = |it: &Follower| record.server.is_some() && it.identity.registration == record.server;
        let newest = self.followers.attached.borrow().iter().rfind(|it| counts(it)).cloned();
        let is_online = newest.map(|it| lock(&it.progress).is_online);
        let link = match is_online {
            None => {
                let refusal = record.server.as_ref().and_then(|server| self.followers.refusal_of(server));
                refusal.map_or(LinkState::Absent, |reason| LinkState::CutOff(reason.to_string()))
            }
            Some(false) => LinkState::Copying,
            Some(true) => {
                let wanted = Confirmations {
                    scope: Vec::from_iter(0..shards.count()),
                    counts: &counts,
                    count: 1,
                    is_urgent,
                };
                match confirmations(self, &shards, wanted, Instant::now() + FallbackQuery::WAIT).await {
                    0 => LinkState::Behind,
                    _ => LinkState::Current,
                }
            }
        };
        Ok(PortReport { host: own.host, port: own.port, link })
    }

    /// `None` without a fallback, and after a switch to it.
    pub(crate) fn is_fallback_current(&self) -> Option<bool> {
        lock(&self.followers.fallback)
            .as_ref()
            .filter(|it| !it.is_sealed)
            .map(|it| it.link == LinkState::Current)
    }

    pub(crate) fn report_fallback(&self, report: &mut Report) {
        let (name, last) = (&self.name, lock(&self.followers.fallback));
        let Some(Observation { address, link, is_sealed, .. }) =
            last.as_ref().filter(|it| it.healthy_at.elapsed() > GRACE)
        else {
            return;
        };
        let condition = match (is_sealed, link) {
            (true, LinkState::Absent) | (false, LinkState::Current) => return,
            (true, _) => Condition::critical(
                "fallback_switch_unfinished",
                format!(
                    "the Redis keyspace {name} is fenced, but its fallback {address} still follows, so neither takes writes"
                ),
                format!("run `althing fallback switch URL --keyspace {name}` again"),
            ),
            (false, _) => Condition::warning(
                "fallback_not_current",
                format!("the fallback {address} of the Redis keyspace {name} {link}"),
                format!(
                    "read that server's log; `althing fallback set URL --keyspace {name}` connects it again, and `althing fallback remove` gives it up"
                ),
            ),
        };
        report.add(condition.in_keyspace(name));
    }
}
