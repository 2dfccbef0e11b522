"""What new and existing installations get from the chart. No pod of these releases is scheduled."""

import json
from pathlib import Path

from machine import check, eventually, expect_failure, run
from node import Json
from release import NO_CREDENTIALS, Release

UNSCHEDULED = {"nodeSelector": {"no": "node"}}
NO_VOLUMES = {"storage": {"className": "none"}}
# Declines the one default that has changed the pods since release 0.4.0. Reused values lack it anyway.
NO_DELAY = "--set=shutdownDelaySeconds=0"
# Release 0.4.0, the last whose chart had volumes of a fixed size and no memory limit.
UNSIZED_RELEASE = "4697c4e0"
GENERATED = ["althing-root", "althing-peer-tls"]


def check_new_installations() -> None:
    cases: list[tuple[Json, str, str | None]] = [
        ({}, "14Gi", "4Gi"),
        ({"ports": {"redis": {"port": 6379}, "dns": {"port": 8600}}}, "21Gi", "4Gi"),
        ({"flags": {"quota-backend-bytes": "8GiB"}, "resources": {"requests": {"memory": "16Gi"}}}, "50Gi", "16Gi"),
        ({"flags": {"quota-backend-bytes": 1 << 30}, "resources": {"limits": {"memory": "1Gi"}}}, "8Gi", "1Gi"),
        ({"storage": {"size": "1.5Ti"}, "defaultMemoryLimit": ""}, "1.5Ti", None),
        ({"backup": {"restoreFrom": "s3://bucket/althing"}}, "14Gi", None),
    ]
    release = Release("new", {})
    for values, size, limit in cases:
        release.values = {"image": {"repository": "althing"}, **values}
        manifests = json.loads(release.helm("install", "--dry-run=server", "--output=json"))["manifest"]
        found = sizes(stateful_set_in(manifests))
        check(found == (size, limit), f"{values} gives the volume and limit {found}")
    print(f"{len(cases)} new installations get the volume of the sizing rule, and a memory limit unless they restore data or decline it")


def check_generated_secrets() -> None:
    release = Release("generated", {**UNSCHEDULED, **NO_VOLUMES})
    release.helm("install")
    installed, secrets = release.stateful_set()["spec"], [release.secret(name) for name in GENERATED]
    flags = installed["template"]["spec"]["containers"][0]["args"]
    for wanted in ("--initial-root-hash-file=/etc/althing/root/hash", "--peer-client-cert-auth", "--listen-peer-urls=https://0.0.0.0:2380"):
        check(wanted in flags, f"a new installation lacks {wanted}")

    def check_unchanged(step: str) -> None:
        check([release.secret(name) for name in GENERATED] == secrets, f"{step} has changed a Secret")
        check(release.stateful_set()["spec"]["template"]["spec"]["containers"][0]["args"] == flags, f"{step} has changed the flags")

    release.helm("upgrade")
    check_unchanged("an upgrade")
    release.helm("upgrade", "--reuse-values")
    check_unchanged("an upgrade with reused values")
    eventually(lambda: release.get("persistentvolumeclaims/data-althing-0"))
    run("helm", "uninstall", "althing", "--namespace", release.namespace)
    release.helm("install")
    check_unchanged("a new installation on the old volumes")
    release.kubectl("delete", "secret", "althing-root")
    expect_failure(lambda: release.helm("upgrade"), "would not take a new password")
    print("a new installation gets a password for root and TLS for its peers, and keeps both over upgrades and a reinstallation")


def stateful_set_in(manifests: str) -> Json:
    manifest = next(document for document in manifests.split("\n---\n") if "\nkind: StatefulSet\n" in document)
    return json.loads(run("kubectl", "patch", "--local", "--type=merge", "--patch={}", "--filename=-", "--output=json", stdin=manifest))


def upgrade_unchanged(name: str, released_chart: Path, warnings: list[str], *declined: str) -> Release:
    """Installs a released chart, and checks that an upgrade leaves its StatefulSet alone and prints `warnings`."""
    release = Release(name, {**UNSCHEDULED, **NO_VOLUMES, "ports": {"redis": {"port": 6379}}})
    release.helm("install", chart=released_chart)
    installed = release.stateful_set()["spec"]
    release.values["image"]["tag"] = installed["template"]["spec"]["containers"][0]["image"].rsplit(":", 1)[1]
    earlier = stateful_set_in(release.helm("template", chart=released_chart))["spec"]
    now = stateful_set_in(release.helm("template", NO_CREDENTIALS, *declined))["spec"]
    check(earlier == now, f"`helm template` has changed the StatefulSet from {earlier} to {now}")
    for flags in (("--reuse-values",), declined):
        notes = release.helm("upgrade", *flags)
        check(release.stateful_set()["spec"] == installed, f"an upgrade with {flags} has changed the StatefulSet")
        check(all(warning in notes for warning in warnings), f"the notes do not warn:\n{notes}")
        names = {secret["metadata"]["name"] for secret in release.get("secrets")["items"]}
        check(not names & set(GENERATED), f"an upgrade has generated Secrets: {names}")
        check(not release.get("networkpolicies", "apis/networking.k8s.io/v1")["items"], "an upgrade has added a NetworkPolicy")
    return release


def check_latest_installation(released_chart: Path) -> None:
    upgrade_unchanged("latest", released_chart, ["ports.redis.auth: none"])
    print("an upgrade from the released chart leaves the StatefulSet as it is, with or without --reuse-values")


def check_unsized_installation(released_chart: Path) -> None:
    release = upgrade_unchanged("existing", released_chart, ["would need 21Gi", "no memory limit"], NO_DELAY)
    print("an upgrade from the chart of 0.4.0 leaves it as it is too, and warns")

    release.helm("upgrade", "--reset-values", chart=released_chart)
    release.helm("upgrade", "--reuse-values", "--set=networkPolicy.enabled=true,resources.limits.memory=8Gi")
    check(sizes(release.stateful_set()) == ("10Gi", "8Gi"), "the memory limit is not set")
    rules = release.get("networkpolicies/althing", "apis/networking.k8s.io/v1")["spec"]["ingress"]
    check({"port": 6379, "protocol": "TCP"} in rules[1]["ports"], "with reused values, the policy shuts the clients out")

    eventually(lambda: check(len(release.pods()) == 3, "the pods are not created"))
    release.values["storage"] = {**NO_VOLUMES["storage"], "size": "21Gi"}
    expect_failure(lambda: release.helm("upgrade"), "storage.size would change from 10Gi to 21Gi")
    release.kubectl("delete", "statefulset", "althing", "--cascade=orphan")
    release.helm("upgrade")
    check(sizes(release.stateful_set()) == ("21Gi", None), "the volumes' size has not changed")
    print("it can opt into a limit and a policy; a new size is refused until the StatefulSet is deleted without its pods")


def sizes(stateful_set: Json) -> tuple[str, str | None]:
    """The size of the volumes, and the memory limit."""
    claim, pod = stateful_set["spec"]["volumeClaimTemplates"][0]["spec"], stateful_set["spec"]["template"]["spec"]
    return claim["resources"]["requests"]["storage"], pod["containers"][0]["resources"].get("limits", {}).get("memory")
