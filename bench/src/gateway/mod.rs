//! The gateway beside nginx and HAProxy: CPU per request, memory per idle connection, and how fast a registration takes effect.

mod propagation;
mod proxies;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::http::Connection;
use cluster::tools::{self, AlthingArgs};
use e2e::gateway::deployment::Deployment;
use report::table::Table;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

pub use self::proxies::{Proxy, Rivals};

const CONNECTIONS: u32 = 32;
/// The project's floor for the ratio of CPU per request to the better rival's.
const RATIO_MAX: f64 = 2.0;

/// `cargo xtask bench gateway`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    althing: AlthingArgs,
    /// Rounds, in each of which every proxy has its turn
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds for each load in each turn
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Requests per second at the fixed rate
    #[arg(long, default_value_t = 8_000)]
    rate: u32,
    /// Idle connections for the measurement of memory
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..))]
    idle: u32,
    /// Instances in the large service
    #[arg(long, default_value_t = 10_000)]
    instances: u32,
    /// Registrations whose effect is timed, for each gateway and size
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    registrations: u32,
}

/// One load on one proxy.
#[derive(Clone, Copy)]
pub struct Sample {
    pub cpu_us_per_request: f64,
    requests_per_second: f64,
}

#[derive(Clone, Copy)]
pub enum Load {
    /// Requests a second.
    FixedRate(u32),
    Saturation,
}

/// # Errors
/// A program is missing, or a request fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    raise_descriptor_limit()?;
    let deployment = Deployment::start(&flags.althing.find()?)?;
    let rivals = Rivals::start(deployment.cluster.dir(), flags.idle)
        .context("Debian's nginx-light and haproxy are needed")?;
    let gateway = route_to(&deployment, rivals.origin_port)?;
    compare(flags, &[&gateway, &rivals.nginx, &rivals.haproxy])?;
    propagation::run(&deployment, &gateway, rivals.origin_port, flags.instances, flags.registrations)
}

/// For idle connections. Processes that start later inherit it.
pub fn raise_descriptor_limit() -> anyhow::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

/// Has the stand-alone gateway forward everything to one backend.
pub fn route_to(deployment: &Deployment, backend_port: u16) -> anyhow::Result<Proxy> {
    deployment.register("web", backend_port)?;
    deployment.enforce_route(&json!({ "service": "web" }))?;
    let pid = deployment.process.as_ref().context("no gateway")?.id();
    Ok(Proxy { name: "althing".to_owned(), port: deployment.standalone.proxy, pid })
}

/// The first proxy is ours.
fn compare(flags: &Flags, proxies: &[&Proxy; 3]) -> anyhow::Result<()> {
    // First, while no freed memory can be reused.
    let idle_bytes = proxies
        .iter()
        .map(|proxy| idle_connection_bytes(proxy, flags.idle))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let (mut fixed, mut saturated) = (proxies.map(|_| Vec::new()), proxies.map(|_| Vec::new()));
    for round in 0..flags.rounds as usize {
        eprintln!("round {} of {}", round + 1, flags.rounds);
        for index in (round..round + proxies.len()).map(|turn| turn % proxies.len()) {
            fixed[index].push(measure(proxies[index], Load::FixedRate(flags.rate), flags.seconds)?);
            saturated[index].push(measure(proxies[index], Load::Saturation, flags.seconds)?);
        }
    }
    let (fixed, saturated) = (fixed.map(median), saturated.map(median));
    println!(
        "HTTP/1.1, {CONNECTIONS} connections, one worker thread each, medians of {} rounds:",
        flags.rounds
    );
    let at_rate = format!("cpu at {}/s", flags.rate);
    let mut table =
        Table::new(&["proxy", &at_rate, "cpu saturated", "requests/s saturated", "idle connection"]);
    for (index, proxy) in proxies.iter().enumerate() {
        table.add_row([
            proxy.name.clone(),
            format!("{:.1} µs", fixed[index].cpu_us_per_request),
            format!("{:.1} µs", saturated[index].cpu_us_per_request),
            format!("{:.0}", saturated[index].requests_per_second),
            format!("{:.1} KB", idle_bytes[index] / 1000.0),
        ]);
    }
    let ratio = |samples: [Sample; 3]| {
        let [ours, nginx, haproxy] = samples.map(|sample| sample.cpu_us_per_request);
        ours / nginx.min(haproxy)
    };
    let (fixed, saturated) = (ratio(fixed), ratio(saturated));
    let verdict = if fixed.max(saturated) <= RATIO_MAX { "within" } else { "ABOVE" };
    println!(
        "{table}\nCPU per request against the better rival: {fixed:.2} at the fixed rate, {saturated:.2} saturated"
    );
    println!("({verdict} the floor of {RATIO_MAX:.1})\n");
    Ok(())
}

pub fn measure(proxy: &Proxy, load: Load, seconds: u32) -> anyhow::Result<Sample> {
    let mut h2load = Command::new("h2load");
    h2load.args(["--h1".to_owned(), format!("--clients={CONNECTIONS}"), format!("--duration={seconds}")]);
    if let Load::FixedRate(rate) = load {
        h2load.arg(format!("--rps={}", f64::from(rate) / f64::from(CONNECTIONS)));
    }
    let before = proxy.cpu_time(None)?;
    let output = tools::run(h2load.arg(format!("http://127.0.0.1:{}/", proxy.port)))
        .context("Debian's nghttp2-client is needed")?;
    let cpu = proxy.cpu_time(None)? - before;
    let count = |word: &str| {
        let line = output.lines().find(|line| line.starts_with("requests: "))?;
        line.split(", ").find_map(|part| part.strip_suffix(word)?.trim().parse::<f64>().ok())
    };
    let (succeeded, failed) =
        count("succeeded").zip(count("failed")).with_context(|| format!("h2load said:\n{output}"))?;
    ensure!(succeeded > 0.0 && failed == 0.0, "requests to {} failed:\n{output}", proxy.name);
    Ok(Sample {
        cpu_us_per_request: cpu.as_secs_f64() * 1e6 / succeeded,
        requests_per_second: succeeded / f64::from(seconds),
    })
}

/// The growth of resident memory for each connection that has made one request and stays open.
pub fn idle_connection_bytes(proxy: &Proxy, count: u32) -> anyhow::Result<f64> {
    let open = || {
        let mut connection = Connection::open(proxy.port)?;
        ensure!(connection.send("GET /", "", "")?.status == 200, "{} does not forward", proxy.name);
        Ok(connection)
    };
    open()?;
    let before = proxy.resident_bytes()?;
    let connections = (0..count).map(|_| open()).collect::<anyhow::Result<Vec<_>>>()?;
    std::thread::sleep(Duration::from_millis(200));
    Ok(proxy.resident_bytes()?.saturating_sub(before) as f64 / connections.len() as f64)
}

fn median(mut samples: Vec<Sample>) -> Sample {
    samples.sort_by(|a, b| a.cpu_us_per_request.total_cmp(&b.cpu_us_per_request));
    samples[samples.len() / 2]
}
