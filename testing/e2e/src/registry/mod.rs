//! The service registry, judged by unmodified clients.

mod crashes;
mod descriptors;
mod dig;
mod discovery;
mod generated;
mod holders;
mod import;
mod member_nodes;
pub(crate) mod programs;
mod py_consul;
mod rabbitmq;
pub(crate) mod servers;
pub(crate) mod setup;
mod xds;

use std::process::Command;

use clap::ValueEnum;
use cluster::tools::{self, Althing};

use servers::{Server, compare_logs};
use setup::script;

const NODE_PACKAGES: &[&str] = &["consul@2.0.1"];

/// Which parts to run.
#[derive(clap::Args)]
pub struct RegistryOptions {
    /// The parts [default: all]
    parts: Vec<Part>,
    #[command(flatten)]
    generated: crate::differential::DifferentialOptions,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// py-consul and dig while the leader is killed, then the quorum, then all members
    Crashes,
    /// `consul lock` keeps its lock through an election and a rolling restart, and gives it up without a quorum
    Holders,
    /// Members as nodes: a lock is freed when its member dies, drops its node or is removed; names, files and logins
    MemberNodes,
    /// Two RabbitMQ brokers, each beside its own member, form one cluster
    Rabbitmq,
    /// An agent that is out of file descriptors fails no check
    Descriptors,
    /// py-consul's own tests, on Consul and on Althing
    PyConsul,
    /// npm's consul
    Npm,
    /// dig gets the same answers from Consul and from Althing
    Dig,
    /// Prometheus, by consul_sd and by http_sd
    Prometheus,
    /// Traefik's Consul catalog provider
    Traefik,
    /// Envoy and grpcio, by xDS
    Xds,
    /// Valid and invalid requests get the same answers from Consul, a member and an agent
    Differential,
    /// Generated requests get the same answers from Consul and from three members
    Generated,
    /// An import from Consul, and an agent on Consul's files
    Import,
    /// OpenTofu with a state of 2 MiB
    Opentofu,
    /// A failover of Vault
    Vault,
    /// HAProxy with 80 instances from DNS
    Haproxy,
    /// A failover of Patroni
    Patroni,
}

/// Runs the parts, and prints what each showed.
///
/// # Errors
/// A client cannot be installed, or does not get what it should.
pub fn run(althing: &Althing, options: &RegistryOptions) -> anyhow::Result<()> {
    let parts = if options.parts.is_empty() { Part::value_variants() } else { &options.parts };
    for part in parts {
        println!("{part:?}:");
        match part {
            Part::Crashes => crashes::run(althing),
            Part::Holders => holders::run(althing),
            Part::MemberNodes => member_nodes::run(althing),
            Part::Rabbitmq => rabbitmq::run(althing),
            Part::Descriptors => descriptors::run(althing),
            Part::PyConsul => py_consul::run(althing),
            Part::Npm => npm(althing),
            Part::Dig => dig::run(althing),
            Part::Prometheus => discovery::prometheus(althing),
            Part::Traefik => discovery::traefik(althing),
            Part::Xds => xds::run(althing),
            Part::Differential => differential(althing),
            Part::Generated => generated::run(althing, &options.generated),
            Part::Import => import::run(althing),
            Part::Opentofu => compare_logs(althing, programs::opentofu),
            Part::Vault => compare_logs(althing, programs::vault),
            Part::Haproxy => programs::haproxy(althing),
            Part::Patroni => compare_logs(althing, |server, _| crate::patroni::consul::fail_over(server)),
        }?;
    }
    Ok(())
}

fn differential(althing: &Althing) -> anyhow::Result<()> {
    for has_agent in [false, true] {
        let cluster = servers::member(althing)?;
        let consul = Server::consul(cluster.dir(), &[])?;
        let agent = has_agent.then(|| Server::agent(&cluster, &[])).transpose()?;
        let ports = [consul.http, agent.as_ref().map_or(cluster.port("default", 0), |agent| agent.http)];
        let status = Command::new("python3")
            .arg(script("differential.py"))
            .args(ports.map(|port| port.to_string()))
            .status()?;
        anyhow::ensure!(
            status.success(),
            "{} differs from Consul",
            if has_agent { "an agent" } else { "a member" }
        );
    }
    Ok(())
}

fn npm(althing: &Althing) -> anyhow::Result<()> {
    let modules = tools::node_modules_with(NODE_PACKAGES)?.join("node_modules");
    let registry = setup::start(althing)?;
    let mut node = Command::new("node");
    node.env("NODE_PATH", modules).arg(script("npm_consul.js")).arg(registry.port("default", 1).to_string());
    print!("{}", tools::run(&mut node)?);
    Ok(())
}
