//! `can-stop`, leaders and `doctor` under faults that only a measurement finds. It needs root, and runs in namespaces of its own.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use clap::Args;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::tracer::{Tracer, is_traced};
use cluster::wait::until;
use operator::measured::{self, VICTIM};

use crate::bad_input::disks::SmallDisk;

/// `e2e measured-health`.
#[derive(Clone, Debug, Args)]
pub struct MeasuredHealthOptions {
    /// This process is already in its namespaces.
    #[arg(long, hide = true)]
    isolated: bool,
}

/// Runs the suite.
///
/// # Errors
/// If a check fails, or strace and nftables cannot be installed.
pub fn run(althing: &Althing, options: &MeasuredHealthOptions) -> anyhow::Result<()> {
    if !options.isolated {
        return run_isolated();
    }
    let disk = SmallDisk::mount("2g,nr_inodes=3000")?;
    let mut cluster = Cluster::plan(althing, 3)?.with_ports(&["redis"])?;
    cluster.nodes[VICTIM].data_dir = disk.dir.path().join("data");
    let cluster = cluster.started()?;
    for check in
        [dropped_port, closed_peer_port, starved_leader, hung_disk, far_behind, no_inodes, packet_loss]
    {
        cluster.explain(measured::stop_is_allowed(&cluster).and_then(|()| check(&cluster)))?;
    }
    Ok(())
}

fn dropped_port(cluster: &Cluster) -> anyhow::Result<()> {
    while_dropping(&format!("tcp dport {}", cluster.port("redis", VICTIM)), &|| {
        measured::doctor_begins_with(cluster, "cannot reach the redis port")?;
        let said = cluster.admin().output("doctor --skip-ports")?;
        ensure!(said.contains("not tried") && !said.contains("cannot reach the"), "{said}");
        Ok(())
    })?;
    println!("doctor names a port that a firewall drops");
    Ok(())
}

fn closed_peer_port(cluster: &Cluster) -> anyhow::Result<()> {
    let new_connections =
        format!("tcp dport {} tcp flags & (syn | ack) == syn", cluster.nodes[VICTIM].peer_port);
    while_dropping(&new_connections, &|| operator::symptoms::closed_peer_port_is_named(cluster))?;
    println!("doctor and can-stop name a peer port that takes no new connections");
    Ok(())
}

fn starved_leader(cluster: &Cluster) -> anyhow::Result<()> {
    measured::starved_leader_is_replaced(cluster)?;
    println!("a leader that is short of CPU hands over, and doctor names the cause");
    Ok(())
}

fn hung_disk(cluster: &Cluster) -> anyhow::Result<()> {
    let pid = cluster.pid(VICTIM).context("not running")?;
    let _hung = Tracer::attach(pid, "fdatasync:delay_exit=600s")?;
    until("strace attaches", || is_traced(pid))?;
    measured::stop_is_refused(cluster, "a disk began to hang")?;
    println!("can-stop refuses just after a disk hangs");
    Ok(())
}

fn far_behind(cluster: &Cluster) -> anyhow::Result<()> {
    let port = cluster.nodes[VICTIM].peer_port;
    while_dropping(
        &format!("tcp dport {port} meta length > 1000 limit rate over 200 kbytes/second"),
        &|| {
            measured::leave_victim_behind(cluster, "redis", 16)?;
            measured::stop_is_refused(cluster, "a member returned far behind")
        },
    )?;
    println!("can-stop refuses just after a member returns far behind");
    Ok(())
}

fn no_inodes(cluster: &Cluster) -> anyhow::Result<()> {
    let litter = tempfile::tempdir_in(cluster.nodes[VICTIM].data_dir.parent().context("no disk")?)?;
    let files =
        (0..u16::MAX).take_while(|name| File::create(litter.path().join(name.to_string())).is_ok()).count();
    measured::doctor_begins_with(cluster, "inodes left")?;
    println!("doctor names a disk whose inodes {files} empty files have used up");
    Ok(())
}

fn packet_loss(cluster: &Cluster) -> anyhow::Result<()> {
    while_dropping("numgen random mod 4 == 0", &|| {
        measured::doctor_begins_with(cluster, "packets are lost")
    })?;
    println!("doctor names the loss of a quarter of all packets");
    Ok(())
}

/// `packets` is an expression of nftables.
fn while_dropping(packets: &str, check: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let nft = |commands: &str| tools::run(Command::new("nft").arg(commands));
    nft("add table inet fault; add chain inet fault in { type filter hook input priority 0; }")?;
    nft(&format!("add rule inet fault in {packets} drop"))?;
    let outcome = check();
    nft("delete table inet fault").and(outcome)
}

fn run_isolated() -> anyhow::Result<()> {
    if !["/usr/sbin/nft", "/usr/bin/strace"].iter().all(|file| Path::new(file).exists()) {
        tools::install(&["nftables", "strace"])?;
    }
    let status = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-c", "ip link set lo up && exec \"$@\" --isolated", "sh"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .status()
        .context("unshare is needed")?;
    ensure!(status.success(), "`measured-health`, which needs root, ended with {status}");
    Ok(())
}
