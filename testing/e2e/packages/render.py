"""Checks what the Helm chart renders, on a control plane whose nodes exist only as API objects. `chart.py` runs its pods.

Usage: render.py PATH/TO/althing --released COMMIT, as root.
"""

import argparse
import sys
import tempfile
from functools import partial
from pathlib import Path

import machine
import node
import upgrades
from machine import check, eventually, expect_failure, run
from release import CHART, NO_CREDENTIALS, VARIANTS, Release

ZONES = ["zone-a", "zone-b", "zone-c"]

# A JSONPath in the pods of `extras.yaml`, and what it selects: the chart's own entries, and those of the values.
EXTRAS = {
    "containers[0].env[*].name": "POD_NAME ETCD_ZONE ETCD_SHUTDOWN_DELAY TMPDIR ALTHING_ENDPOINTS AWS_REGION AWS_SECRET_ACCESS_KEY",
    "containers[0].volumeMounts[*].name": "data members store-ca",
    "volumes[*].name": "members store-ca",
    "affinity.nodeAffinity..key": "disk",
    "affinity.podAntiAffinity..topologyKey": "example.test/rack kubernetes.io/hostname",
}

MOUNT = "extraVolumes[0].name=a,extraVolumes[0].secret.secretName=a,extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath"
# An argument of `--set`, and a part of the refusal.
REFUSALS = [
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
    ("ports.dns.port=8600,ports.dns.auth=none", "ports.dns has no users"),
    ("root.generate=null", "set root.secretName, or root.generate: false"),
    ("tls.peer.generate=null", "set tls.peer.secretName, or tls.peer.generate: false"),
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
    (f"{MOUNT}=/var/lib/althing/data", "overlaps the chart's own mount /var/lib/althing"),
    (f"{MOUNT}=/a,extraVolumeMounts[1].name=a,extraVolumeMounts[1].mountPath=/a", "two mounts have the path /a"),
    ("affinity.nodeaffinity.a=b", "nodeaffinity"),
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", type=Path)
    parser.add_argument("--released", required=True, metavar="COMMIT", help="the commit of the last release's chart")
    flags = parser.parse_args()
    if not machine.is_inside():
        check_build_context()
        return node.run_again_inside([flags.althing])
    Path("/usr/bin/althing").unlink(missing_ok=True)
    Path("/usr/bin/althing").symlink_to(flags.althing)
    with node.control_plane():
        release = Release("render", {})
        check_variants(release)
        check_extras(release)
        check_refusals()
        check_zones()
        upgrades.check_new_installations()
        upgrades.check_generated_secrets()
        upgrades.check_latest_installation(released_chart(flags.released))
        upgrades.check_unsized_installation(released_chart(upgrades.UNSIZED_RELEASE))
    return 0


def check_build_context() -> None:
    """Cargo must find every member of the workspace among the paths that `.dockerignore` lets through."""
    with tempfile.TemporaryDirectory() as context:
        for rule in (machine.CHECKOUT / ".dockerignore").read_text().splitlines():
            if rule.startswith("!"):
                Path(context, rule[1:]).symlink_to((machine.CHECKOUT / rule[1:]).resolve(strict=True))
        run("cargo", "metadata", "--no-deps", "--offline", "--format-version=1", cwd=Path(context))
    print("the Containerfile's build context is a whole workspace", flush=True)


def check_variants(release: Release) -> None:
    variants = [[f"--values={file}"] for file in VARIANTS.glob("*.yaml")]
    apply = ["apply", "--server-side", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
    for flags in ([], *variants):
        for credentials in (NO_CREDENTIALS, NO_CREDENTIALS.replace("false", "true")):
            run("helm", "lint", "--strict", CHART, "--set=image.repository=althing", credentials, *flags)
            run("kubectl", *apply, stdin=release.helm("template", credentials, *flags))
    print(f"the defaults and {len(variants)} variants pass lint and the API server's strict validation")


def check_extras(release: Release) -> None:
    manifest = release.helm("template", NO_CREDENTIALS, f"--values={VARIANTS}/extras.yaml", "--show-only=templates/statefulset.yaml")
    user = (machine.CHECKOUT / "Containerfile").read_text().split("\nUSER ")[-1].split(":")[0]
    for path, expected in (EXTRAS | {"securityContext.runAsUser": user}).items():
        found = run("kubectl", "create", "--dry-run=server", f"--output=jsonpath={{.spec.template.spec.{path}}}", "--filename=-", stdin=manifest)
        check(found == expected, f"{path} is {found!r}, and not {expected!r}")
    print("variables, volumes, mounts and affinity are added to the chart's own, and the user is the image's")


def check_refusals() -> None:
    # On standard input, because a failure repeats its command, in which some of the reasons would then be found.
    script = f'helm template store "$0" --set=image.repository=althing {NO_CREDENTIALS} --set "$(cat)"'
    for values, reason in REFUSALS:
        expect_failure(partial(run, "sh", "-c", script, CHART, stdin=values), reason)
    print(f"{len(REFUSALS)} bad values are refused, each with its reason")


def check_zones() -> None:
    capacity = {"cpu": "8", "memory": "32Gi", "pods": "10"}
    items: list[node.Json] = []
    for index, zone in enumerate(2 * ZONES):
        name = f"node-{index}"
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, node.ZONE_LABEL: zone}}
        items.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"capacity": capacity, "allocatable": capacity}})
    node.create({"apiVersion": "v1", "kind": "List", "items": items})
    release = Release("zones", {"zones": {"requireSpread": True}})

    def check_spread(pods_per_zone: int) -> None:
        pods = release.pods().values()
        zones = sorted(pod["metadata"]["labels"].get(node.ZONE_LABEL, "") for pod in pods)
        check(zones == sorted(pods_per_zone * ZONES), f"the pods are in the zones {zones}")
        check(len({pod["spec"]["nodeName"] for pod in pods}) == len(pods), "two pods share a node")

    release.helm("install")
    eventually(lambda: check_spread(1))
    release.helm("upgrade", "--set=replicas=6")
    eventually(lambda: check_spread(2))
    print("three pods, and then six, each get a node of their own, evenly over three zones")


def released_chart(commit: str) -> Path:
    run("git", "-c", "safe.directory=*", "archive", f"--prefix={commit}/", "--output=/scratch/released.tar", commit, "ops/helm", cwd=machine.CHECKOUT)
    run("tar", "-xf", "released.tar", cwd=Path("/scratch"))
    return Path("/scratch", commit, "ops/helm/althing")


if __name__ == "__main__":
    sys.exit(main())
