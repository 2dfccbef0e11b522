//! The parameters that a seed fixes before a run: cluster size, latencies, workload and fault profile.
//!
//! Swarm testing: each run switches whole classes of faults and operations off, and draws the intensity of the
//! rest, because a run that does a little of everything seldom does enough of one thing.
//!
//! # Source
//! Groce, Zhang, Eide, Chen, Regehr, "Swarm Testing", ISSTA 2012.

mod baseline;

use std::time::Duration;

use consensus::{Capabilities, Config, FaultModel, Membership};
use sim_kernel::random::{self, Purpose, millis_between, pick_micros};
use sim_kernel::schedule::{FaultProfile, ScheduleParameters};
use types::{Buggify, NodeId, Rng};

use crate::options::Options;
use baseline::baseline;
pub(crate) use baseline::fault_free;

/// Everything about a run that is fixed before it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// Replicas that the group begins with, `n1` and up.
    pub nodes: u64,
    /// Nodes after these that are no members yet.
    pub spares: u64,
    /// How long clients and faults go on before the cluster is healed.
    pub fault_phase: Duration,
    /// Speeds of the machines.
    pub pace: Pace,
    /// Sizes and time-outs that the protocol is configured with.
    pub tuning: Tuning,
    /// What clients do.
    pub workload: Workload,
    /// What goes wrong, and how often.
    pub fault_profile: FaultProfile,
}

/// How long things take on a machine. Pairs are least and most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pace {
    /// From an input's arrival to the batch that takes it.
    pub step: (Duration, Duration),
    /// From a write to the end of its sync.
    pub sync: (Duration, Duration),
    /// From committed entries to their effect.
    pub apply: (Duration, Duration),
    /// How far wall clocks stand apart, at most.
    pub skew: Duration,
    /// How much monotonic clocks gain or lose, at most, in parts per million.
    pub drift_ppm: u64,
    /// One node whose clock is ten times as wrong as that.
    pub worst_clock: Option<NodeId>,
    /// How often the state engine makes itself durable behind everybody's back, a batch, in parts per million.
    pub engine_persist_ppm: u32,
    /// Replicas are compared after every slot that is a multiple of this.
    pub compare_every: u64,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
}

/// Sizes and time-outs of a replica, in terms that every protocol knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// How often a leader says that it lives.
    pub heartbeat: Duration,
    /// A follower campaigns after between once and twice this long without a leader.
    pub election: Duration,
    /// Entries are sent in messages of at most this many bytes (or one entry).
    pub message_bytes: u64,
    /// Messages under way to one peer.
    pub window_messages: u64,
    /// A checkpoint is taken after this many entries.
    pub checkpoint_entries: u64,
    /// Entries that stay in the log below a checkpoint, for slow followers.
    pub keep_entries: u64,
    /// Bytes of a checkpoint's chunk.
    pub chunk_bytes: u64,
    /// Bytes of one proposal of a submitter.
    pub batch_bytes: u64,
    /// Committed entries that the state machine takes at once.
    pub apply_entries: u64,
    /// Bytes of old entries that a replica keeps in memory.
    pub cache_bytes: u64,
    /// Without work until a group falls silent.
    pub quiesce_after: Option<Duration>,
    /// Who shall lead rather than others.
    pub preferred: Option<NodeId>,
    /// Lease reads, and how far clocks may be from true, in parts per million.
    pub lease_drift_ppm: Option<u64>,
}

/// What clients do. Weights are relative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// How many clients; each waits for an answer before it asks again.
    pub clients: u64,
    /// How many keys they share.
    pub keys: u64,
    /// How long a client waits between an answer and its next question, at most.
    pub think: Duration,
    /// How long a client waits for an answer.
    pub timeout: Duration,
    /// How often a client moves to another node after an answer, in parts per million.
    pub roam_ppm: u32,
    /// How often somebody compacts, about; `None`: never.
    pub compact_every: Option<Duration>,
    /// Weights of the operations.
    pub mix: OpMix,
}

/// Relative frequencies of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpMix {
    /// Put a unique value.
    pub put: u32,
    /// Linearizable get.
    pub get: u32,
    /// Serializable get: possibly stale, never invented.
    pub stale_get: u32,
    /// Delete a key.
    pub delete: u32,
    /// Put if the key still holds what this client saw last.
    pub swap: u32,
    /// Write two keys at once.
    pub pair: u32,
}

impl Setup {
    /// Draws a setup. Of the options only what the protocol can do and the numbers of nodes and clients count: whatever else
    /// a seed decides is the same for every protocol.
    pub fn draw(seed: u64, options: &Options) -> Setup {
        if options.narrow {
            return crate::narrow::setup(seed, baseline(options));
        }
        let mut setup = if options.baseline { baseline(options) } else { Setup::of_seed(seed, options) };
        setup.workload.clients = options.clients.unwrap_or(setup.workload.clients);
        setup
    }

    fn of_seed(seed: u64, options: &Options) -> Setup {
        let Capabilities { fault, reconfigure, .. } = options.protocol.capabilities();
        let mut rng = random::rng(seed, Purpose::Setup, [0; 3]);
        let sizes: &[u64] = match fault {
            FaultModel::Crash => &[3, 3, 3, 3, 3, 5, 5, 5, 5, 1, 2, 4],
            FaultModel::Byzantine => &[4, 4, 4, 4, 4, 4, 7, 7, 7, 1, 5, 6],
        };
        let drawn = *rng.pick(sizes).unwrap_or(&3);
        let fault_phase = millis_between(&mut rng, 4_000, 9_000);
        let mut tuning = Tuning::draw(&mut rng);
        let mut clocks = random::rng(seed, Purpose::Clock, [0; 3]);
        let bound_ppm = *clocks.pick(&[1_000, 10_000, 50_000]).unwrap_or(&1_000);
        tuning.lease_drift_ppm = (clocks.below(2) == 0).then_some(bound_ppm);
        let mut habits = random::rng(seed, Purpose::Setup, [1, 0, 0]);
        tuning.quiesce_after = (habits.below(3) == 0).then(|| tuning.heartbeat * 3);
        tuning.preferred = (habits.below(4) == 0).then(|| NodeId(habits.between(1, 3)));
        let drift_ppm = if clocks.below(3) == 0 { 0 } else { bound_ppm * 9 / 10 };
        let worst_clock = (clocks.below(4) == 0).then(|| NodeId(clocks.between(1, 5)));
        let mut setup = Setup {
            nodes: options.nodes.unwrap_or(drawn),
            spares: FaultProfile::spares(seed),
            fault_phase,
            pace: Pace { drift_ppm, worst_clock, ..Pace::draw(&mut rng) },
            workload: Workload::draw(&mut rng, fault_phase, seed),
            fault_profile: FaultProfile::draw(&mut rng, tuning.election, seed),
            tuning,
        };
        setup.fault_profile.byzantine_nodes =
            FaultProfile::byzantine_nodes(seed, fault.byzantine_max(setup.nodes));
        if reconfigure.is_empty() {
            (setup.spares, setup.fault_profile.member) = (0, 0);
        }
        setup.slowed(*habits.pick(&[1, 1, 1, 1, 1, 1, 1, 1, 10, 100]).unwrap_or(&1))
    }

    /// The same in slow motion: clients, time-outs and faults take `times` as long, machines and links do not. What only
    /// shows after minutes is met so: sessions that expire, clocks that drift far apart.
    fn slowed(mut self, times: u32) -> Setup {
        self.fault_phase *= times;
        self.tuning.heartbeat *= times;
        self.tuning.election *= times;
        self.tuning.quiesce_after = self.tuning.quiesce_after.map(|after| after * times);
        self.workload.think *= times;
        self.workload.timeout *= times;
        self.workload.compact_every = self.workload.compact_every.map(|every| every * times);
        self.fault_profile.gap *= times;
        self.fault_profile.fault_max *= times;
        self
    }

    /// What the generator of fault schedules needs to know.
    pub(crate) fn schedule_parameters(&self) -> ScheduleParameters {
        ScheduleParameters {
            profile: self.fault_profile.clone(),
            nodes: self.nodes,
            spares: self.spares,
            fault_phase: self.fault_phase,
            election: self.tuning.election,
            heartbeat: self.tuning.heartbeat,
            drift_ppm: self.pace.drift_ppm,
        }
    }

    /// The setup as a trace header records it: the `Debug` text, with the names that the trace format has fixed.
    pub(crate) fn header_text(&self) -> String {
        const FIXED_NAMES: [(&str, &str); 5] = [
            (" fault_phase:", " storm:"),
            (" timeout:", " patience:"),
            (" fault_profile: FaultProfile", " climate: Climate"),
            (" NetworkProfile", " Weather"),
            (" byzantine_nodes:", " liars:"),
        ];
        FIXED_NAMES.iter().fold(format!("{self:?}"), |text, (name, fixed)| text.replace(name, fixed))
    }

    /// Who takes part in the beginning.
    pub fn voters(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(NodeId).collect()
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        (1..=self.nodes + self.spares).map(NodeId).collect()
    }
}

impl Pace {
    /// How much the clock of one node usually gains.
    pub(crate) fn drift_of(&self, seed: u64, id: NodeId) -> i64 {
        let mut rng = random::rng(seed, Purpose::Clock, [id.0, 1, 0]);
        let most = i64::try_from(self.drift_ppm).unwrap_or(0);
        match self.worst_clock == Some(id) {
            true => *rng.pick(&[-10 * most, 10 * most]).unwrap_or(&0),
            false => rng.between(0, 2 * self.drift_ppm) as i64 - most,
        }
    }

    fn draw(rng: &mut Rng) -> Pace {
        let sync_most = pick_micros(rng, &[200, 1_000, 5_000, 20_000]);
        let apply_most = pick_micros(rng, &[50, 500, 5_000, 20_000]);
        Pace {
            step: (Duration::ZERO, pick_micros(rng, &[0, 20, 100, 1_000])),
            sync: (sync_most / 4, sync_most),
            apply: (apply_most / 4, apply_most),
            skew: millis_between(rng, 0, 500),
            drift_ppm: 0,
            worst_clock: None,
            engine_persist_ppm: *rng.pick(&[0, 10_000, 200_000]).unwrap_or(&0),
            segment_bytes: *rng.pick(&[4 << 10, 8 << 10, 32 << 10]).unwrap_or(&(8 << 10)),
            compare_every: *rng.pick(&[4, 64, 64, 64]).unwrap_or(&64),
        }
    }
}

impl Tuning {
    /// The configuration of one replica of any protocol. `initial_members` are the voters that the group begins with; nobody
    /// for a node that joins it later.
    pub(crate) fn config(
        &self,
        id: NodeId,
        initial_members: Membership,
        options: &Options,
        buggify: &Buggify,
    ) -> Config {
        #[cfg(not(development))]
        let _ = options;
        Config {
            heartbeat_interval: self.heartbeat,
            election_timeout: self.election,
            entry_bytes_max: self.batch_bytes,
            append_bytes_max: self.message_bytes,
            inflight_messages_max: self.window_messages,
            cache_bytes_max: self.cache_bytes,
            checkpoint_entries: self.checkpoint_entries,
            retained_entries: self.keep_entries,
            quiesce_after: self.quiesce_after,
            priority: if self.preferred == Some(id) { 2 } else { 1 },
            lease_drift_ppm: self.lease_drift_ppm,
            buggify: buggify.clone(),
            #[cfg(development)]
            planted: options.planted.and_then(crate::planted::Bug::in_core),
            membership: initial_members,
            ..Config::new(id, [])
        }
    }

    fn draw(rng: &mut Rng) -> Tuning {
        let heartbeat = millis_between(rng, 20, 60);
        let checkpoint_entries = *rng.pick(&[8, 30, 100, 100_000]).unwrap_or(&100);
        Tuning {
            heartbeat,
            election: heartbeat * u32::try_from(rng.between(4, 8)).unwrap_or(4),
            message_bytes: *rng.pick(&[1, 300, 2_000, 64 << 10]).unwrap_or(&2_000),
            window_messages: *rng.pick(&[1, 4, 16, 64]).unwrap_or(&16),
            checkpoint_entries,
            keep_entries: *rng.pick(&[0, 5, 50]).unwrap_or(&5),
            chunk_bytes: *rng.pick(&[200, 1_000, 16 << 10]).unwrap_or(&1_000),
            batch_bytes: *rng.pick(&[1, 500, 1 << 20]).unwrap_or(&500),
            apply_entries: {
                rng.below(3); // unused, but without this draw every seed would mean another run
                *rng.pick(&[1, 7, 64]).unwrap_or(&7)
            },
            quiesce_after: None,
            preferred: None,
            lease_drift_ppm: None,
            cache_bytes: *rng.pick(&[0, 500, 1 << 20]).unwrap_or(&500),
        }
    }
}

impl Workload {
    /// Somebody compacts in half of the runs, between three and a hundred times.
    fn compactions(seed: u64, fault_phase: Duration) -> Option<Duration> {
        let mut rng = random::rng(seed, Purpose::Compaction, [u64::MAX, 0, 0]);
        (rng.below(2) == 0).then(|| fault_phase / rng.between(3, 100) as u32)
    }

    fn draw(rng: &mut Rng, fault_phase: Duration, seed: u64) -> Workload {
        let clients = rng.between(3, 12);
        let operations = rng.between(200, 500);
        let each = fault_phase.as_micros() as u64 * clients / operations;
        let mut switch = |most: u64| if rng.below(3) == 0 { 0 } else { rng.between(1, most) as u32 };
        let mix = OpMix {
            put: 1 + switch(10),
            get: 1 + switch(10),
            stale_get: switch(3),
            delete: switch(3),
            swap: switch(6),
            pair: switch(4),
        };
        Workload {
            clients,
            keys: rng.between(1, 5),
            think: Duration::from_micros(each * 2),
            timeout: millis_between(rng, 300, 2_000),
            roam_ppm: *rng.pick(&[0, 20_000, 200_000]).unwrap_or(&0),
            compact_every: Workload::compactions(seed, fault_phase),
            mix,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_clients_changes_nothing_else() {
        for baseline in [false, true] {
            let mut expected = Setup::draw(3, &Options { baseline, ..Options::default() });
            expected.workload.clients = 1;
            assert_eq!(
                Setup::draw(3, &Options { baseline, clients: Some(1), ..Options::default() }),
                expected
            );
        }
    }

    /// Trace hashes cover the header, so renaming a field must not change it.
    #[test]
    fn the_trace_header_keeps_its_released_text() {
        let options = Options { protocol: consensus_dispatch::ProtocolName::Pbft, ..Options::default() };
        let released = "Setup { nodes: 4, spares: 0, storm: 5.661s, pace: Pace { step: (0ns, 1ms), sync: (5ms, 20ms), apply: \
            (125µs, 500µs), skew: 2ms, drift_ppm: 0, worst_clock: None, engine_persist_ppm: 0, compare_every: \
            64, segment_bytes: 32768 }, tuning: Tuning { heartbeat: 23ms, election: 161ms, message_bytes: 2000, \
            window_messages: 16, checkpoint_entries: 100, keep_entries: 0, chunk_bytes: 1000, batch_bytes: 500, \
            apply_entries: 7, cache_bytes: 0, quiesce_after: Some(69ms), preferred: \
            None, lease_drift_ppm: Some(1000) }, workload: Workload { clients: 6, keys: 4, think: 220.558ms, \
            patience: 1.868s, roam_ppm: 200000, compact_every: None, mix: OpMix { put: 3, get: 9, stale_get: 1, \
            delete: 2, swap: 2, pair: 3 } }, climate: Climate { net: Weather { loss_ppm: 0, dup_ppm: 1000, \
            delay_min: 1ms, delay_max: 1ms }, gap: 496ms, fault_max: 805ms, crash: 6, blackout: 0, rot: 1, wipe: \
            1, disk: 7, disk_faults: [CrashBefore, Torn, Error, Full, ReadOnly, Flip], disk_acts: [List, Write, \
            Allocate, Sync], pause: 1, cut: 0, clog: 1, storm: 4, slow: 0, clock: 0, churn: 8, split_vote: 4, \
            member: 0, transfer: 0, reset: 2, poison: 0, liars: 0 } }";
        assert_eq!(Setup::draw(3, &options).header_text(), released);
    }
}
