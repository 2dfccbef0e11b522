//! What a keyspace's port reports about its health, and what it does when a replica is cut off or stalled.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use redis_store::Listener;
use serving::health::{Condition, ErrorKind, Report, Requests, Wait};
use sim_hooks::planted;
use tokio::time::sleep;
use types::sync::lock;

use crate::hub::Hub;

const INTERVAL: Duration = Duration::from_millis(500);

/// The error codes that are not the client's fault.
const SERVER_ERRORS: [&str; 3] = ["OOM", "CLUSTERDOWN", "BUSY"];
const LOGIN_ERRORS: [&str; 2] = ["NOAUTH", "WRONGPASS"];

/// Why a replica refuses writes.
#[derive(Debug)]
pub(crate) enum LackOfRoom {
    /// `maxmemory` or the quota, as this error says.
    Limit(redis_machine::Error),
    /// A member's memory. The machine takes that limit for the quota, so its error would mislead.
    Memory,
}

/// Disconnects the subscribers and blocked clients of a replica that hears of no more writes, so that they go to another member.
pub(crate) async fn release_waiting_clients(hub: Arc<Hub>) {
    let mut were_out = Vec::new();
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        planted!(CutOffMemberKeepsSubscribers => continue);
        let shards = hub.shards();
        let is_out =
            |shard: &usize| shards.link(*shard).local().is_some_and(|it| it.node().outage().is_some());
        let out: Vec<_> = (0..shards.count()).filter(is_out).collect();
        out.iter()
            .filter(|shard| were_out.binary_search(*shard).is_err())
            .for_each(|shard| hub.on_gap(*shard));
        were_out = out;
    }
}

/// Notes whether a local replica refuses writes for lack of room.
pub(crate) async fn watch_room(hub: Arc<Hub>) {
    let mut refused = 0;
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        // A cache is above its limit between two writes, and evicts at the next one.
        let may_refuse = hub.settings().text("maxmemory-policy") == "noeviction" || {
            let before =
                std::mem::replace(&mut refused, hub.statistics.commands.since_start().errors_with("OOM"));
            refused > before
        };
        let mut refusal = None;
        for shard in hub.shards().links.iter().filter(|_| may_refuse).filter_map(|it| it.link.local()) {
            let Some(error) = shard.inspect(|state| state.check_room().err()).await else { continue };
            let is_above_share =
                shard.allowance_bytes().is_some_and(|bytes| shard.reader().used_memory() > bytes);
            refusal.get_or_insert(if is_above_share { LackOfRoom::Memory } else { LackOfRoom::Limit(error) });
        }
        *lock(&hub.statistics.lack_of_room) = refusal;
    }
}

/// Notes for how long commands have been held up by `CLIENT PAUSE`, or by what holds a local shard. A blocking command is neither.
pub(crate) async fn watch_waits(hub: Arc<Hub>) {
    let (mut paused_since, mut held_since) = (None, None);
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        let is_paused =
            hub.is_paused.load(Ordering::Relaxed) && hub.clients().iter().any(|it| it.profile().is_paused);
        paused_since = is_paused.then(|| paused_since.unwrap_or_else(Instant::now));
        let mut hold = None;
        for shard in hub.shards().links.iter().filter_map(|it| it.link.local()) {
            let live =
                shard.inspect(|state| state.hold()).await.filter(|it| it.lapses_ms >= redis_store::unix_ms());
            hold = hold.or(live.map(|it| it.id));
        }
        held_since =
            hold.map(|id| held_since.filter(|(known, _)| *known == id).unwrap_or((id, Instant::now())));
        let wait = |since: Instant, name, cause, advice| Wait {
            name,
            service: redis_store::MODEL.to_owned(),
            keyspace: hub.name.to_string(),
            age: since.elapsed(),
            cause,
            advice,
        };
        let pause = paused_since.map(|since| {
            wait(
                since,
                "clients_paused",
                "the end of CLIENT PAUSE",
                "send CLIENT UNPAUSE to this member's port",
            )
        });
        let script = held_since.map(|(_, since)| {
            let advice = "wait, or end the script with SCRIPT KILL or FUNCTION KILL";
            wait(since, "shard_held", "a long script or an import, which holds a shard", advice)
        });
        *lock(&hub.statistics.waits) = pause.into_iter().chain(script).collect();
    }
}

impl Hub {
    pub(crate) fn report_health(&self, report: &mut Report) {
        report.waits.extend(lock(&self.statistics.waits).iter().cloned());
        self.report_fallback(report);
        report.conditions.extend(self.maxmemory_above_quota());
        self.statistics.commands.report_failures(report);
        let commands = self.statistics.commands.since_start();
        report.prompt_services.insert(redis_store::MODEL);
        self.followers.report_refusals(&self.name, report);
        for code in SERVER_ERRORS {
            report.count_error(redis_store::MODEL, code, ErrorKind::Server, commands.errors_with(code));
        }
        for code in LOGIN_ERRORS {
            report.count_error(
                redis_store::MODEL,
                code,
                ErrorKind::Credentials,
                commands.errors_besides_pings(code),
            );
        }
        report.count(Requests {
            service: redis_store::MODEL.to_owned(),
            count: commands.calls(),
            errors: SERVER_ERRORS.iter().map(|code| commands.errors_with(code)).sum(),
            all_errors: commands.failures(),
            seconds: commands.time().as_secs_f64(),
        });
        if let Some(lack) = &*lock(&self.statistics.lack_of_room) {
            let (reason, advice) = match lack {
                LackOfRoom::Limit(error) => (
                    &*error.0,
                    "delete keys, raise maxmemory or the quota, or set a maxmemory-policy that evicts",
                ),
                LackOfRoom::Memory => (
                    "it has used up its share of a member's memory",
                    "delete keys, give its smallest member more memory, or set a maxmemory-policy that evicts",
                ),
            };
            let cause = format!("the Redis keyspace {} is full, and refuses writes: {reason}", self.name);
            report.add(Condition::critical("keyspace_full", cause, advice).in_keyspace(&self.name));
        }
    }
}
