//! Three members beside three of etcd, under the `etcd-client` crate.

use cluster::{Cluster, free_ports, tools};

use super::{Run, Unit};
use crate::client::Client;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let (program, extent) = (std::env::current_exe()?.with_file_name("stock-client"), run.with_fewer_keys());
    let client = |cluster: &Cluster| Client::of(&program, cluster, &extent).through_stock_client(&program);
    let (theirs, ours) = (start()?, run.start(|build| Cluster::plan(build, 3)?.started())?);
    ours.iter().chain([&theirs]).try_for_each(|cluster| client(cluster).fill().map(drop))?;
    for (name, workload) in [("put", "put"), ("range", "range"), ("watch event", "watch")] {
        run.compare(("etcd", name, Unit::CpuMicroseconds), &theirs, &ours, |cluster| {
            Ok(client(cluster).timed(workload, &[], extent.clients)?.load()?.cpu_us)
        });
    }
    Ok(())
}

pub fn start() -> anyhow::Result<Cluster> {
    Cluster::plan_etcd(&tools::etcd()?, &free_ports(3)?)?.started()
}
