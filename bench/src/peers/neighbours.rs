//! The latency of a quiet client while others flood its server, beside Valkey. Both are `valkey-benchmark`.

use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::redis::Connection;
use cluster::wait::until;
use e2e::redis::members::{self, SECOND};

use super::ratio::quotients;
use super::{Kind, Run, valkey};
use crate::turns::Extent;

const NEIGHBOUR: &str = "-c 1 --rps 500";
const FLOOD: &str = "-c 50 -P 16 -r 100000 set key:__rand_int__ xxx";
/// A flood is under way once it has sent this many commands.
const FLOOD_COMMANDS_MIN: u64 = 5_000;
/// How long a flood would outlast its round if it were not killed, in seconds.
const FLOOD_SPARE_SECONDS: u32 = 60;

/// A neighbour's command, and the names of its rows.
struct Request {
    command: &'static str,
    flooded: &'static str,
    slowdown: &'static str,
}

const REQUESTS: [Request; 2] = [
    Request { command: "set neighbour xxx", flooded: "`SET` beside a flood", slowdown: "`SET`" },
    Request { command: "get neighbour", flooded: "`GET` beside a flood", slowdown: "`GET`" },
];

/// Valkey has one port for both clients. In Althing each has a keyspace of its own.
#[derive(Clone, Copy)]
struct Ports {
    flood: u16,
    neighbour: u16,
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let valkey = valkey::start(&valkey::DURABLE)?;
    let ours = run.start(|build| {
        let cluster = members::start(build, 1)?;
        members::create_second(&cluster, "--shards 1")?;
        Ok(cluster)
    })?;
    let mut subjects = vec![Ports { flood: valkey.port, neighbour: valkey.port }];
    subjects
        .extend(ours.iter().map(|it| Ports { flood: it.port("redis", 0), neighbour: it.port(SECOND, 0) }));
    // Before any flood, whose checkpoints and rewrites would disturb them.
    let mut usual = Vec::new();
    for Request { command, .. } in REQUESTS {
        usual
            .push(run.rounds(command, subjects.clone(), |it| Ok([p99_us(it.neighbour, command, &extent)?]))?);
    }
    for (request, [usual]) in REQUESTS.iter().zip(usual) {
        let [flooded] = run.rounds(request.flooded, subjects.clone(), |it| {
            Ok([flooded_p99_us(*it, request.command, &extent)?])
        })?;
        let factors: Vec<_> =
            flooded.iter().zip(&usual).map(|(flooded, usual)| quotients(flooded, usual)).collect();
        run.add_rounds((Kind::Latency, "Valkey", request.flooded), &flooded);
        run.add_rounds((Kind::Slowdown, "Valkey", request.slowdown), &factors);
    }
    Ok(())
}

fn flooded_p99_us(ports: Ports, command: &str, extent: &Extent) -> anyhow::Result<f64> {
    let mut watcher = Connection::open(ports.flood)?;
    let mut commands = || anyhow::Ok(watcher.info("total_commands_processed")?.parse::<u64>()?);
    let before = commands()?;
    let seconds = extent.seconds + FLOOD_SPARE_SECONDS;
    let arguments = format!("-h 127.0.0.1 -p {} -q --duration {seconds} {FLOOD}", ports.flood);
    let mut flood = Command::new(valkey::program("valkey-benchmark")?);
    let mut flood = Process::start(flood.args(arguments.split(' ')).stdout(Stdio::null()))?;
    until("the flood does not begin", || Ok(commands()? >= before + FLOOD_COMMANDS_MIN))?;
    let p99 = p99_us(ports.neighbour, command, extent)?;
    ensure!(!flood.has_ended()?, "the flood has failed");
    Ok(p99)
}

fn p99_us(port: u16, command: &str, extent: &Extent) -> anyhow::Result<f64> {
    let arguments = format!("{NEIGHBOUR} --duration {} {command}", extent.seconds);
    let p99_ms = valkey::benchmark_column(port, &arguments, "p99_latency_ms", extent);
    Ok(1e3 * p99_ms.context("the neighbour has failed")?)
}
