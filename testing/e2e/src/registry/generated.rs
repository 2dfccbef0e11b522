//! The same generated requests go to Debian's Consul and to three members (`generated.py`).

use std::process::Command;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::until_ok;

use super::servers::Server;
use super::setup::{get, script};
use crate::differential::DifferentialOptions;

pub(super) fn run(althing: &Althing, options: &DifferentialOptions) -> anyhow::Result<()> {
    let program = tools::consul()?;
    let flags = ["--datacenter=east"];
    let cluster = Cluster::plan(althing, 3)?.with_flags(&flags).with_ports(&["gossip"])?.started()?;
    let consul = Server::consul_from(&program, cluster.dir(), &["-log-level=warn"])?;
    let mut python = Command::new("python3");
    python.arg("-B").arg(script("generated.py"));
    python.args([options.draw_seed(), options.requests, consul.http.into()].map(|number| number.to_string()));
    for port in cluster.ports("default") {
        until_ok("the registry answers", || get(port, "/v1/catalog/nodes"))?;
        python.arg(port.to_string());
    }
    ensure!(python.status()?.success(), "the members differ from Consul");
    Ok(())
}
