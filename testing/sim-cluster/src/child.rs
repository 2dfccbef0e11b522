//! One seed in a process of its own, because a simulation never ends its threads. The two sides exchange files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::BufWriter;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context;
use cluster::process::{Process, log_tail};
use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use sim_hooks::simulated as hooks;
use sim_kernel::schedule::Schedule;

use crate::args::{Args, Options};
use crate::mix::{Feature, rng_of};
use crate::scratch::Scratch;
use crate::setup::Setup;
use crate::watchdog::Watchdog;
use crate::{bucket, failing_requests, journal, scenario, schedule, sql};

const JOB: &str = "job.json";
const REPORT: &str = "report.json";
const TRACE: &str = "trace";
const CAPTURE: &str = "capture";
/// Members send messages many times in each simulated second, which takes about a second of CPU in a debug build.
const SPIN_LIMIT: Duration = Duration::from_secs(60);
const SLOW_SEED_INTERVAL: Duration = Duration::from_secs(60);

/// All inputs of a run.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub seed: u64,
    pub options: Options,
    /// Replaces the seed's own.
    pub schedule: Option<String>,
}

/// How a run went.
#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    pub setup: String,
    pub services: Vec<String>,
    /// Whether each refusal needed a cause.
    pub mild: bool,
    /// Covers the trace, every scheduling decision and every byte sent.
    pub hash: String,
    pub simulated_seconds: f64,
    pub cpu_seconds: f64,
    pub faults: usize,
    /// Those that were reached.
    pub marks: BTreeSet<String>,
    pub excuses: BTreeMap<String, u64>,
    pub failure: Option<Failure>,
    #[serde(skip)]
    pub log: String,
    /// All that was sent. It is only read for `--twice`.
    #[serde(skip)]
    pub capture: Vec<u8>,
}

/// The first check that failed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Failure {
    pub check: String,
    pub detail: String,
}

impl Failure {
    pub fn new(check: &str, detail: impl Display) -> Failure {
        let detail = format!("{detail:#}");
        Failure {
            check: check.to_owned(),
            detail: detail.trim_start_matches(&format!("{check}: ")).to_owned(),
        }
    }
}

impl Job {
    /// The cluster and its faults.
    pub fn plan(&self) -> anyhow::Result<(Setup, Schedule)> {
        let setup = Setup::draw(self.seed, &self.options)?;
        let schedule =
            self.schedule.as_ref().map_or_else(|| Ok(schedule::draw(&setup)), |text| text.parse())?;
        schedule::check_members(&schedule, setup.members)?;
        Ok((setup, schedule))
    }

    /// Runs it in a child process. A child that hangs or dies fails the seed.
    pub fn run(&self, args: &Args) -> anyhow::Result<Report> {
        let (setup, _) = self.plan()?;
        let dir = Scratch::new()?;
        let file = |name| dir.path().join(name);
        fs::write(file(JOB), serde_json::to_vec(self)?)?;
        // Neither the environment nor a real path may reach the members.
        let mut command = Command::new("/proc/self/exe");
        command.arg("--child").current_dir(dir.path()).env_clear().env("TMPDIR", "/proc/self/cwd");
        // Huge pages and a larger cache of freed blocks make the allocator faster.
        command.env("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1:glibc.malloc.tcache_count=64");
        command.envs(std::env::vars_os().filter(|(name, _)| name == "LLVM_PROFILE_FILE"));
        command.envs(bucket::variables(self.seed));
        if !args.logs {
            command.stderr(File::create(file("log"))?);
        }
        let watchdog = Watchdog {
            timeout: Duration::from_secs(args.timeout),
            progress_file: &file(CAPTURE),
            spin_limit: SPIN_LIMIT,
            slow_interval: SLOW_SEED_INTERVAL,
        };
        let on_slow = |elapsed| {
            let (seed, timeout) = (self.seed, watchdog.timeout);
            report::output::warning(format_args!(
                "seed {seed} is still running after {elapsed:?}; it fails after {timeout:?}"
            ));
        };
        let mut report = match watchdog.wait(Process::start(&mut command)?, on_slow) {
            Ok(()) => serde_json::from_slice(&fs::read(file(REPORT))?)?,
            Err(error) => {
                let failure =
                    Failure::new("the simulation ends", format!("{error}\n{}", log_tail(&file("log"))));
                Report { failure: Some(failure), hash: "none".to_owned(), ..Report::default() }
            }
        };
        if let Some(path) = args.trace.as_ref().filter(|_| file(TRACE).exists()) {
            fs::copy(file(TRACE), path).with_context(|| format!("cannot write {}", path.display()))?;
        }
        report.log = fs::read_to_string(file("log")).unwrap_or_default();
        if args.twice {
            report.capture = fs::read(file(CAPTURE)).unwrap_or_default();
        }
        Ok(Report {
            seed: self.seed,
            setup: setup.to_string(),
            services: setup.mix.services.iter().map(|service| service.name.to_owned()).collect(),
            mild: setup.has(Feature::Mild),
            ..report
        })
    }
}

/// The child's side.
pub fn main() -> anyhow::Result<ExitCode> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let job: Job = serde_json::from_slice(&fs::read(JOB)?)?;
    let (setup, schedule) = job.plan()?;
    install_hooks(&setup, job.options.plant.as_deref());
    eprintln!("{setup}\n{}\n{}\n{schedule}", setup.flags.join(" "), describe_knobs(&setup));
    journal::install()?;
    // Tokio creates one socket pair for the signals of all runtimes, which no simulated process may own.
    tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let stop_after = job.options.stop_after.map(Duration::from_secs);
    let capture = BufWriter::new(File::create(CAPTURE)?);
    let run = || {
        let outcome = sim_env::with_capture(capture, || scenario::run(setup.clone(), schedule, stop_after));
        (outcome.err(), sim_env::now(), sim_env::fingerprint())
    };
    // This thread has drawn real keys for its hash maps.
    let ended = std::thread::scope(|scope| scope.spawn(|| sim_env::run(job.seed, run)).join());
    let (failure, now, fingerprint) = ended.ok().context("the simulator panicked")?;
    let cpu = Duration::from(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID)?);
    let report = Report {
        hash: journal::write_trace(TRACE, &setup, fingerprint)?,
        simulated_seconds: now.as_secs_f64(),
        cpu_seconds: cpu.as_secs_f64(),
        faults: journal::fault_count(),
        marks: hooks::marks().filter(|(_, is_reached)| *is_reached).map(|(name, _)| name).collect(),
        excuses: workloads::excuses::granted(),
        failure,
        ..Report::default()
    };
    fs::write(REPORT, serde_json::to_vec(&report)?)?;
    Ok(ExitCode::SUCCESS)
}

fn install_hooks(setup: &Setup, bug: Option<&str>) {
    if let Some(bug) = bug {
        hooks::plant(bug);
    }
    if setup.has(Feature::Buggify) {
        hooks::enable_buggify(setup.seed);
    }
    if setup.has(Feature::Mild) {
        sql::keep_databases_up();
    }
    hooks::turn_knobs(setup.knobs.clone());
    hooks::fail_requests(failing_requests::fails);
    workloads::pace::draw_habits(rng_of(setup.seed, "habits"));
}

fn describe_knobs(setup: &Setup) -> String {
    let values: BTreeMap<_, _> = hooks::knobs().map(|knob| ((knob.name)(), (knob.value)())).collect();
    Vec::from_iter(setup.knobs.keys().map(|name| format!("{name}={}", values[name]))).join(" ")
}
