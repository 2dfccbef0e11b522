//! The same etcdctl script against real etcd and against Althing: outputs must be equal once ids, times and
//! sizes are masked, or the difference is explained in `docs/reference/etcd-compatibility.md`.

mod mask;
mod run;
mod script;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use tls::testing::{Authority, Wish};

use run::Transcript;
use script::Step;

/// Runs the script against both, and prints and counts the differences. With `against_itself` etcd takes both
/// parts, which shows that the masks hide what differs from run to run. If `proxied`, Althing is spoken to through its proxy; if
/// `secure`, everybody shows certificates.
///
/// # Errors
/// If there is an unexplained difference, or something could not be run.
pub fn compare(
    althing: &Althing,
    keep: Option<&Path>,
    against_itself: bool,
    proxied: bool,
    secure: bool,
) -> anyhow::Result<()> {
    let text = fs::read_to_string(tools::scripts_dir().join("etcdctl").join("script.txt"))?;
    let mut steps = script::parse(&text)?;
    if althing.consensus.capabilities().reconfigure.is_empty() {
        let all = steps.len();
        steps.retain(|step| !step.changes_members);
        println!(
            "{} steps are left out: {} offers no changes of membership",
            all - steps.len(),
            althing.consensus
        );
    }
    if proxied {
        steps.retain(|step| !step.is_direct && !step.changes_members);
    }
    let binaries = tools::etcd()?;
    let mut ports = free_ports(althing.nodes())?;
    // Messages name the endpoint: the proxy takes the place of the first node.
    let first = format!("127.0.0.1:{}", ports[0].0);
    let endpoints = |cluster: &Cluster| if proxied { first.clone() } else { cluster.endpoints() };

    let authority = secure.then(|| Arc::new(Authority::new()));
    let shown = authority.as_ref().map(|authority| authority.options("etcdctl", Wish::default()));
    let etcd = || Cluster::plan_etcd(&binaries, &ports)?.secured(authority.clone()).started();

    let theirs = {
        let cluster = etcd().context("cannot start etcd")?;
        run::run(&steps, &binaries, (&endpoints(&cluster), shown.as_ref()), "etcd")?
    };
    if proxied {
        ports = free_ports(althing.nodes())?;
    }
    let ours = {
        let cluster = match against_itself {
            true => Cluster::plan_etcd(&binaries, &ports)?.secured(authority.clone()).started(),
            false => Cluster::plan_at(althing, &ports)?.secured(authority.clone()).started(),
        };
        let cluster = cluster.context("cannot start the second cluster")?;
        let _proxy = proxied.then(|| crate::proxy::start(&cluster, &first)).transpose()?;
        run::run(&steps, &binaries, (&endpoints(&cluster), shown.as_ref()), "althing")?
    };
    if let Some(dir) = keep {
        fs::create_dir_all(dir)?;
        fs::write(dir.join("etcd.txt"), theirs.to_string())?;
        fs::write(dir.join("althing.txt"), ours.to_string())?;
    }
    report(&steps, &theirs, &ours)
}

fn report(steps: &[Step], theirs: &Transcript, ours: &Transcript) -> anyhow::Result<()> {
    let compat = fs::read_to_string(tools::scripts_dir().join("../../docs/reference/etcd-compatibility.md"))?;
    let (mut equal, mut explained, mut unexplained) = (0, 0, 0);
    for (step, (theirs, ours)) in steps.iter().zip(theirs.outputs.iter().zip(&ours.outputs)) {
        match &step.differs {
            _ if theirs == ours => equal += 1,
            Some(id) if compat.contains(&format!("| {id} |")) => explained += 1,
            _ => {
                unexplained += 1;
                println!("✗ line {}: {}", step.line, step.command.lines().next().unwrap_or_default());
                println!("--- etcd\n{theirs}+++ althing\n{ours}");
            }
        }
    }
    println!(
        "{} etcdctl invocations: {equal} equal, {explained} explained in docs/reference/etcd-compatibility.md, {unexplained} different",
        steps.len()
    );
    ensure!(unexplained == 0, "{unexplained} steps differ from etcd");
    Ok(())
}
