//! The Helm chart and the Containerfile, without a container engine.
//!
//! ```text
//!   helm ──▶ kube-apiserver ◀──▶ controllers, scheduler       real
//!                 ▲ pods, Secrets, EndpointSlices
//!              `kubelet` ──▶ `container` ──▶ althing          stand-ins that run the real binary as the pods say
//! ```
//!
//! The stand-ins make six nodes in three zones. `testing/e2e/packages/chart.py` runs the chart on one real kubelet.
//!
//! The suite needs root. It runs in network and mount namespaces of its own, and so does each pod.

mod chart;
mod container;
mod control_plane;
mod five_members;
mod image;
mod kubelet;
mod pod;
mod release;
mod secure;

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

use chart::Helm;
use control_plane::Kubernetes;
use image::Image;

/// The release of Helm that is tried.
const HELM: &str = "3";

/// What to run.
#[derive(clap::Args)]
pub struct HelmOptions {
    /// The parts to run
    #[arg(value_enum, default_values = ["image", "render", "secure", "five-members"])]
    parts: Vec<Part>,
    /// Set when the suite has started itself again in its namespaces.
    #[arg(long, hide = true)]
    isolated: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// The build context is a whole workspace, and the image's default command serves
    Image,
    /// Every variant passes lint and strict validation, and bad values are refused
    Render,
    /// Three members with TLS, encryption and all ports are evicted, killed, upgraded, grown, shrunk and replaced
    Secure,
    /// Five members without TLS take a sixth
    FiveMembers,
}

/// Runs the parts, and prints what held.
///
/// # Errors
/// A check fails, or a program cannot be installed.
pub fn run(althing: &Althing, options: &HelmOptions) -> anyhow::Result<()> {
    let helm = tools::conda_programs(&format!("helm-{HELM}"), &[&format!("kubernetes-helm={HELM}")])?;
    let kubernetes = tools::kubernetes()?;
    tools::etcd()?;
    crate::redis::programs::tool("redis-cli")?;
    if !options.isolated {
        return run_isolated();
    }
    container::create_bridge()?;
    let image = Image::describe(&althing.binary)?;
    let kubernetes = Kubernetes::start(althing, &kubernetes)?;
    let helm = Helm::new(&helm, &kubernetes);
    options.parts.iter().try_for_each(|part| match part {
        Part::Image => image.check(),
        Part::Render => helm.check_variants().and_then(|()| helm.check_refusals()),
        Part::Secure => secure::run(&helm, &kubernetes, &image),
        Part::FiveMembers => five_members::run(&helm, &kubernetes, &image),
    })
}

/// Runs this command again in new namespaces, from which nothing can be installed any more.
fn run_isolated() -> anyhow::Result<()> {
    let status = Command::new("unshare")
        .args(["--net", "--mount"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--isolated")
        .status()
        .context("unshare is needed")?;
    ensure!(status.success(), "`helm`, which needs root, ended with {status}");
    Ok(())
}
