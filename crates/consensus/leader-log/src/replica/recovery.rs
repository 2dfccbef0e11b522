//! Rebuilds a replica from its disk after a restart, and repairs it from the leader if records were lost.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. The *meta record* is the durable state besides the log, such as the
//! epoch and the vote. A *checkpoint* is a durable snapshot of the state machine. `buggify!` (rare but legal behaviour) and `planted!` (a
//! known bug) act only in tests and simulations.
//!
//! ```text
//!   disk ──▶ intact ──▶ Follower
//!        ├─▶ log records lost ──▶ Recovering ──Repair──▶ the leader discards its earlier acknowledgements
//!        │                            ◀── RepairGoal{upto}, entries ──┘
//!        │                            └─ log durable up to `upto` ──▶ Follower
//!        ├─▶ an old copy ──▶ Recovering, in no quorum ──the leader answers a read──▶ as for lost log records
//!        └─▶ epoch and vote lost ──▶ Recovering for ever: it gets entries, but counts in no quorum
//! ```
//!
//! A replica that lost log records may have acknowledged them. If it voted with its shorter log, it could elect a leader that lacks a
//! committed entry (`DamagedReplicaAbstains`). It may vote again once it has restored the leader's log up to the *goal*, which is the
//! leader's last slot when the loss is reported. By then the leader's log holds every entry that the replica acknowledged and that can
//! still commit. `docs/internals/protocols/raft.md` has the proof.
//!
//! An old copy of a disk has also forgotten later epochs. A deposed leader could set it a goal that is too low, and then commit with its
//! help. So it first waits for a read index, which shows that the leader has a quorum without it.
//!
//! # Source
//! Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST'18.

use consensus::{Config, Out, Recovered};
use types::{Epoch, NodeId, Now, Rng, Slot, SlotState, Time, assert_invariant, buggify, planted};

use super::Replica;
use super::append::Following;
use super::election_timer::ElectionTimer;
use super::read::ReadRequests;
use crate::configurations::Configurations;
use crate::log::Log;
use crate::writes::Writes;
use crate::{Common, Core, HardState, Integrity, Record, Stamp};

/// The progress of a damaged replica's repair.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Repair {
    /// The slot up to which the log must be restored, as set by the current leader.
    goal: Option<Slot>,
    /// Whether the disk still holds the damaged tail. It must be truncated before the next append.
    cut_due: bool,
    /// Whether the disk is an old copy, and no leader has shown yet that it is current.
    awaits_current_leader: bool,
}

impl Repair {
    /// Discards the goal, because the new epoch's leader must set its own.
    pub fn enter_epoch(&mut self) {
        self.goal = None;
    }

    /// Records that the log on disk was reset, which removed the damaged tail.
    pub fn nothing_to_cut(&mut self) {
        self.cut_due = false;
    }
}

/// The usable part of the log that was found on disk.
#[derive(Debug)]
pub struct Salvage {
    /// The intact, contiguous records.
    pub log: Log,
    /// The latest epoch of any usable record. A meta record with an earlier epoch is stale.
    pub seen: Epoch,
    /// Whether records that may have been acknowledged are missing.
    pub lost: bool,
    /// Whether the disk shows no sign of ever having held a log.
    is_untouched: bool,
    fix: Fix,
}

/// The write that brings the log on disk in line with the salvaged one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fix {
    None,
    /// Some applied records are unusable. The state machine covers them, so they are compacted away.
    Compact,
    /// The log does not connect to the state machine, and must restart after the applied slot.
    Reset,
}

impl Replica {
    /// Builds a replica from its disk. Also returns the protocol's meta record, unless that is missing, damaged or stale.
    pub fn restored<C: Core>(
        config: Config,
        seed: u64,
        mut disk: Recovered<C>,
        now: Now,
    ) -> (Replica, Option<C::Meta>) {
        let (salvage, above) = Salvage::of_applied(&mut disk);
        let salvage = match salvage.fix {
            // The log does not contain the applied entry. Any records in `above` then follow an entry that was never committed, so they
            // are dropped.
            Fix::Reset => salvage,
            _ => salvage.with_above(above, disk.tail_damaged),
        };
        planted!(DamageFallsBack in config => let salvage = salvage.bug_falls_back(disk.applied));
        planted!(DamageIsTruncation in config => let salvage = salvage.bug_hides_damage());
        Replica::rebuilt(config, seed, disk, salvage, now)
    }

    /// Like [`restored`](Replica::restored), for a protocol that salvages the log itself.
    pub fn rebuilt<C: Core>(
        config: Config,
        seed: u64,
        disk: Recovered<C>,
        salvage: Salvage,
        now: Now,
    ) -> (Replica, Option<C::Meta>) {
        let Salvage { log, seen, lost, is_untouched, fix } = salvage;
        let (applied, _) = disk.applied;
        let settled = Some(disk.membership).filter(|it| !it.members.is_empty());
        let is_fresh = is_untouched && matches!(disk.meta, SlotState::Missing);
        // A replica writes each epoch to its meta record before, or together with, its first entry of that epoch. So a meta record with
        // an earlier epoch than the log's is stale.
        let is_latest = |meta: &C::Meta| C::remembered(meta).0 >= seen;
        let meta = disk.meta.ok().filter(|meta| C::is_sensible_meta(meta) && is_latest(meta));
        let (epoch, hard_state) = match &meta {
            Some(meta) => C::remembered(meta),
            // The meta record is a replica's first write, so it can be missing only on a disk without a log.
            None if is_fresh => Default::default(),
            None => (seen, HardState { integrity: Integrity::MetaLost, ..HardState::default() }),
        };
        let found = if lost { Integrity::LogLost } else { Integrity::Intact };
        let gives_up_repair = config.trusts_old_disk && hard_state.integrity == Integrity::LogLost;
        // Mix this start's circumstances into the seed, so that a restart draws other numbers even if it is given the same seed.
        let identity = [config.id.0, epoch.number, log.last().0, applied.0, now.mono.0, now.wall.0 as u64];
        let mut rng = Rng::keyed(seed, &identity);
        // The incarnation is a random number that identifies the disk. 0 means "none yet", so `| 1` rules it out. The session identifies
        // this run of the process.
        let is_new_disk = hard_state.incarnation == 0;
        let incarnation = if is_new_disk { rng.next_u64() | 1 } else { hard_state.incarnation };
        let stamp = Stamp { incarnation, session: rng.next_u64() };
        let read_requests = ReadRequests::new(rng.next_u64());
        // Start from the state machine's membership. If it has none yet, use the one in the settings, which is in no slot.
        let settled = match settled {
            Some(membership) => Configurations::new(applied, membership),
            None => Configurations::new(Slot::ZERO, config.membership.clone()),
        };
        let configurations = with_log(settled, applied, &log);
        let wall = log.latest_wall().max(Some(hard_state.wall)).unwrap_or_default();
        let election_timer =
            ElectionTimer { deadline: now.mono, wait: config.election_timeout, contact: None, promise: None };
        let mut replica = Replica {
            epoch,
            integrity: if gives_up_repair { found } else { hard_state.integrity.max(found) },
            founded: hard_state.founded || configurations.is_pinned(),
            stamp,
            writes: Writes::new(log.last()),
            log,
            configurations,
            commit: applied,
            emitted: applied,
            applied,
            checkpoint: applied,
            checkpoint_asked: None,
            lag_bytes_max: 0,
            emitted_gate: consensus::WriteSeq::NONE,
            wall,
            leading: None,
            leader: None,
            election_timer,
            election_rounds: Default::default(),
            following: Following::new(applied, read_requests),
            quiescent: false,
            absent: Vec::new(),
            repair: Repair { goal: None, cut_due: lost, awaits_current_leader: config.has_old_disk },
            announced: None,
            announced_membership: 0,
            proposals: Vec::new(),
            proposals_bytes: 0,
            rng,
            config,
        };
        replica.finish_restore(fix, now);
        if (is_new_disk || gives_up_repair) && !replica.repair.cut_due {
            replica.save_meta();
        }
        (replica, meta)
    }

    /// Schedules the write that `fix` names, and sets the first election timeout. A sole voter campaigns at once.
    fn finish_restore(&mut self, fix: Fix, now: Now) {
        match fix {
            // After a loss, leave the disk as it is until the repair starts to write, so that another restart detects the loss again. See
            // `cut_lost_tail`.
            _ if self.repair.cut_due => {}
            Fix::None => {}
            Fix::Compact => self.writes.compact_to(self.log.base()),
            Fix::Reset => self.writes.reset_to(self.log.base()),
        }
        self.log.evict(self.applied, self.config.cache_bytes_max);
        let me = self.config.id;
        if !self.is_quorum(|node| node == me) {
            self.draw_deadline(now);
            // The replica may have promised the leader, just before the restart, not to vote for a while. That promise is not on disk.
            self.assume_lease_granted(now);
        }
        planted!(SoleVoterNeverCampaigns in self.config => self.bug_never_campaigns());
        planted!(NeverReplays in self.config => self.bug_skips_replay());
    }

    /// Truncates the damaged tail on disk, before the first append after a loss. The same atomic write records the loss in the meta
    /// record. Otherwise a crash in between would leave a shorter log that looks intact.
    pub(crate) fn cut_lost_tail(&mut self) {
        if !std::mem::take(&mut self.repair.cut_due) {
            return;
        }
        self.save_meta();
        if self.log.last() == self.log.base() {
            self.writes.reset_to(self.log.base());
        } else {
            self.writes.truncate_from(self.log.last().next());
        }
    }

    /// False if this replica has lost its epoch and vote. It may have voted for a later leader, so it cannot confirm this one.
    pub fn counts_in_quorums(&self) -> bool {
        self.integrity != Integrity::MetaLost && !self.repair.awaits_current_leader
    }

    /// Begins the repair of an old disk, because `leader` has answered a read of this run with a quorum that did not include it.
    pub(crate) fn confirm_leader(&mut self, leader: NodeId, out: &mut Out<impl Core>) {
        if std::mem::take(&mut self.repair.awaits_current_leader) {
            self.ask_for_repair(leader, Time(0), out);
        }
    }

    /// Only a peer that counts in quorums answers heartbeats. A peer with an old disk says so by a report too, but that may be lost.
    pub(crate) fn note_heartbeat_answered(&mut self, peer: NodeId, sent: Time) {
        // `tell_epoch` sends the same message without a time, also from a replica that does not count.
        if sent > Time(0)
            && let Some(progress) = self.progress(peer)
        {
            progress.remembers = true;
        }
    }

    /// Reports a loss to the leader, at each heartbeat until the leader sets a goal. A replica that lost its meta record sends this
    /// for ever, instead of a heartbeat reply.
    pub(crate) fn ask_for_repair(&self, leader: NodeId, sent: Time, out: &mut Out<impl Core>) {
        let meta_lost = !self.counts_in_quorums();
        let is_known = self.repair.goal.is_some() && !meta_lost;
        if is_known || self.integrity == Integrity::Intact {
            return;
        }
        let message = Common::Repair { epoch: self.epoch, by: self.stamp, sent, meta_lost };
        self.send_reply(leader, message, self.gate_meta(), out);
    }

    /// Handles a peer's report of a loss, and gives the peer this log's last slot as its goal. The caller has already discarded the
    /// acknowledgements from before the peer's restart.
    pub(crate) fn on_repair(
        &mut self,
        from: NodeId,
        session: u64,
        meta_lost: bool,
        out: &mut Out<impl Core>,
    ) {
        let (epoch, upto) = (self.epoch, self.log.last());
        let Some(progress) = self.progress(from) else { return };
        progress.remembers = !meta_lost;
        // The report stands in for a heartbeat reply, but does not say how far the peer's log matches. The maximum keeps that from
        // looking like a further restart.
        self.detect_lost_appends(from, Slot(u64::MAX), out);
        self.send_control(from, Common::RepairGoal { epoch, session, upto }, consensus::WriteSeq::NONE, out);
    }

    /// Adopts the leader's goal. A goal that was meant for an earlier run of this process may be too low, and is ignored.
    pub(crate) fn on_repair_goal(&mut self, session: u64, upto: Slot) {
        if session == self.stamp.session && self.repair.goal.is_none() && !self.repair.awaits_current_leader {
            self.repair.goal = Some(upto);
            self.following.ack_due = true;
        }
    }

    /// Ends the repair once the log matches the leader's up to the goal, and is durable.
    pub(crate) fn try_finish_repair(&mut self, now: Now) {
        let repaired = self.following.verified.min(self.writes.durable_slot());
        planted!(RepairEndsEarly in self.config => let repaired = Slot(u64::MAX));
        let has_reached_goal = self.repair.goal.is_some_and(|goal| repaired >= goal);
        if self.integrity == Integrity::LogLost
            && has_reached_goal
            && !buggify!(self.config.buggify, "replica.repair.finished_later")
        {
            let (goal, durable) = (self.repair.goal, self.writes.durable_slot());
            assert_invariant!(
                goal <= Some(durable),
                DamagedReplicaAbstains,
                "repaired up to {durable:?}, goal {goal:?}"
            );
            self.cut_lost_tail();
            self.integrity = Integrity::Intact;
            self.save_meta();
            self.draw_deadline(now);
        }
    }
}

/// Adds the configurations that the log holds above the applied slot.
fn with_log(mut configurations: Configurations, applied: Slot, log: &Log) -> Configurations {
    let records = log.read(applied.next(), log.last(), u64::MAX).unwrap_or_default();
    for (slot, record) in (applied.next().0..).map(Slot).zip(records) {
        if let Some(membership) = record.entry.membership() {
            configurations.append(slot, membership);
        }
    }
    configurations
}

impl Salvage {
    /// Salvages the log up to the applied slot. Also returns the records above that slot, unexamined.
    pub fn of_applied<C: Core>(disk: &mut Recovered<C>) -> (Salvage, Vec<SlotState<Record>>) {
        let (applied, epoch) = disk.applied;
        let is_untouched = disk.log.is_empty() && !disk.tail_damaged && disk.applied == Default::default();
        let base = disk.first.prev();
        let mut records = std::mem::take(&mut disk.log);
        while matches!(records.last(), Some(SlotState::Missing)) {
            records.pop(); // nothing was ever durably written here
        }
        let empty = Log::new(applied, epoch);
        let reset = |log, lost| Salvage { log, seen: epoch, lost, is_untouched, fix: Fix::Reset };
        if applied < base {
            // The slots between the state machine and the log are lost.
            return (reset(empty, true), Vec::new());
        }
        if applied > base.plus(records.len() as u64) {
            // The crash came after a checkpoint was installed, but before the log was reset.
            return (reset(empty, disk.tail_damaged), Vec::new());
        }
        let above = records.split_off(applied.above(base) as usize);
        match keep_below(base, records, empty) {
            (log, Fix::Reset) => (reset(log, disk.tail_damaged), above),
            (log, fix) => (Salvage { log, seen: epoch, lost: false, is_untouched, fix }, above),
        }
    }

    /// Adds the records above the applied slot, up to the first unusable one. Any from there on count as lost.
    fn with_above(mut self, records: Vec<SlotState<Record>>, tail_damaged: bool) -> Salvage {
        let count = records.len() as u64;
        let before = self.log.last();
        for record in records.into_iter().map_while(SlotState::ok) {
            if record.epoch < self.log.last_epoch() {
                break; // epochs never decrease in an intact log
            }
            self.log.append(record);
        }
        let kept = self.log.last().above(before);
        // No usable record is left at all, so start the log afresh.
        if self.fix == Fix::Compact && kept == 0 {
            self.fix = Fix::Reset;
        }
        self.lost = tail_damaged || kept < count;
        self.seen = self.seen.max(self.log.last_epoch());
        self
    }
}

/// Rebuilds the log up to the applied slot. If any record is unusable, returns `empty`, a log that starts after that slot. The records
/// are all applied, so dropping them only means that a lagging peer needs a checkpoint.
fn keep_below(base: Slot, records: Vec<SlotState<Record>>, empty: Log) -> (Log, Fix) {
    let count = records.len();
    let records: Vec<Record> = records.into_iter().map_while(SlotState::ok).collect();
    let Some(last) = records.last() else {
        return (empty, if count == 0 { Fix::None } else { Fix::Compact });
    };
    if records.len() < count || !records.is_sorted_by_key(|record| record.epoch) {
        return (empty, Fix::Compact);
    }
    if last.epoch != empty.last_epoch() {
        return (empty, Fix::Reset);
    }
    // The epoch before the first record is unknown, so that record becomes the base.
    let mut log = Log::new(base.next(), records[0].epoch);
    for record in records.into_iter().skip(1) {
        log.append(record);
    }
    (log, Fix::None)
}
