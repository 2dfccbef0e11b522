//! Althing and etcd: the same cluster of three, disk, client and parameters.

mod report;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster::tools::{self, Althing, AlthingArgs};
use cluster::{Cluster, free_ports, http};

use crate::client::{Client, Load};
use crate::machine;
use crate::turns::{Extent, by_turns, median};

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    extent: Extent,
    /// Send the load with `althing bench`, which is far lighter than the stock client, the etcd-client crate
    #[arg(long)]
    own_client: bool,
    #[command(flatten)]
    althing: AlthingArgs,
}

/// Who is measured.
pub enum System {
    Etcd(PathBuf),
    Althing(Althing),
}

/// What one cluster showed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Figures {
    put: Load,
    range: Load,
    serializable: Load,
    /// One client's, at the leader and at another member.
    lone_put: Load,
    forwarded_put: Load,
    /// Memory of the three processes after the keys were written, bytes.
    rss_bytes: f64,
    /// The client's own CPU time for a put, µs.
    client_cpu_us: f64,
}

/// Measures both, and prints the report.
///
/// # Errors
/// A cluster does not start, or a request fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let althing = flags.althing.find()?;
    let extent = flags.extent.settled();
    let machine = machine::measure()?;
    println!("{machine}\n");
    let stock_client = std::env::current_exe()?.with_file_name("stock-client");
    let stock_client = (!flags.own_client).then_some(stock_client.as_path());
    let systems = [System::Etcd(tools::etcd()?), System::Althing(althing.clone())];
    let rounds = by_turns(&systems, extent.rounds, |system| {
        let cluster = system.prepare(&free_ports(althing.nodes())?)?.started()?;
        measure(&althing, stock_client, &cluster, &extent)
    })?;
    let client = if flags.own_client { "`althing bench`" } else { "the etcd-client crate" };
    let report = report::markdown(
        &extent,
        &machine,
        client,
        &Figures::median(&rounds[0]),
        &Figures::median(&rounds[1]),
    );
    println!("\n{report}");
    Ok(())
}

fn measure(
    althing: &Althing,
    stock_client: Option<&Path>,
    cluster: &Cluster,
    extent: &Extent,
) -> anyhow::Result<Figures> {
    let Extent { clients, .. } = *extent;
    let client_of = |nodes: &[usize]| {
        let client = Client::at(nodes, &althing.binary, cluster, extent);
        match stock_client {
            Some(binary) => client.through_stock_client(binary),
            None => client,
        }
    };
    let client = client_of(&Vec::from_iter(0..cluster.nodes.len()));
    let at = |node| client_of(&[node]);
    let fill = client.fill()?;
    let put = client.timed("put", &[], clients)?;
    let leader = leader(cluster)?;
    Ok(Figures {
        put: put.load()?,
        range: client.timed("range", &[], clients)?.load()?,
        serializable: client.timed("range", &["--serializable"], clients)?.load()?,
        lone_put: at(leader).timed("put", &[], 1)?.load()?,
        forwarded_put: at((leader + 1) % cluster.nodes.len()).timed("put", &[], 1)?.load()?,
        rss_bytes: fill.number("/server/rss_bytes")?,
        client_cpu_us: put.number("/client_cpu_us_per_operation")?,
    })
}

/// The node that says that it leads.
///
/// # Errors
/// None does, or one does not answer.
pub fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    for (at, node) in cluster.nodes.iter().enumerate() {
        let page = http::get(("127.0.0.1", node.client_port), "/metrics")?;
        if page.lines().any(|line| line == "etcd_server_is_leader 1") {
            return Ok(at);
        }
    }
    anyhow::bail!("nobody leads")
}

impl Figures {
    /// The median of every figure.
    fn median(rounds: &[Figures]) -> Figures {
        let load = |which: fn(&Figures) -> Load| Load::median(&rounds.iter().map(which).collect::<Vec<_>>());
        Figures {
            put: load(|figures| figures.put),
            range: load(|figures| figures.range),
            serializable: load(|figures| figures.serializable),
            lone_put: load(|figures| figures.lone_put),
            forwarded_put: load(|figures| figures.forwarded_put),
            rss_bytes: median(rounds.iter().map(|figures| figures.rss_bytes)),
            client_cpu_us: median(rounds.iter().map(|figures| figures.client_cpu_us)),
        }
    }
}

impl System {
    /// A new cluster of it, which does not run yet.
    pub fn prepare(&self, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        match self {
            System::Etcd(binaries) => Cluster::plan_etcd(binaries, ports),
            System::Althing(althing) => Cluster::plan_at(althing, ports),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Etcd(_) => "etcd",
            System::Althing(_) => "Althing",
        })
    }
}

/// The figures that tell whether a round went as others did.
impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put {}, range {}, {:.0} MB", self.put, self.range, self.rss_bytes / 1e6)
    }
}
