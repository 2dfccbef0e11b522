//! What the connections to one keyspace share on this member.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use keyspaces::{Keyspace, Keyspaces};
use redis_machine::reshard::Layout;
use redis_machine::{ClientId, Event, EventKind, Origin, ScriptCalls, Settings};
use redis_store::{Link, Listener, Observer, RedisModel, unix_ms};
use service_kit::Host;
use serving::{FairShare, Traffic};
use tokio::sync::watch;
use types::NodeId;
use types::sync::lock;

use crate::client::{Client, Mail, micros};
use crate::client_counts::ClientCounts;
use crate::client_limits::ClientLimits;
use crate::followers::{Followers, Orphans};
use crate::listings::GivenSlots;
use crate::past_leaders::PastLeaders;
use crate::replacement::ReplacementState;
use crate::sentinel::events::View;
use crate::sentinel::handover::NamedLeader;
use crate::shards::{ShardLink, Shards};
use crate::slow_log::{SlowEntry, redacted};
use crate::statistics::Statistics;
use crate::tracking::{Invalidation, Tracker};

/// `CLIENT PAUSE`, or the pause of a master that Sentinel's clients are leaving.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    pub(crate) until: tokio::time::Instant,
    pub(crate) includes_reads: bool,
}

pub(crate) struct Hub {
    /// The keyspace's name, which is also that of its port.
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) keyspaces: Keyspaces,
    pub(crate) shards: watch::Sender<Arc<Shards>>,
    pub(crate) origin: Origin,
    pub(crate) started: Instant,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) statistics: Statistics,
    pub(crate) client_counts: Arc<ClientCounts>,
    pub(crate) share: FairShare,
    pub(crate) followers: Followers,
    pub(crate) past_leaders: PastLeaders,
    pub(crate) given_slots: GivenSlots,
    pub(crate) replacement: ReplacementState,
    /// What Sentinel's subscribers were last told.
    pub(crate) sentinel_view: Mutex<Option<View>>,
    pub(crate) named_leader: Mutex<NamedLeader>,
    /// The hosts that have been down, and whose port has not answered since.
    pub(crate) closed_ports: Mutex<BTreeSet<NodeId>>,
    /// The figures of this member's replicas as of the last second, for readers that cannot wait for a script to end.
    pub(crate) recent_statistics: Mutex<Vec<(usize, redis_machine::Statistics)>>,
    pub(crate) tracker: Mutex<Tracker>,
    pub(crate) pause: watch::Sender<Option<Pause>>,
    pub(crate) is_paused: AtomicBool,
    /// Whether the first shard refuses to grow.
    pub(crate) is_full: AtomicBool,
    /// The newest auth revision that `ACL` has seen every member go by.
    pub(crate) published_users: AtomicU64,
    clients: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_client_id: AtomicU64,
    is_leaving: AtomicBool,
    is_closed: AtomicBool,
    monitors: Mutex<Vec<Arc<Client>>>,
    pub(crate) has_monitors: AtomicBool,
    /// Whether the replicas were last asked to report the commands of scripts.
    monitors_scripts: AtomicBool,
    /// A recent copy of the replicated settings.
    settings: Mutex<Arc<Settings>>,
    client_limits: Arc<ClientLimits>,
    slow_microseconds: AtomicI64,
    seed: AtomicU64,
}

impl Hub {
    pub(crate) fn new(
        host: Host,
        keyspaces: Keyspaces,
        keyspace: &Keyspace,
        layout: Layout,
        traffic: Arc<Traffic>,
        orphans: Arc<Orphans>,
    ) -> Arc<Hub> {
        let hub = Arc::new(Hub {
            name: keyspace.name.clone(),
            origin: Origin { member: host.member_id(), incarnation: unix_ms().unsigned_abs() },
            host,
            keyspaces,
            shards: watch::Sender::new(Arc::new(Shards::new(layout.clone(), Vec::new(), false))),
            started: Instant::now(),
            traffic,
            statistics: Statistics::new(&keyspace.name),
            client_counts: Arc::default(),
            share: FairShare::default(),
            followers: Followers::new(orphans),
            past_leaders: PastLeaders::default(),
            given_slots: GivenSlots::default(),
            replacement: ReplacementState::default(),
            sentinel_view: Mutex::default(),
            named_leader: Mutex::default(),
            closed_ports: Mutex::default(),
            recent_statistics: Mutex::default(),
            tracker: Mutex::default(),
            pause: watch::Sender::default(),
            is_paused: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            published_users: AtomicU64::new(0),
            clients: Mutex::default(),
            last_client_id: AtomicU64::new(0),
            is_leaving: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            monitors: Mutex::default(),
            has_monitors: AtomicBool::new(false),
            monitors_scripts: AtomicBool::new(false),
            settings: Mutex::default(),
            client_limits: Arc::default(),
            slow_microseconds: AtomicI64::new(-1),
            seed: AtomicU64::new(unix_ms().unsigned_abs() << 20),
        });
        hub.set_layout(keyspace, layout);
        hub.update_client_limits();
        hub
    }

    pub(crate) fn shards(&self) -> Arc<Shards> {
        self.shards.borrow().clone()
    }

    /// Replaces the shards. The links to groups that stay are kept.
    pub(crate) fn set_layout(self: &Arc<Self>, keyspace: &Keyspace, layout: Layout) {
        let (old, listener): (_, Weak<Hub>) = (self.shards(), Arc::downgrade(self));
        let link_to = |shard: usize| {
            let kept = old.links.get(shard).filter(|it| it.link.group() == keyspace.groups[shard].id);
            let observer = Observer { origin: self.origin, listener: listener.clone() };
            kept.cloned().unwrap_or_else(|| {
                ShardLink::new(Link::new(&self.host, &self.keyspaces, keyspace, shard, Some(observer)))
            })
        };
        let links = (0..layout.shard_count()).map(link_to).collect();
        let new = Arc::new(Shards::new(layout, links, RedisModel::is_cluster_enabled(keyspace)));
        self.given_slots.note(self, &old, &new);
        self.shards.send_replace(new.clone());
        self.update_change_reports(&lock(&self.tracker));
        if !(0..new.count().max(old.count())).all(|shard| new.shares(shard, &old)) {
            self.clients().iter().for_each(|client| client.send(Mail::ShardsChanged));
        }
    }

    /// Whether the keyspace has this value for an option.
    pub(crate) fn has_option(&self, option: &str, value: &str) -> bool {
        self.keyspaces
            .catalog()
            .keyspace(&self.name)
            .and_then(|it| it.options.get(option))
            .is_some_and(|it| it == value)
    }

    pub(crate) fn member(&self) -> NodeId {
        NodeId(self.origin.member)
    }

    /// This member itself as a client. No connection has its number.
    pub(crate) fn own_id(&self) -> ClientId {
        ClientId { origin: self.origin, number: 0 }
    }

    /// A number that differs from call to call.
    pub(crate) fn next_seed(&self) -> u64 {
        self.seed.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn settings(&self) -> Arc<Settings> {
        lock(&self.settings).clone()
    }

    /// Copies what connections need of the replicated settings.
    pub(crate) async fn refresh_settings(&self) {
        let shards = self.shards();
        let Ok(summary) = shards.link(0).summary(self.own_id()).await else { return };
        let (settings, is_full) = (Arc::new(summary.settings), summary.out_of_memory.is_some());
        self.slow_microseconds.store(settings.number("slowlog-log-slower-than"), Ordering::Relaxed);
        self.statistics.spikes.set_threshold_ms(settings.number("latency-monitor-threshold").unsigned_abs());
        self.is_full.store(is_full && !shards.is_cluster(), Ordering::Relaxed);
        *lock(&self.settings) = settings;
        self.update_client_limits();
    }

    fn update_client_limits(&self) {
        let option = RedisModel::size_option(&self.keyspaces, &self.name, RedisModel::COMMAND_BYTES_OPTION);
        self.client_limits.update(&self.settings(), option);
    }

    /// The figures of this member's replicas now.
    pub(crate) async fn measure(&self) -> Vec<(usize, redis_machine::Statistics)> {
        let mut figures = Vec::new();
        for (index, link) in self.shards().links.iter().enumerate() {
            if let Some(shard) = link.link.local() {
                figures.push((index, shard.inspect(|state| state.statistics()).await));
            }
        }
        figures
    }

    /// Admits a connection, unless there are `maxclients` already.
    pub(crate) fn connect(&self, address: SocketAddr) -> Option<Arc<Client>> {
        // The option may have changed since the last refresh.
        self.update_client_limits();
        let clients_max = self.settings().number("maxclients");
        let mut clients = lock(&self.clients);
        if clients.len() as i64 >= clients_max {
            self.statistics.rejected_connections.add(1);
            return None;
        }
        let id = self.last_client_id.fetch_add(1, Ordering::Relaxed) + 1;
        let client =
            Arc::new(Client::new(id, address, self.client_limits.clone(), self.client_counts.clone()));
        if self.is_closed() {
            client.close();
        }
        self.statistics.connections.add(1);
        clients.insert(client.id, client.clone());
        Some(client)
    }

    pub(crate) fn disconnect(&self, client: &Arc<Client>) {
        lock(&self.clients).remove(&client.id);
        self.set_monitor(client, false);
        self.stop_tracking(client.id);
    }

    /// Has every connection end its wait, and close together with a reply, now and in future.
    pub(crate) fn begin_leaving(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
        self.clients().iter().for_each(|client| client.send(Mail::Leaving));
    }

    #[inline]
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    /// Closes every connection, now and in future.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.clients().iter().for_each(|client| client.close());
        self.end_pause();
    }

    /// A new pause never shortens or weakens the current one.
    pub(crate) fn extend_pause(&self, new: Pause) {
        self.pause.send_modify(|current| {
            let old = current.filter(|old| old.until > tokio::time::Instant::now()).unwrap_or(new);
            *current = Some(Pause {
                until: old.until.max(new.until),
                includes_reads: old.includes_reads || new.includes_reads,
            });
            self.is_paused.store(true, Ordering::Relaxed);
        });
    }

    pub(crate) fn end_pause(&self) {
        self.pause.send_modify(|current| {
            *current = None;
            self.is_paused.store(false, Ordering::Relaxed);
        });
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(crate) fn clients(&self) -> Vec<Arc<Client>> {
        lock(&self.clients).values().cloned().collect()
    }

    pub(crate) fn client(&self, id: u64) -> Option<Arc<Client>> {
        lock(&self.clients).get(&id).cloned()
    }

    fn local(&self, client: ClientId) -> Option<Arc<Client>> {
        (client.origin == self.origin).then(|| self.client(client.number)).flatten()
    }

    pub(crate) fn stop_tracking(&self, client: u64) {
        let mut tracker = lock(&self.tracker);
        tracker.forget(client);
        self.update_change_reports(&tracker);
    }

    /// Has the shards report changed keys while any client tracks them.
    pub(crate) fn update_change_reports(&self, tracker: &Tracker) {
        self.shards().links.iter().for_each(|it| it.link.report_changes(!tracker.clients.is_empty()));
    }

    /// Asks the tracker what to invalidate, and tells the clients.
    pub(crate) fn invalidate(&self, decide: impl FnOnce(&mut Tracker) -> Vec<Invalidation>) {
        let mut tracker = lock(&self.tracker);
        for (id, keys) in decide(&mut tracker) {
            let Some(options) = tracker.clients.get_mut(&id) else { continue };
            let target = options.redirect.unwrap_or(id);
            if let Some(client) = self.client(target).filter(|client| !client.is_closed()) {
                client.send(Mail::Invalidate(keys));
            } else if let Some(client) = self.client(id) {
                options.has_broken_redirect = true;
                client.send(Mail::RedirectBroken(target));
            }
        }
    }

    /// Returns once the invalidations that are being sent are in their mailboxes.
    pub(crate) fn await_invalidations(&self) {
        drop(lock(&self.tracker));
    }

    /// Tells the clients of `changes`, and empties the list.
    fn invalidate_changed(&self, changes: &mut Vec<(&bytes::Bytes, Option<u64>)>) {
        if !changes.is_empty() {
            self.invalidate(|tracker| tracker.changed(changes));
            changes.clear();
        }
    }

    pub(crate) fn set_monitor(&self, client: &Arc<Client>, is_monitor: bool) {
        let mut monitors = lock(&self.monitors);
        monitors.retain(|other| other.id != client.id);
        monitors.extend(is_monitor.then(|| client.clone()));
        self.has_monitors.store(!monitors.is_empty(), Ordering::Relaxed);
        client.profile().is_monitor = is_monitor;
    }

    #[inline]
    pub(crate) fn feed_monitors(&self, client: &Client, db: u8, args: &[&[u8]]) {
        if self.has_monitors.load(Ordering::Relaxed) {
            self.send_to_monitors(&client.address, db, args);
        }
    }

    #[inline]
    pub(crate) fn feed_script_calls(&self, calls: &ScriptCalls) {
        calls.for_each(|db, args| self.send_to_monitors(&"lua", db, args));
    }

    /// Has this member's replicas report the commands of scripts while a client monitors. A replica that is new, or has loaded a
    /// checkpoint, does not know that yet, so housekeeping repeats this.
    pub(crate) async fn update_script_monitoring(&self) {
        let is_wanted = self.has_monitors.load(Ordering::Relaxed);
        if self.monitors_scripts.swap(is_wanted, Ordering::Relaxed) || is_wanted {
            for replica in self.shards().links.iter().filter_map(|shard| shard.link.local()) {
                replica.inspect(|state| state.report_script_calls(is_wanted)).await;
            }
        }
    }

    #[cold]
    fn send_to_monitors(&self, sender: &dyn Display, db: u8, args: &[&[u8]]) {
        let now_ms = unix_ms();
        let mut line = format!("{}.{:03}000 [{db} {sender}]", now_ms / 1000, now_ms % 1000);
        redacted(args).iter().for_each(|arg| push_quoted(&mut line, arg));
        lock(&self.monitors).iter().for_each(|monitor| monitor.send(Mail::Monitor(line.clone())));
    }

    #[inline]
    pub(crate) fn is_slow(&self, duration: Duration) -> bool {
        u64::try_from(self.slow_microseconds.load(Ordering::Relaxed))
            .is_ok_and(|threshold| micros(duration) >= threshold)
    }

    pub(crate) fn log_slow(&self, client: &Client, arguments: Vec<Vec<u8>>, duration: Duration) {
        let (client_name, len_max) =
            (client.profile().name.clone(), self.settings().number("slowlog-max-len"));
        let mut log = lock(&self.statistics.slow_log);
        let entry = SlowEntry {
            id: log.next_id,
            unix_seconds: unix_ms() / 1000,
            microseconds: micros(duration),
            arguments,
            address: client.address,
            client_name,
        };
        log.add(entry, len_max as usize);
    }
}

/// Whether a message is a keyspace event. Its last parts are the channel and the payload.
fn is_keyspace_event(parts: &[bytes::Bytes]) -> bool {
    matches!(parts, [.., channel, _] if channel.starts_with(b"__keyspace@") || channel.starts_with(b"__keyevent@"))
}

impl Listener for Hub {
    fn on_events(&self, shard: usize, events: &[Event]) {
        let mut changes: Vec<(&bytes::Bytes, Option<u64>)> = Vec::new();
        let send = |to: &ClientId, mail: Mail| {
            if let Some(client) = self.local(*to) {
                client.send(mail);
            }
        };
        // Clients of a cluster subscribe to keyspace events on every primary, and expect each event once.
        let is_for_another = LazyCell::new(|| {
            let shards = self.shards();
            shards.count() > shard.max(1)
                && !self.is_primary(&shards, shard)
                && !self.has_option(redis_store::RedisModel::EVENTS_FROM_OPTION, "all")
        });
        for Event { sequence, kind } in events {
            match kind {
                EventKind::Message { parts, .. } if is_keyspace_event(parts) && *is_for_another => {}
                EventKind::Message { clients, parts } => {
                    let parts: Arc<[_]> = parts.as_slice().into();
                    clients.iter().for_each(|to| {
                        send(to, Mail::Message { shard, sequence: *sequence, parts: parts.clone() })
                    });
                }
                EventKind::Served(to, reply) if to.origin == self.origin => {
                    let last_of_others = changes.iter().rposition(|(_, by)| *by != Some(to.number));
                    let own = changes.split_off(last_of_others.map_or(0, |last| last + 1));
                    self.invalidate_changed(&mut changes);
                    // The command's own invalidations follow its reply. The tracker's lock makes both leave together.
                    self.invalidate(|tracker| {
                        send(to, Mail::Served(reply.clone()));
                        tracker.changed(&own)
                    });
                }
                EventKind::Requeue(to) => send(to, Mail::Requeue(None)),
                EventKind::Moved(to, command) if to.origin == self.origin => {
                    send(to, Mail::Requeue(Some(command.clone())))
                }
                EventKind::Dropped(client) => self.local(*client).iter().for_each(|client| client.close()),
                EventKind::Offered(origin) if *origin == self.origin => {
                    self.shards().links.get(shard).inspect(|link| link.offered.notify_one());
                }
                EventKind::Changed(key, by) => {
                    changes.push((key, by.filter(|by| by.origin == self.origin).map(|by| by.number)))
                }
                EventKind::Flushed => {
                    self.invalidate_changed(&mut changes);
                    self.invalidate(Tracker::flushed)
                }
                EventKind::Served(..) | EventKind::Moved(..) | EventKind::Offered(_) => {}
            }
        }
        self.invalidate_changed(&mut changes);
    }

    /// Those who may have missed a message or a reply must learn of it, as they would from a Redis that restarted.
    fn on_gap(&self, shard: usize) {
        if shard >= self.shards().count() {
            return; // a reshard has emptied it
        }
        self.invalidate(Tracker::flushed);
        for client in self.clients() {
            client.send(Mail::Gap(shard));
            if client.profile().is_subscriber() {
                client.close();
            }
        }
    }
}

/// Appends an argument to a line of `MONITOR`, with Redis' escapes.
fn push_quoted(line: &mut String, arg: &[u8]) {
    line.push_str(" \"");
    for &byte in arg {
        match byte {
            b'\'' => line.push('\''),
            0x07 => line.push_str("\\a"),
            0x08 => line.push_str("\\b"),
            _ => line.extend(byte.escape_ascii().map(char::from)),
        }
    }
    line.push('"');
}
