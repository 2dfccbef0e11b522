//! Three members beside three of etcd, under the `etcd-client` crate.

use anyhow::ensure;
use cluster::{Cluster, free_ports, tools};

use super::{Kind, Run};
use crate::client::Client;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let (program, extent) = (std::env::current_exe()?.with_file_name("stock-client"), run.with_fewer_keys());
    ensure!(program.is_file(), "{} is missing: `cargo xtask bench peers` builds it", program.display());
    let client = |cluster: &Cluster| Client::of(&program, cluster, &extent).through_stock_client(&program);
    let filled = |cluster: Cluster| client(&cluster).fill().map(|_| cluster);
    let theirs = filled(start()?)?;
    let ours = run.start(|build| filled(Cluster::plan(build, 3)?.started()?))?;
    for (name, workload) in [("put", "put"), ("range", "range"), ("watch event", "watch")] {
        run.compare((Kind::Cpu, "etcd", name), &theirs, &ours, |cluster| {
            Ok(client(cluster).timed(workload, &[], extent.clients)?.load()?.cpu_us)
        });
    }
    Ok(())
}

pub fn start() -> anyhow::Result<Cluster> {
    Cluster::plan_etcd(&tools::etcd()?, &free_ports(3)?)?.started()
}
