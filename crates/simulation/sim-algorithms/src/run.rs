//! Runs, schedules and shrinks a seed of any algorithm.

use event_schema::{Details, Header, Kind, Recorder, Stamp};
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::Schedule;
use sim_kernel::shrink::{Case, Tried};
use types::{ColdSort, NodeId, Time};

use crate::archive::{self, Archive};
use crate::balancer::{self, Balancer};
use crate::commit::{self, Commit};
use crate::ensemble::Member;
use crate::eventual::{self, Eventual, Setup};
use crate::gossip::{self, Gossip};
use crate::pow::{self, Pow};
use crate::queue::{self, Queues};
use crate::replicated::{self, Group};
use crate::saga_queue::{self, SagaQueue};
use crate::sagas::{self, Sagas};
use crate::shard::Frontend;
use crate::simulation::{Simulation, System};
use crate::tx_recovery::{self, TxRecovery};
use crate::{Algorithm, Comparison, Failure, Options, Report, Statistics, locks};

/// The smallest failing run that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk {
    /// Its options, with the nodes and the schedule.
    pub options: Options,
    /// How it fails.
    pub failure: Failure,
    /// The number of runs that it took.
    pub runs: u64,
}

/// Runs one seed, and tells `recorder` of every event.
pub fn run(options: &Options, seed: u64, recorder: Recorder) -> Report {
    match options.algorithm {
        Algorithm::Swim => run_system::<Gossip>(options, seed, recorder),
        Algorithm::ProofOfWork => run_system::<Pow>(options, seed, recorder),
        Algorithm::Redis => run_system::<Group<Frontend>>(options, seed, recorder),
        Algorithm::ZooKeeper => run_system::<Group<Member>>(options, seed, recorder),
        Algorithm::Eventual => run_system::<Eventual>(options, seed, recorder),
        Algorithm::Locks | Algorithm::LocksUnfenced => {
            run_system::<Group<locks::Client>>(options, seed, recorder)
        }
        Algorithm::Saga => run_system::<Sagas>(options, seed, recorder),
        Algorithm::Balancer => run_system::<Balancer>(options, seed, recorder),
        Algorithm::Archive => run_system::<Archive>(options, seed, recorder),
        Algorithm::Queue => run_system::<Queues>(options, seed, recorder),
        Algorithm::SagaQueue => run_system::<SagaQueue>(options, seed, recorder),
        Algorithm::TxRecovery => run_system::<TxRecovery>(options, seed, recorder),
        _ => run_system::<Commit>(options, seed, recorder),
    }
}

/// The number of nodes in the run of this seed.
pub fn node_count(options: &Options, seed: u64) -> u64 {
    let most = if options.algorithm == Algorithm::Swim { 8 } else { 5 };
    options.nodes.unwrap_or_else(|| random::rng(seed, Purpose::Setup, [0; 3]).between(3, most))
}

/// The faults in the run of this seed.
pub fn schedule_of(options: &Options, seed: u64) -> Schedule {
    if let Some(schedule) = &options.schedule {
        return schedule.clone();
    }
    let nodes = node_count(options, seed);
    let mut schedule = match options.algorithm {
        Algorithm::Swim => gossip::schedule(seed, nodes),
        Algorithm::ProofOfWork => pow::schedule(options, seed, nodes),
        Algorithm::Redis => replicated::schedule::<Frontend>(seed, nodes),
        Algorithm::ZooKeeper => replicated::schedule::<Member>(seed, nodes),
        Algorithm::Eventual => eventual::schedule(seed, nodes),
        Algorithm::Locks | Algorithm::LocksUnfenced => replicated::schedule::<locks::Client>(seed, nodes),
        Algorithm::Saga => sagas::schedule(seed, nodes),
        Algorithm::Balancer => balancer::schedule(seed, nodes),
        Algorithm::Archive => archive::schedule(seed, nodes),
        Algorithm::Queue => queue::schedule(seed, nodes),
        Algorithm::SagaQueue => saga_queue::schedule(seed, nodes),
        Algorithm::TxRecovery => tx_recovery::schedule(seed, nodes),
        _ => commit::schedule(seed, nodes),
    };
    schedule.faults.retain(|timed| options.algorithm.supports(&timed.fault));
    schedule.faults.cold_sort_by_key(|timed| timed.at);
    schedule
}

/// What runs with these options measured, beside the values that theory gives. Only attacks on proof of work have any.
pub fn comparisons(options: &Options, statistics: &Statistics) -> Vec<Comparison> {
    pow::comparisons(&options.mining, statistics)
}

/// The first line of this seed's trace.
pub fn trace_header(options: &Options, seed: u64, build: &str) -> Header {
    let count = node_count(options, seed);
    let header = Header::new(seed, options.algorithm.name(), (1..=count).map(NodeId).collect(), build)
        .option("replay", options.replay_line(seed));
    match options.algorithm {
        Algorithm::Eventual => header.option("keyspace", Setup::draw(seed, count).to_string()),
        _ => header,
    }
}

/// Minimises the nodes and faults of a failing seed in at most `runs_max` runs. Returns `None` if the seed does not fail.
pub fn shrink(options: &Options, seed: u64, runs_max: u64, watch: &mut dyn FnMut(&Tried)) -> Option<Shrunk> {
    let options_of = |case: &Case| Options {
        nodes: Some(case.nodes),
        schedule: Some(case.schedule.clone()),
        ..options.clone()
    };
    let start = Case { nodes: node_count(options, seed), schedule: schedule_of(options, seed) };
    let mut failure_of = |case: &Case| run(&options_of(case), seed, Recorder::off()).failure;
    let minimal = sim_kernel::shrink::shrink(start, runs_max, &mut failure_of, watch)?;
    Some(Shrunk { options: options_of(&minimal.case), failure: minimal.failure, runs: minimal.runs })
}

fn run_system<S: System>(options: &Options, seed: u64, recorder: Recorder) -> Report {
    let nodes = node_count(options, seed);
    let schedule = schedule_of(options, seed);
    let (simulation, result) =
        sim_kernel::run::<Simulation<S>>((options.clone(), nodes), seed, schedule, recorder, |_| Ok(()));
    let mut env = simulation.env;
    let at = env.now().since(Time(0));
    let failure = result.err().map(|violation| {
        env.cause = Stamp::NONE;
        env.record(None, Kind::Violation, || {
            Details::named(violation.check).field("detail", violation.detail.clone())
        });
        Failure { at, violation, replay: options.replay_line(seed) }
    });
    env.statistics.time = at;
    env.statistics.events = env.queue.taken();
    Report { seed, nodes, statistics: env.statistics, failure }
}
