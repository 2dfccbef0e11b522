//! One member of a keyspace: routes inputs to the coordinator, the replica and the background tasks.

use std::time::Duration;

use protocol::WriteSeq;
use storage::Engine;
use types::{NodeId, Now, Time, WallTime, planted};

use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::count;
use crate::duplicates::RecentUpdates;
use crate::heavy::HeavyKeys;
use crate::hints::Hints;
use crate::joining;
use crate::journal::StoreError;
use crate::local::{Counters, ExpiryClock, Local};
use crate::message::{Body, Message, Sender};
use crate::operation::Applied;
use crate::outbox::Output;
use crate::reaper::Reaper;
use crate::repair::{self, Repair};
use crate::replica;
use crate::request::{Request, RequestId};
use crate::ring::{Ring, position_of};
use crate::rollback::RollbackCheck;
use crate::store::Store;
use crate::transfer::Transfer;
use crate::tree::Range;
use crate::witness::Witness;

/// One member of an eventually consistent keyspace. Every `Err` of its methods is fatal.
pub struct Node {
    local: Local,
    coordinator: Coordinator,
    hints: Hints,
    repair: Repair,
    transfer: Transfer,
    reaper: Reaper,
    witness: Witness,
    recent_updates: RecentUpdates,
    /// `None` until [`Node::enable_joining`].
    rollback: Option<RollbackCheck>,
    /// When background work starts next.
    next_tick: Time,
}

/// What a node holds and has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Keys with a value.
    pub keys: u64,
    /// Deleted keys whose tombstones have not been removed yet.
    pub tombstones: u64,
    /// The size of its keys and records, tombstones included, without the engine's overhead.
    pub bytes: u64,
    /// The part of that which is tombstones and expired keys. They are removed only while all members are up.
    pub hidden_bytes: u64,
    /// Hints that wait for delivery.
    pub hints: u64,
    /// Keys and tombstones of which the node is no home replica. A leaving member is drained when this is 0.
    pub rows_to_hand_over: u64,
    /// Partitions that it has yet to copy, and for whose quorums it does not count.
    pub partitions_joining: u64,
    /// It runs on an old copy of its engine. The driver must stop it; only an empty engine can join again.
    pub is_rolled_back: bool,
    /// Requests that it is coordinating.
    pub pending_requests: u64,
    /// It has all that the other replicas held this long ago. It counts from the node's start at most.
    pub repair_lag: Duration,
    /// Totals since it started.
    pub counters: Counters,
}

impl Status {
    /// The size of what clients can see and delete.
    pub fn visible_bytes(&self) -> u64 {
        self.bytes - self.hidden_bytes
    }
}

impl Node {
    /// Starts from what `engine` holds, all of which must be durable. An empty engine is a new or wiped member.
    ///
    /// `seed` must be fresh randomness at every start: replica ids are drawn from it. All members count as alive at first.
    ///
    /// # Errors
    /// [`StoreError`] if the engine fails; likewise below.
    pub fn open(
        id: NodeId,
        config: Config,
        ring: Ring,
        engine: impl Engine,
        seed: u64,
        now: Now,
    ) -> Result<Node, StoreError> {
        let next_tick = now.mono + config.interval;
        let mut local = Local::new(id, config, ring, Store::open(engine)?, seed, now);
        Ok(Node {
            witness: Witness::open(&mut local)?,
            local,
            recent_updates: RecentUpdates::default(),
            rollback: None,
            coordinator: Coordinator::default(),
            hints: Hints::default(),
            repair: Repair::default(),
            transfer: Transfer::default(),
            reaper: Reaper::default(),
            next_tick,
        })
    }

    /// Turns on the joining state and the detection of rollbacks. Call it after every [`Node::open`].
    /// A node with an empty engine then joins, unless `is_complete`: it has been a replica since the keyspace began.
    pub fn enable_joining(&mut self, is_complete: bool) -> Result<(), StoreError> {
        if self.rollback.is_none() {
            let local = &mut self.local;
            let opened_at = local.store.journal.last().0;
            joining::enable(local, is_complete || opened_at > 0)?;
            self.rollback.insert(RollbackCheck::open(local, opened_at)?).send_heartbeats(local);
        }
        Ok(())
    }

    /// Tells the time for deadlines. Call it before each batch of inputs. Nothing expires until the first call.
    pub fn set_expiry_clock(&mut self, clock: ExpiryClock) {
        self.local.expiry = clock;
    }

    /// Gives the node a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::planted::Planted) {
        self.local.bugs.planted = Some(bug);
    }

    /// Takes a client's request. Exactly one [`Output::Reply`] follows, within the request timeout.
    pub fn submit(&mut self, now: Now, id: RequestId, request: Request) -> Result<(), StoreError> {
        self.local.now = now;
        self.coordinator.submit(&mut self.local, id, request)?;
        self.deliver_own_messages()
    }

    /// Takes a message. Those from nodes that are not in the ring are ignored, and so is a second copy of an update.
    pub fn handle_message(&mut self, now: Now, from: NodeId, message: Message) -> Result<(), StoreError> {
        self.local.now = now;
        if self.local.ring.contains(from) && message.body.fits() && !self.is_duplicate(from, &message) {
            self.receive(from, message)?;
        }
        self.deliver_own_messages()
    }

    /// Does what is due. Early calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) -> Result<(), StoreError> {
        self.local.now = now;
        let local = &mut self.local;
        self.coordinator.handle_timeout(local)?;
        if self.next_tick <= now.mono {
            self.next_tick = now.mono + local.config.interval;
            local.outbox.drop_unchecked();
            joining::finish_partitions(local)?;
            self.rollback.iter().for_each(|check| check.send_heartbeats(local));
            self.hints.tick(local)?;
            self.repair.tick(local)?;
            self.transfer.tick(local)?;
            self.reaper.tick(local)?;
            local.store.survey()?;
            // While all members are up, the reaper removes a key within two ticks, so counting it earlier would read it in vain.
            let delay_ms = 2 * local.config.interval.as_millis() as i64;
            local.store.count_expired(WallTime(local.passed().0.saturating_sub(delay_ms)))?;
        }
        self.deliver_own_messages()
    }

    /// Every [`Output::Persist`] up to and including `upto` is durable.
    pub fn handle_durable(&mut self, now: Now, upto: WriteSeq) -> Result<(), StoreError> {
        self.local.now = now;
        self.local.store.mark_durable(upto);
        self.local.outbox.release(upto);
        self.deliver_own_messages()
    }

    /// Takes the failure detector's verdict on a member. Safety does not depend on it.
    pub fn set_alive(&mut self, now: Now, member: NodeId, is_alive: bool) {
        self.local.now = now;
        self.local.set_alive(member, is_alive);
        self.rollback.iter().for_each(|check| check.send_heartbeat(&mut self.local, member));
    }

    /// Changes these fields of its [`Config`] for later requests. N must stay the same.
    pub fn set_options(&mut self, quorums: crate::Quorums, sloppy: bool, hints: bool, read_repair: bool) {
        assert_eq!(quorums.n(), self.local.config.quorums.n());
        self.local.config = Config { quorums, sloppy, hints, read_repair, ..self.local.config.clone() };
    }

    /// Takes a new set of members. Data moves in the background, once its old and new replicas have the same ring.
    pub fn set_ring(&mut self, ring: Ring) -> Result<(), StoreError> {
        if ring.digest() != self.local.ring.digest() {
            self.local.ring = ring;
            // What these have been promised holds for the old ring only.
            self.transfer = Transfer::default();
            self.reaper = Reaper::default();
            self.repair.on_new_ring();
            joining::on_new_ring(&mut self.local)?;
            self.rollback.iter().for_each(|check| check.send_heartbeats(&mut self.local));
        }
        Ok(())
    }

    /// The next thing for the driver to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.local.store.journal.poll_write().map(Output::Persist).or_else(|| self.local.outbox.poll())
    }

    /// When to call [`Node::handle_timeout`] next.
    pub fn next_timeout(&self) -> Time {
        self.coordinator.next_timeout().map_or(self.next_tick, |due| due.min(self.next_tick))
    }

    /// The ring that it works with.
    pub fn ring(&self) -> &Ring {
        &self.local.ring
    }

    /// The members that are joining, this one included, as far as it has heard.
    pub fn joining_members(&self) -> Vec<NodeId> {
        joining::joining_members(&self.local)
    }

    /// While it is joining, the members that it has not copied from yet.
    pub fn members_to_copy(&self) -> Vec<NodeId> {
        joining::awaited(&self.local).collect()
    }

    /// The hash of the Merkle tree's leaf that `key` belongs to, or `None` if this node has no row there.
    pub fn leaf_hash(&self, key: &[u8]) -> Option<u64> {
        let summary = self.local.store.tree.summary(Range::leaf_at(position_of(key)));
        (summary.rows > 0).then_some(summary.hash)
    }

    /// Its keys with many siblings or bytes. After a start it finds them at about a thousand rows a tick.
    pub fn heavy_keys(&self) -> &HeavyKeys {
        &self.local.store.heavy
    }

    /// What it holds and has done.
    pub fn status(&self) -> Status {
        let total = self.local.store.total();
        Status {
            keys: total.rows - total.tombstones,
            tombstones: total.tombstones,
            bytes: total.bytes,
            hidden_bytes: self.local.store.hidden_bytes,
            hints: self.local.store.hint_count(),
            rows_to_hand_over: self.local.foreign_partitions().map(|(_, summary)| summary.rows).sum(),
            partitions_joining: self.local.joining.missing.len() as u64,
            is_rolled_back: self.rollback.as_ref().is_some_and(|check| check.is_rolled_back),
            pending_requests: self.coordinator.len() as u64,
            repair_lag: self.repair.lag,
            counters: self.local.counters,
        }
    }

    fn is_duplicate(&mut self, node: NodeId, message: &Message) -> bool {
        planted!(AppliesDuplicates in self.local.bugs => return false);
        !message.is_idempotent() && !self.recent_updates.insert(Sender { node, exchange: message.exchange })
    }

    fn deliver_own_messages(&mut self) -> Result<(), StoreError> {
        while let Some(message) = self.local.outbox.poll_own() {
            self.receive(self.local.id, message)?;
        }
        Ok(())
    }

    fn receive(&mut self, node: NodeId, message: Message) -> Result<(), StoreError> {
        let local = &mut self.local;
        let from = Sender { node, exchange: message.exchange };
        if !self.witness.admit(local, from, &message) {
            return Ok(());
        }
        match message.body {
            Body::Fetch { key } => replica::on_fetch(local, from, key, None),
            Body::FetchPart { key, selection } => replica::on_fetch(local, from, key, Some(&selection)),
            Body::FetchedPart { part, .. } => self.coordinator.on_fetched_part(local, from, part),
            Body::Fetched { record, .. } => self.coordinator.on_fetched(local, from, &record),
            Body::FetchCount { key, kind } => count::on_fetch(local, from, &key, kind),
            Body::FetchedCount { count } => {
                self.coordinator.counts.on_fetched(local, from, count);
                Ok(())
            }
            Body::Apply { key, seen, update, hint_for } => {
                replica::on_apply(local, from, key, (&seen, None), &update, hint_for)
            }
            Body::ApplyPart { key, seen, update, hint_for } => {
                replica::on_apply(local, from, key, (&seen.record, Some(seen.names)), &update, hint_for)
            }
            Body::Applied { record, changed, .. } => {
                self.coordinator.on_applied(local, from, Ok(Applied { record, names: None, changed }))
            }
            Body::AppliedPart { delta, changed, .. } => self.coordinator.on_applied(
                local,
                from,
                Ok(Applied { record: delta.record, names: Some(delta.names), changed }),
            ),
            Body::Refused { error } => self.coordinator.on_applied(local, from, Err(error)),
            Body::Store { key, record, hint_for } => {
                replica::on_store(local, from, &key, (&record, None), hint_for)
            }
            Body::StorePart { key, part, hint_for } => {
                replica::on_store(local, from, &key, (&part.record, Some(&part.names)), hint_for)
            }
            Body::Stored {} => self.coordinator.on_stored(local, from, true),
            Body::StoredUncounted {} => self.coordinator.on_stored(local, from, false),
            Body::Hints { rows } => replica::on_hints(local, from, &rows),
            Body::HintsStored {} => self.hints.on_stored(local, from),
            Body::Transfer { ring, rows } => replica::on_transfer(local, from, ring, &rows),
            Body::Transferred {} => self.transfer.on_transferred(local, from),
            Body::ListHashes { ranges } => match &self.rollback {
                Some(check) if ranges.is_empty() => {
                    check.on_probe(local, from);
                    Ok(())
                }
                _ => repair::on_list_hashes(local, from, &ranges),
            },
            Body::Hashes { hashes } => {
                if let Some(check) = &mut self.rollback {
                    check.on_hashes(local, from, &hashes)?;
                }
                self.repair.on_hashes(local, from, &hashes)
            }
            Body::ListKeys { leaves, after } => repair::on_list_keys(local, from, &leaves, after.as_ref()),
            Body::Keys { keys, is_complete } => self.repair.on_keys(local, from, keys, is_complete),
            Body::ListClocks { keys } => repair::on_list_clocks(local, from, &keys),
            Body::Clocks { clocks } => self.repair.on_clocks(local, from, clocks),
            Body::Pull { keys } => repair::on_pull(local, from, &keys),
            Body::Pulled { rows, answered } => self.repair.on_pulled(local, from, &rows, answered),
            Body::Watch { ring, tombstones } => {
                self.witness.on_watch(local, from, ring, tombstones, &self.coordinator.keys_with_values())
            }
            Body::Watching {} => self.reaper.on_watching(local, from, message.generation),
            Body::Fence { ring, floors } => self.witness.on_fence(local, from, ring, &floors),
            Body::Fenced { clean } => self.reaper.on_fenced(local, from, &clean),
            Body::Reap { tombstones } => replica::on_reap(local, &tombstones),
            Body::Outdated { floor } => self.witness.raise_generation(local, floor),
            Body::Heartbeat { heartbeat } => {
                match &mut self.rollback {
                    Some(check) => check.on_heartbeat(local, from, &heartbeat)?,
                    None => local.send_now(node, from.exchange, Body::Checked { is_rolled_back: false }),
                }
                self.repair.copy_next_source(local)
            }
            Body::Checked { is_rolled_back } => {
                self.rollback.as_mut().map_or(Ok(()), |check| check.on_checked(local, from, is_rolled_back))
            }
        }
    }
}
