//! Fixed setups without random faults, for protocol comparisons and the disk fault sweep.
//!
//! The seed still decides message delays, latencies and client requests.

use std::time::Duration;

use consensus::Config;
use sim_kernel::network::NetworkProfile;
use sim_kernel::schedule::{Fault, FaultProfile, Schedule};
use types::{NodeId, Time};

use super::{OpMix, Pace, Setup, Tuning, Workload};
use crate::options::Options;

/// So long go clients on; longer if a fault lasts longer.
const FAULT_PHASE: Duration = Duration::from_secs(14);

/// A cluster as it is deployed by default, and clients that write some two hundred times a second: protocols are compared
/// in it.
pub(super) fn baseline(options: &Options) -> Setup {
    let capabilities = options.protocol.capabilities();
    let defaults = Config::new(NodeId(0), []);
    let mut setup = fault_free(options.nodes.unwrap_or(capabilities.fault.replicas(1)));
    let end = options.schedule.as_ref().map_or(Time(0), Schedule::end);
    setup.fault_phase = FAULT_PHASE.max(end.since(Time(0)));
    // A spare only where somebody puts it to use: it would pass for a follower elsewhere.
    let faults = options.schedule.iter().flat_map(|schedule| &schedule.faults);
    let is_used = faults.map(|timed| &timed.fault).any(|fault| matches!(fault, Fault::Member { .. }));
    setup.spares = u64::from(is_used && !capabilities.reconfigure.is_empty());
    setup.tuning = Tuning {
        heartbeat: defaults.heartbeat_interval,
        election: defaults.election_timeout,
        message_bytes: defaults.append_bytes_max,
        window_messages: defaults.inflight_messages_max,
        checkpoint_entries: defaults.checkpoint_entries,
        keep_entries: defaults.retained_entries,
        cache_bytes: defaults.cache_bytes_max,
        ..setup.tuning
    };
    setup.workload = Workload {
        clients: 9,
        keys: 100,
        think: Duration::from_millis(80),
        timeout: Duration::from_secs(1),
        roam_ppm: 0,
        compact_every: None,
        mix: OpMix { put: 1, get: 0, stale_get: 0, delete: 0, swap: 0, pair: 0 },
    };
    setup
}

/// Members on fair machines, four clients, and no faults of their own.
pub(crate) fn fault_free(nodes: u64) -> Setup {
    Setup {
        nodes,
        spares: 0,
        fault_phase: Duration::from_millis(700),
        pace: Pace {
            step: (Duration::ZERO, Duration::from_micros(20)),
            sync: (Duration::from_micros(200), Duration::from_micros(800)),
            apply: (Duration::from_micros(50), Duration::from_micros(200)),
            skew: Duration::ZERO,
            drift_ppm: 0,
            worst_clock: None,
            engine_persist_ppm: 20_000,
            segment_bytes: 32 << 10,
            compare_every: 64,
        },
        tuning: Tuning {
            heartbeat: Duration::from_millis(20),
            election: Duration::from_millis(80),
            message_bytes: 2_000,
            window_messages: 16,
            checkpoint_entries: 100_000,
            keep_entries: 50,
            chunk_bytes: 500,
            batch_bytes: 1 << 20,
            apply_entries: 64,
            cache_bytes: 500,
            quiesce_after: None,
            preferred: None,
            lease_drift_ppm: None,
        },
        workload: Workload {
            clients: 4,
            keys: 3,
            think: Duration::from_millis(40),
            timeout: Duration::from_millis(300),
            roam_ppm: 50_000,
            compact_every: None,
            mix: OpMix { put: 6, get: 2, stale_get: 1, delete: 1, swap: 1, pair: 1 },
        },
        fault_profile: FaultProfile {
            net: NetworkProfile::RELIABLE,
            gap: Duration::ZERO,
            fault_max: Duration::ZERO,
            crash: 0,
            blackout: 0,
            wipe: 0,
            rot: 0,
            disk: 0,
            disk_faults: Vec::new(),
            disk_acts: Vec::new(),
            pause: 0,
            cut: 0,
            clog: 0,
            storm: 0,
            slow: 0,
            clock: 0,
            churn: 0,
            split_vote: 0,
            member: 0,
            transfer: 0,
            reset: 0,
            poison: 0,
            byzantine_nodes: 0,
        },
    }
}
