//! A hub's background work.

use std::sync::Arc;
use std::time::Duration;

use keyspaces::LISTED_GROUPS_MAX;
use redis_machine::limits::OutputLimits;
use redis_machine::{ORIGIN_TIMEOUT_MS, Request};
use redis_store::{Mode, RedisModel, layout_of};
use tokio::task::JoinSet;
use tokio::time::sleep;
use types::sync::lock;

use crate::client::Mail;
use crate::client_limits::close_slow_readers;
use crate::followers::fallback;
use crate::hub::Hub;
use crate::shards::ShardLink;
use crate::tracking::Tracker;
use crate::{health, past_leaders, sentinel};

const INTERVAL: Duration = Duration::from_millis(100);
const REMOTE_SETTINGS_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(ORIGIN_TIMEOUT_MS as u64 / 5);

/// In a keyspace with many shards, the first keep-alives are this far apart. Each wakes its shard.
const FIRST_KEEP_ALIVE_GAP: Duration = Duration::from_millis(5);

/// Starts the work. It ends when the result is dropped.
pub(crate) fn start(hub: &Arc<Hub>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for task in [
        serving::supervise("Redis settings", hub.clone(), follow_settings),
        serving::supervise("Redis users and limits", hub.clone(), follow_users_and_limits),
        serving::supervise("Redis revocations", hub.clone(), recheck_blocked_clients),
        serving::supervise("Redis housekeeping", hub.clone(), every_second),
        serving::supervise("Redis statistics", hub.clone(), measure),
        serving::supervise("Redis leadership", hub.clone(), past_leaders::watch),
        serving::supervise("Redis failover notices", hub.clone(), sentinel::events::watch),
        serving::supervise("Redis ports of replicas", hub.clone(), sentinel::events::watch_ports),
        serving::supervise("releasing Redis clients", hub.clone(), health::release_waiting_clients),
        serving::supervise("Redis space checks", hub.clone(), health::watch_room),
        serving::supervise("Redis waits", hub.clone(), health::watch_waits),
        serving::supervise("Redis fallback checks", hub.clone(), fallback::watch),
    ] {
        serving::spawn_in(&mut tasks, task);
    }
    tasks
}

/// Keeps the hub's shards in step with the catalog, and does the work that each needs. Returns when the keyspace is deleted.
pub(crate) async fn follow_catalog(hub: &Arc<Hub>) {
    let (mut changes, first_group) = (hub.keyspaces.changes(), hub.shards().link(0).group());
    let mut tasks: Vec<_> = hub.shards().links.iter().map(|link| start_for_shard(hub, link)).collect();
    loop {
        let catalog = changes.next().await;
        let keyspace =
            catalog.keyspace(&hub.name).filter(|it| it.groups.first().is_some_and(|it| it.id == first_group));
        let Some((keyspace, layout)) = keyspace.zip(keyspace.and_then(layout_of)) else { return };
        let old = hub.shards();
        let is_cluster = layout.is_cluster() || RedisModel::is_cluster_enabled(keyspace);
        if layout == old.layout && is_cluster == old.is_cluster() {
            continue;
        }
        hub.set_layout(keyspace, layout);
        let new = hub.shards();
        tasks.truncate((0..new.count()).take_while(|shard| new.shares(*shard, &old)).count());
        for link in &new.links[tasks.len()..] {
            let mut of_added = start_for_shard(hub, link);
            serving::spawn_in(&mut of_added, invalidate_caches(hub.clone(), link.clone()));
            tasks.push(of_added);
        }
    }
}

/// These tasks have no timer while the shard is not used.
fn start_for_shard(hub: &Arc<Hub>, shard: &Arc<ShardLink>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let state = (hub.clone(), shard.clone());
    for task in [
        serving::supervise("Redis keep-alive", state.clone(), |(hub, shard)| keep_alive(hub, shard)),
        serving::supervise("Redis read reports", state, |(hub, shard)| report_used_keys(hub, shard)),
    ] {
        serving::spawn_in(&mut tasks, task);
    }
    tasks
}

/// Tracked keys may have moved to an added shard, and changed there, before this member listened to it.
async fn invalidate_caches(hub: Arc<Hub>, added: Arc<ShardLink>) {
    added.link.attached().await;
    added.link.summary(hub.own_id()).await.ok(); // a host learns from it that changes are wanted
    hub.invalidate(Tracker::flushed);
}

/// Accepts offers, and keeps this member's watches, waits and subscriptions from being forgotten.
async fn keep_alive(hub: Arc<Hub>, shard: Arc<ShardLink>) {
    // The first one makes the machine forget the clients that this member had before it restarted.
    if hub.shards().count() > LISTED_GROUPS_MAX {
        tokio::select! {
            () = shard.offered.notified() => {}
            () = first_is_due(&hub, &shard) => {}
        }
    }
    loop {
        if !try_keep_alive(&hub, &shard).await {
            sleep(hub.keyspaces.scaled(INTERVAL)).await;
            continue;
        }
        tokio::select! {
            () = shard.offered.notified() => {}
            () = has_clients_later(&hub, &shard) => {}
        }
    }
}

/// Returns whether it was applied. It pops elements for this member's blocked clients, so it must follow the withdrawal of any that have left.
async fn try_keep_alive(hub: &Hub, shard: &ShardLink) -> bool {
    let lifecycle = hub.host.shutdown().lifecycle();
    // The connections are still finding out whose clients have left.
    if lifecycle.was_just_paused() {
        return false;
    }
    let overtaken =
        shard.departures.begins_while(|| lifecycle.was_just_paused() || shard.link.is_leaderless());
    let run = async {
        shard.departures.wait_for_current().await;
        shard.link.run(&mut Request::KeepAlive(hub.origin), Mode::Log).await
    };
    tokio::select! {
        biased;
        () = overtaken => false,
        outcome = run => outcome.is_ok(),
    }
}

/// Returns when one of many shards should get its first keep-alive. One with no deadline at all has no clients to forget.
async fn first_is_due(hub: &Hub, shard: &ShardLink) {
    let turn = shard.link.group().0 % hub.shards().count() as u64;
    sleep(FIRST_KEEP_ALIVE_GAP * turn as u32).await;
    shard.link.attached().await;
    if let Some(replica) = shard.link.local()
        && replica.inspect(|state| state.next_tick_ms().is_none()).await
    {
        has_clients_later(hub, shard).await;
    }
}

/// Returns when a keep-alive is due. Only a request through the link can give a shard clients of this member.
async fn has_clients_later(hub: &Hub, shard: &ShardLink) {
    loop {
        sleep(KEEP_ALIVE_INTERVAL).await;
        match shard.link.summary(hub.own_id()).await.map(|summary| summary.has_clients) {
            Ok(true) => return,
            Ok(false) => shard.link.used().await,
            Err(_) => {}
        }
    }
}

async fn report_used_keys(hub: Arc<Hub>, shard: Arc<ShardLink>) {
    loop {
        shard.has_used_keys.notified().await;
        sleep(INTERVAL).await;
        let keys = shard.take_used(hub.settings().text("maxmemory-policy").ends_with("lfu"));
        if !keys.is_empty() {
            let mut request = Request::Touch(keys);
            shard.link.run(&mut request, Mode::Log).await.ok(); // eviction does without
        }
    }
}

async fn follow_settings(hub: Arc<Hub>) {
    loop {
        let is_local = hub.shards().link(0).local().is_some();
        sleep(if is_local { INTERVAL } else { REMOTE_SETTINGS_INTERVAL }).await;
        hub.refresh_replacement().await;
        hub.refresh_settings().await;
        hub.update_script_monitoring().await;
    }
}

async fn follow_users_and_limits(hub: Arc<Hub>) {
    let users = hub.keyspaces.default_store().reader();
    let look = || (users.auth_status(), hub.host.users().accounts().is_cut_off());
    let mut seen = look();
    loop {
        sleep(INTERVAL).await;
        let latest = look();
        if std::mem::replace(&mut seen, latest) != latest {
            hub.clients().iter().for_each(|client| client.send(Mail::CheckRights(None)));
        }
        if hub.pause.borrow().is_some_and(|pause| pause.until <= tokio::time::Instant::now()) {
            hub.end_pause();
        }
        let keys_max = hub.settings().number("tracking-table-max-keys") as usize;
        hub.invalidate(|tracker| tracker.shrink(keys_max));
    }
}

/// A popped element must be delivered, so a revoked user's wait is withdrawn before the revocation is acknowledged.
async fn recheck_blocked_clients(hub: Arc<Hub>) {
    let mut rechecks = hub.host.users().accounts().rechecks();
    loop {
        // The hub keeps the channel open, and a later change covers those that were missed.
        let Ok(pending) = rechecks.recv().await else { continue };
        for client in hub.clients().iter().filter(|client| client.profile().is_blocked) {
            client.send(Mail::CheckRights(Some(pending.clone())));
        }
    }
}

async fn measure(hub: Arc<Hub>) {
    loop {
        let figures = hub.measure().await;
        *lock(&hub.recent_statistics) = figures;
        sleep(hub.keyspaces.scaled(Duration::from_secs(1))).await;
    }
}

async fn every_second(hub: Arc<Hub>) {
    let Hub { statistics, traffic, .. } = &*hub;
    let totals = || {
        [statistics.commands.since_start().calls(), traffic.received_bytes.get(), traffic.sent_bytes.get()]
    };
    let rates = [
        &statistics.commands_per_second,
        &statistics.received_bytes_per_second,
        &statistics.sent_bytes_per_second,
    ];
    let mut latest = totals();
    loop {
        sleep(Duration::from_secs(1)).await;
        let before = std::mem::replace(&mut latest, totals());
        for ((rate, latest), before) in rates.iter().zip(latest).zip(before) {
            rate.set(latest.saturating_sub(before));
        }
        let limits = *hub.settings().output_limits();
        if limits != OutputLimits::default() {
            close_slow_readers(&hub.clients(), &limits, std::time::Instant::now());
        }
        let idle_max = Duration::from_secs(hub.settings().number("timeout").unsigned_abs());
        if !idle_max.is_zero() {
            close_idle_clients(&hub, idle_max);
        }
    }
}

fn close_idle_clients(hub: &Hub, idle_max: Duration) {
    for client in hub.clients() {
        let profile = client.profile().clone();
        let is_waiting = profile.is_blocked
            || profile.is_paused
            || profile.is_monitor
            || profile.is_follower
            || profile.is_subscriber();
        if !is_waiting && client.idle_time() > idle_max {
            client.close();
        }
    }
}
