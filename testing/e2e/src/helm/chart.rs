//! Helm on the chart: every variant is valid, and bad values are refused with their reason.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{bail, ensure};
use cluster::tools;

use super::control_plane::Kubernetes;

/// Files of values in `testing/e2e/helm`.
const VARIANTS: [&str; 3] = ["secure.yaml", "five.yaml", "scheduling.yaml"];

/// An argument of `--set`, and a part of the refusal.
const REFUSALS: [(&str, &str); 21] = [
    ("image.repository=", "image.repository is required"),
    ("replica=3", "replica"),
    ("replicas=0", "replicas"),
    ("replicas=1000", "replicas"),
    ("initialMembers=4", "initialMembers exceeds replicas"),
    ("storage.size=10GB", "size"),
    ("defaultMemoryLimit=4GB", "defaultMemoryLimit"),
    ("service.type=ExternalName", "type"),
    ("networkPolicy.clients[0].podselector.matchLabels.app=shop", "podselector"),
    ("zones.byPod={a,b}", "names 2 zones for 3 pods"),
    ("tls.client.requireCertificates=true", "needs tls.client.secretName"),
    ("ports.redis.port=80", "port"),
    ("ports.redis.port=2380", "which is the peer port"),
    ("ports.a.port=4000,ports.b.port=4000", "which is the port of a"),
    ("ports.metrics.port=4000", "use that name for another port"),
    ("ports.redis.port=6379,ports.redis.tls=true", "ports.redis.tls needs tls.client.secretName"),
    ("ports.dns.port=8600,ports.dns.tls=true", "ports.dns cannot use TLS"),
    ("ports.gossip.port=8301", "needs gossip.secretName"),
    ("backup.continuous=true", "backup.continuous needs backup.to"),
    ("flags.data-dir=/tmp", "flags.data-dir: the chart sets this flag itself"),
    (r"podLabels.app\.kubernetes\.io/name=x", "podLabels cannot set"),
];

/// Helm, for one Kubernetes.
pub struct Helm<'a> {
    program: PathBuf,
    kubernetes: &'a Kubernetes,
}

impl<'a> Helm<'a> {
    pub fn new(binaries: &Path, kubernetes: &'a Kubernetes) -> Helm<'a> {
        Helm { program: binaries.join("helm"), kubernetes }
    }

    /// Runs `helm COMMAND… CHART FLAGS…`, with the one value that has no default.
    pub fn run(&self, command: &[&str], flags: &[&str]) -> anyhow::Result<String> {
        tools::run(
            Command::new(&self.program)
                .env("KUBECONFIG", self.kubernetes.kubeconfig())
                .current_dir(tools::scripts_dir().join("helm"))
                .args(command)
                .arg(tools::scripts_dir().join("../../ops/helm/althing"))
                .arg("--set=image.repository=registry.test/althing")
                .args(flags),
        )
    }

    pub fn check_variants(&self) -> anyhow::Result<()> {
        self.kubernetes.create_namespace("render")?;
        self.check_variant(&[])?;
        VARIANTS.iter().try_for_each(|file| self.check_variant(&["--values", file]))?;
        println!(
            "the defaults and {} variants pass lint and the API server's strict validation",
            VARIANTS.len()
        );
        Ok(())
    }

    fn check_variant(&self, flags: &[&str]) -> anyhow::Result<()> {
        self.run(&["lint", "--strict"], flags)?;
        let manifests = self.run(&["template", "--namespace=render", "store"], flags)?;
        let apply =
            ["apply", "--server-side", "--dry-run=server", "--validate=strict", "--warnings-as-errors"];
        self.kubernetes.kubectl_with(&apply, &manifests).map(drop)
    }

    pub fn check_refusals(&self) -> anyhow::Result<()> {
        for (values, reason) in REFUSALS {
            expect_refusal(self.run(&["template", "store"], &["--set", values]), reason)?;
        }
        println!("{} bad values are refused, each with its reason", REFUSALS.len());
        Ok(())
    }
}

/// Checks that a command has failed, and that its output gives `reason`.
pub fn expect_refusal(outcome: anyhow::Result<String>, reason: &str) -> anyhow::Result<()> {
    let refusal = match outcome {
        Ok(output) => bail!("expected the refusal {reason:?}, and got:\n{output}"),
        Err(error) => format!("{error:#}"),
    };
    // The first line repeats the command.
    let output = refusal.split_once('\n').map_or("", |(_, output)| output);
    ensure!(output.contains(reason), "expected the refusal {reason:?}, and got: {refusal}");
    Ok(())
}
