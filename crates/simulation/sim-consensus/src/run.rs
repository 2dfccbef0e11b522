//! A whole run: the fault phase, the liveness phase, final reads and the history checks.
//!
//! ```text
//!   0 ── fault phase ──▶ heal a core ── progress? ──▶ final reads ──▶ equal replicas ──▶ checkers
//!      clients, faults      other faults become permanent
//! ```

use consensus::Consensus;
use event_schema::{Details, Kind, Recorder, Stamp};
use sim_kernel::Violation;
use sim_kernel::network::NetworkProfile;
use sim_kernel::schedule::Schedule;
use types::{Buggify, Time};

use crate::cluster::Cluster;
use crate::options::{Options, idles};
use crate::report::{Failure, Report, add_coverage};
use crate::setup::Setup;
use crate::{narrow, schedule};

/// Runs one seed.
pub fn run_seed(options: &Options, seed: u64) -> Report {
    run_recorded(options, seed, Recorder::off())
}

/// Runs one seed and records what happens. The recorder changes nothing about the run.
pub fn run_recorded(options: &Options, seed: u64, recorder: Recorder) -> Report {
    consensus_dispatch::dispatch!(options.protocol, P => run::<P>(options, seed, recorder))
}

/// The header of a trace of this run.
pub fn trace_header(options: &Options, seed: u64, build: &str) -> event_schema::Header {
    let setup = Setup::draw(seed, options);
    let schedule = schedule::for_run(options, seed, &setup);
    event_schema::Header::new(seed, options.protocol.to_string(), setup.ids(), build)
        .option("setup", setup.header_text())
        .option("schedule", schedule.to_string())
}

/// Runs one seed of one protocol.
pub fn run<P: Consensus>(options: &Options, seed: u64, recorder: Recorder) -> Report {
    play::<P, ()>(
        options,
        seed,
        recorder,
        |cluster, _| if options.narrow { narrow::run(cluster) } else { Ok(()) },
    )
    .0
}

/// The same; `watch` sees the cluster before anything happens, and may let it go on up to the end of its fault phase.
pub(crate) fn play<P: Consensus, W>(
    options: &Options,
    seed: u64,
    recorder: Recorder,
    watch: impl FnOnce(&mut Cluster<P>, &Options) -> Result<W, Violation>,
) -> (Report, Option<W>) {
    let setup = Setup::draw(seed, options);
    let mut schedule = schedule::for_run(options, seed, &setup);
    if idles!(options, InjectsNothing) {
        schedule =
            Schedule { net: NetworkProfile::RELIABLE, byzantine_nodes: Vec::new(), faults: Vec::new() };
    }
    let nodes = setup.nodes;
    let mut watched = None;
    let observe = |cluster: &mut Cluster<P>| watch(cluster, options).map(|seen| watched = Some(seen));
    let (mut cluster, ended) = sim_kernel::run((options.clone(), setup), seed, schedule, recorder, observe);
    let broken = ended.err().filter(|_| !idles!(options, ChecksNothing));
    let coverage = cluster.buggified().map(Buggify::coverage).fold(Vec::new(), add_coverage);
    let shared = &mut cluster.shared;
    shared.counters.events = shared.queue.taken();
    shared.counters.committed = shared.oracle.committed_last().0;
    shared.counters.leaders = shared.oracle.epochs_led();
    shared.counters.overtaken = shared.watchers.overtaken();
    shared.counters.changes = shared.oracle.memberships.changes;
    shared.counters.sites = coverage;
    let virtual_time = shared.now().since(Time(0));
    if let Some(broken) = &broken {
        shared.record(None, Stamp::NONE, Kind::Violation, || Details::named(broken.to_string()));
    }
    let report = Report {
        seed,
        protocol: P::NAME,
        nodes,
        counters: shared.counters.clone(),
        virtual_time,
        hash: shared.hash(),
        failure: broken.map(|broken| Failure { broken, at: virtual_time, replay: options.replay_line(seed) }),
    };
    (report, watched)
}
