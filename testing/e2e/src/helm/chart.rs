//! Helm on the chart: every variant is valid, and bad values are refused with their reason.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{bail, ensure};
use cluster::tools;

use super::control_plane::Kubernetes;

/// Files of values in `testing/e2e/helm`.
const VARIANTS: [&str; 4] = ["secure.yaml", "five.yaml", "scheduling.yaml", "extras.yaml"];

/// A JSONPath in the pods of `extras.yaml`, and what it selects: the chart's own entries, and those of the values.
const EXTRAS: [(&str, &str); 5] = [
    (
        "containers[0].env[*].name",
        "POD_NAME ETCD_ZONE TMPDIR ALTHING_ENDPOINTS AWS_REGION AWS_SECRET_ACCESS_KEY",
    ),
    ("containers[0].volumeMounts[*].name", "data members store-ca"),
    ("volumes[*].name", "members store-ca"),
    ("affinity.nodeAffinity..key", "disk"),
    ("affinity.podAntiAffinity..topologyKey", "example.test/rack kubernetes.io/hostname"),
];

/// An argument of `--set`, and a part of the refusal.
const REFUSALS: [(&str, &str); 30] = [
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
    ("env[0].name=POD_NAME", "env cannot set POD_NAME"),
    ("env[0].name=ETCD_DATA_DIR", "env cannot set ETCD_DATA_DIR"),
    ("backup.to=s3://a/b,env[0].name=ETCD_BACKUP_TO", "env cannot set ETCD_BACKUP_TO"),
    ("env[0].name=A,env[0].value=1", "string"),
    ("extraVolumes[0].name=data,extraVolumes[0].secret.secretName=a", "already has a volume named data"),
    ("extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a", "a is not in extraVolumes"),
    (
        "extraVolumes[0].name=a,extraVolumes[0].secret.secretName=a,\
         extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/var/lib/althing/data",
        "overlaps the chart's own mount /var/lib/althing",
    ),
    (
        "extraVolumes[0].name=a,extraVolumes[0].secret.secretName=a,\
         extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a,\
         extraVolumeMounts[1].name=a,extraVolumeMounts[1].mountPath=/a",
        "two mounts have the path /a",
    ),
    ("affinity.nodeaffinity.a=b", "nodeaffinity"),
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
        self.check_extras()
    }

    fn check_extras(&self) -> anyhow::Result<()> {
        let flags = ["--values=extras.yaml", "--show-only=templates/statefulset.yaml"];
        let manifest = self.run(&["template", "--namespace=render", "store"], &flags)?;
        for (path, expected) in EXTRAS {
            let output = format!("--output=jsonpath={{.spec.template.spec.{path}}}");
            let found = self.kubernetes.kubectl_with(&["create", "--dry-run=server", &output], &manifest)?;
            ensure!(found.trim() == expected, "{path} is {found:?}, and not {expected:?}");
        }
        println!("variables, volumes, mounts and affinity are added to the chart's own");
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
