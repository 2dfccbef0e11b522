//! What `ops/` holds for those who watch a cluster, tried on a real one.
//!
//! ```text
//!   three members, in secret ◀──scrapes── Prometheus ◀── alerts.yaml, a minute of it in a second
//!        ▲                                    │
//!        └── harm, one kind after the other ──┴──▶ fires? after how long?
//! ```
//!
//! The rules are first tested by `promtool` on made-up figures. Then every query of the dashboard must return data. With
//! `--all`, every alert is caused, and a table says how.

mod causes;
mod dashboard;
mod prometheus;
mod rules;
mod service_causes;
mod services;
mod stage;
mod traffic;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use cluster::Cluster;
use cluster::tools::{self, Althing};
use tls::testing::{Authority, Wish};
use tls::{Options, Tls};

use prometheus::{Prometheus, ops};
use stage::Stage;
use traffic::{Access, Traffic};

/// How much of it.
#[derive(clap::Args)]
pub struct AlertsOptions {
    /// Also have every alert fire, which takes about seven minutes, strace and libfaketime
    #[arg(long)]
    all: bool,
    /// With `--all`: only these causes, such as `slow_disk,failing_gateway`
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "all")]
    only: Vec<String>,
}

/// Bytes that the state may take: little, so that it can be filled.
const QUOTA_BYTES: u64 = 96 << 20;

/// Tries rules and dashboard, and prints what came of it.
///
/// # Errors
/// A rule does not do what is said of it, a query returns nothing, or an alert does not fire.
pub fn run(althing: &Althing, options: &AlertsOptions) -> anyhow::Result<()> {
    let binaries = tools::prometheus()?;
    check_rules(&binaries)?;
    let panels = dashboard::panels()?;
    let queries = services::check(althing, &binaries, &panels.of_services)?;
    println!(
        "all {queries} queries of the dashboard's {} panels of services return data",
        panels.of_services.len()
    );

    let authority = Arc::new(Authority::new());
    let flags = [
        format!("--quota-backend-bytes={QUOTA_BYTES}"),
        "--allow-outbound=127.0.0.1".to_owned(),
        "--max-txn-ops=1000000".to_owned(),
        "--max-request-bytes=60000000".to_owned(),
    ];
    let cluster = Cluster::plan(althing, althing.nodes())?
        .with_flags(&flags)
        .secured(Some(authority.clone()))
        .started()?;
    let shown = authority.options("watcher", Wish::default());
    let prometheus = Prometheus::start(&binaries, &cluster, &shown)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let access = Access {
        ports: cluster.nodes.iter().map(|node| node.client_port).collect(),
        tls: Arc::new(Tls::dialing(Options { protocols: vec!["h2".to_owned()], ..shown.clone() })?),
    };

    let _traffic = Traffic::of_all_kinds(&runtime, &access)?;
    let queries = dashboard::check(&prometheus, &panels.of_store, || ())?;
    println!("all {queries} queries of its other {} panels return data", panels.of_store.len());
    if options.all {
        let binary = althing.binary.clone();
        causes::run(
            Stage { binary, cluster, prometheus, runtime, access, shown, fired: Vec::new() },
            &options.only,
        )?;
    }
    Ok(())
}

fn check_rules(binaries: &Path) -> anyhow::Result<()> {
    let promtool = |words: [&str; 2], file: &str| {
        tools::run(Command::new(binaries.join("promtool")).args(words).arg(ops(file)))
    };
    promtool(["check", "rules"], "prometheus/alerts.yaml")?;
    promtool(["test", "rules"], "prometheus/alerts.test.yaml")?;
    println!("promtool accepts the alerts, and they make of made-up figures what they should");
    Ok(())
}
