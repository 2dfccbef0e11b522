//! Budgets for the allocations and system calls of a request, on one member.
//!
//! Nothing is timed, and the counts are the same on a busy machine: the member's clocks are slowed, concurrent requests reach it
//! while it is paused, and each figure is the median of several windows. `cargo xtask bench instructions` budgets instructions.

pub mod budgets;
pub mod launch;
mod system_calls;

use std::path::Path;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::{Connection, Reply};
use cluster::tools::Althing;
use cluster::wait::until;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use rustix::process::Signal;

use self::budgets::Count;
use self::launch::{Preload, SlowClock};
use self::system_calls::SystemCalls;
use crate::redis::members::wait_until_serving;

const ALLOCATIONS_TOLERANCE: f64 = 0.10;
/// Whether a thread must be woken is up to the kernel's scheduler.
const SYSTEM_CALLS_TOLERANCE: f64 = 0.20;

/// Warm-up and periodic work raise the counts of about a third of the windows. With fewer windows, one of those could be the median.
const WINDOWS: usize = 31;
/// The requests in a window of a lone client.
const IN_TURN: usize = 8;
/// The connections in a window of many clients. Each sends one request.
const AT_ONCE: usize = 48;
const VALUE_BYTES: usize = 64;

/// Requests that change nothing, and so must cost no entry. Each is one pipeline.
const WITHOUT_EFFECT: [(&str, &[&str]); 4] = [
    ("MULTI of reads", &["MULTI", "GET key0", "TTL key0", "EXEC"]),
    ("empty RPOP", &["RPOP nothing"]),
    ("INFO", &["INFO"]),
    ("COMMAND", &["COMMAND"]),
];

/// What is done with the counts.
#[derive(clap::Args)]
pub struct RequestCostsOptions {
    /// Make the counts the new budgets, instead of checking them
    #[arg(long)]
    write: bool,
}

/// A running member, and what it has been seen to do.
struct Meter {
    system_calls: SystemCalls,
    allocations: Preload,
    cluster: Cluster,
    counts: Vec<Count>,
}

/// Runs the suite.
///
/// # Errors
/// A request fails or is over its budget, or the binary was built with link-time optimisation.
pub fn run(althing: &Althing, options: &RequestCostsOptions) -> anyhow::Result<()> {
    anyhow::ensure!(cfg!(target_arch = "x86_64"), "allocations are counted only on x86-64");
    let mut meter = Meter::start(althing)?;
    // Lone clients come first, because after a crowd a lone write waits for company.
    let outcome = lone_put(&mut meter).and_then(|()| redis(&mut meter));
    meter.cluster.explain(outcome)?;
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/request_costs/budgets.json");
    if options.write {
        return budgets::write(&file, &meter.counts);
    }
    budgets::check(&file, &meter.counts, "cargo xtask e2e request-costs --write")
}

fn lone_put(meter: &mut Meter) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut kv = runtime.block_on(KvClient::connect(meter.cluster.url("default", 0)))?;
    let put =
        pb::PutRequest { key: "key".into(), value: vec![b'x'; VALUE_BYTES].into(), ..Default::default() };
    meter.measure("put of a lone client", IN_TURN, |_| {
        (0..IN_TURN).try_for_each(|_| Ok(runtime.block_on(kv.put(put.clone())).map(drop)?))
    })
}

fn redis(meter: &mut Meter) -> anyhow::Result<()> {
    let value = "x".repeat(VALUE_BYTES);
    let connect = |_| meter.cluster.redis("redis", 0);
    let mut connections = (0..AT_ONCE).map(connect).collect::<anyhow::Result<Vec<_>>>()?;
    let kinds = [("SET", format!(" {value}"), "OK"), ("GET", String::new(), value.as_str())];
    for (name, rest, reply) in &kinds {
        meter.measure(&format!("{name} of a lone client"), IN_TURN, |_| {
            (0..IN_TURN).try_for_each(|_| connections[0].expect(&format!("{name} key0{rest}"), reply))
        })?;
    }
    for (name, lines) in WITHOUT_EFFECT {
        meter.measure(&format!("{name} of a lone client"), IN_TURN, |_| {
            (0..IN_TURN).try_for_each(|_| exchange(&mut connections[0], lines))
        })?;
    }
    for (name, rest, reply) in &kinds {
        meter.measure(&format!("{name} of {AT_ONCE} clients"), AT_ONCE, |meter| {
            meter.while_paused(|| {
                let mut numbered = connections.iter_mut().enumerate();
                numbered.try_for_each(|(number, it)| it.send_lines(&[format!("{name} key{number}{rest}")]))
            })?;
            connections.iter_mut().try_for_each(|connection| expect_reply(connection, reply))
        })?;
    }
    Ok(())
}

fn exchange(connection: &mut Connection, lines: &[&str]) -> anyhow::Result<()> {
    connection.send_lines(lines)?;
    for line in lines {
        let reply = connection.read()?;
        ensure!(!matches!(reply, Reply::Error(_)), "{line} got {}", reply.flat());
    }
    Ok(())
}

fn expect_reply(connection: &mut Connection, expected: &str) -> anyhow::Result<()> {
    let found = connection.read_text()?;
    ensure!(found == expected, "the reply is {found:?}, not {expected:?}");
    Ok(())
}

impl Meter {
    fn start(althing: &Althing) -> anyhow::Result<Meter> {
        let mut cluster = Cluster::plan(althing, 1)?.with_ports(&["redis"])?;
        let clock = SlowClock::new(cluster.dir())?;
        let allocations =
            Preload::compile(cluster.dir(), include_str!("count_allocations.c"), "ALLOCATION_COUNT_FILE")?;
        // Under this policy a woken thread does not preempt its waker. Otherwise the machine's load decides how often it sleeps again.
        let mut launcher = Vec::from(["chrt", "--batch", "0"].map(str::to_owned));
        launcher.extend(launch::launcher(1, &[&clock.0, &allocations])?);
        cluster.nodes[0].launcher = launcher;
        let cluster = cluster.started()?;
        wait_until_serving(&cluster.ports("redis"))?;
        clock.slow_down()?;
        let system_calls =
            SystemCalls::attach(cluster.pid(0).context("the member has ended")?, cluster.dir())?;
        Ok(Meter { system_calls, allocations, cluster, counts: Vec::new() })
    }

    /// Adds the counts of one kind of request. Each call of `window` completes so many `requests`.
    fn measure(
        &mut self,
        name: &str,
        requests: usize,
        mut window: impl FnMut(&mut Meter) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut allocations = Vec::new();
        let mut system_calls = Vec::new();
        for _ in 0..WINDOWS {
            let allocations_before = self.allocations.read()?;
            let calls_before = self.system_calls.seen()?.calls;
            window(self).with_context(|| format!("a {name} failed"))?;
            allocations.push(self.allocations.read()? - allocations_before);
            system_calls.push(self.system_calls.seen()?.calls - calls_before);
        }
        for (unit, mut windows, tolerance) in [
            ("allocations", allocations, ALLOCATIONS_TOLERANCE),
            ("system calls", system_calls, SYSTEM_CALLS_TOLERANCE),
        ] {
            windows.sort_unstable();
            ensure!(windows[WINDOWS - 1] > 0, "no {unit} were counted for any {name}");
            let value = windows[WINDOWS / 2] as f64 / requests as f64;
            self.counts.push(Count { name: format!("{name}: {unit}"), value, tolerance });
        }
        Ok(())
    }

    /// The member finds all that `send` sends at once, however slow this process is.
    fn while_paused(&mut self, send: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let stops = self.system_calls.seen()?.stops;
        self.cluster.signal(0, Signal::STOP)?;
        until("the member does not stop", || Ok(self.system_calls.seen()?.stops > stops))?;
        send()?;
        self.cluster.signal(0, Signal::CONT)
    }
}
