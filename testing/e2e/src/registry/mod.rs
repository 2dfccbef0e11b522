//! The service registry, judged by unmodified clients.

mod crashes;
mod dig;
mod discovery;
mod py_consul;
pub(crate) mod setup;
mod xds;

use std::process::Command;

use clap::ValueEnum;
use cluster::tools::{self, Althing};

use setup::script;

const NODE_PACKAGES: &[&str] = &["consul@2.0.1"];

/// Which parts to run.
#[derive(clap::Args)]
pub struct RegistryOptions {
    /// The parts [default: all]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// py-consul and dig while the leader is killed, then the quorum, then all members
    Crashes,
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
            Part::PyConsul => py_consul::run(althing),
            Part::Npm => npm(althing),
            Part::Dig => dig::run(althing),
            Part::Prometheus => discovery::prometheus(althing),
            Part::Traefik => discovery::traefik(althing),
            Part::Xds => xds::run(althing),
        }?;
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
