"""An installed release of the chart, named `althing`, in a namespace of its own."""

import base64
import json
import subprocess
from pathlib import Path

import machine
import node
from machine import check, eventually, run
from node import Json

CHART = machine.CHECKOUT / "ops/helm/althing"
VARIANTS = machine.CHECKOUT / "testing/e2e/helm"
# What `helm template` needs to render a cluster without a login and without TLS between its members.
NO_CREDENTIALS = "--set=root.generate=false,tls.peer.generate=false"


class Release:
    def __init__(self, namespace: str, values: Json, variant: str | None = None) -> None:
        """Creates the namespace, which admits only pods that meet the `restricted` Pod Security Standard."""
        self.namespace = namespace
        self.values = {"image": {"repository": "althing", "pullPolicy": "Never"}, **values}
        self.files = [f"--values={VARIANTS / variant}"] if variant else []
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        node.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})

    def helm(self, verb: str, *flags: str, chart: Path = CHART) -> str:
        """Runs Helm with `self.values` as the operator's file of values, on top of the variant's."""
        return run("helm", verb, "althing", chart, "--namespace", self.namespace, *self.files, "--values=-", *flags, stdin=json.dumps(self.values))

    def kubectl(self, *words: str) -> str:
        return run("kubectl", "--namespace", self.namespace, *words)

    def althing(self, *words: str, pod: str = "althing-0") -> str:
        return self.kubectl("exec", pod, "--", "althing", *words)

    def get(self, resource: str, api: str = "api/v1") -> Json:
        return node.get(f"/{api}/namespaces/{self.namespace}/{resource}")

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.get(f"secrets/{name}")["data"].items()}

    def stateful_set(self) -> Json:
        return self.get("statefulsets/althing", "apis/apps/v1")

    def pods(self) -> dict[str, Json]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods")["items"]}

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def serving(self) -> dict[str, Json]:
        """The pods that are ready, and have not been told to stop."""
        return {name: pod for name, pod in self.pods().items() if node.is_ready(pod) and "deletionTimestamp" not in pod["metadata"]}

    def wait_until_ready(self, count: int) -> None:
        eventually(lambda: check(len(self.serving()) == len(self.pods()) == count, f"not all of {count} pods are ready"))

    def incarnations(self) -> set[tuple[str, int]]:
        """Each pod's uid, and how often its container has restarted."""
        return {(pod["metadata"]["uid"], restarts(pod)) for pod in self.pods().values()}

    def signal(self, pod: str, name: str) -> None:
        container = self.pods()[pod]["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        run("ctr", "--namespace=k8s.io", "tasks", "kill", f"--signal={name}", container)

    def volume(self, pod: str) -> Path:
        return node.VOLUMES / str(self.get(f"persistentvolumeclaims/data-{pod}")["spec"]["volumeName"])

    def volumes_hold(self, text: str) -> bool:
        search = ["grep", "--recursive", "--quiet", "--no-messages", "--fixed-strings", text]
        return subprocess.run([*search, *(str(self.volume(pod)) for pod in self.pods())], check=False).returncode == 0

    def change_members(self, *words: str) -> None:
        # The cluster refuses a change for some seconds after a member has connected.
        eventually(lambda: self.althing("members", *words), pause=3)

    def scale(self, count: int) -> None:
        self.values["replicas"] = count
        self.helm("upgrade")
        self.wait_until_ready(count)

    def grow(self) -> None:
        """Adds the next member with the command that Helm's notes give. No other member may restart."""
        before = self.incarnations()
        template = self.stateful_set()["spec"]["template"]
        notes = run("helm", "get", "notes", "althing", "--namespace", self.namespace)
        self.change_members("add", *notes.split("-- althing members add ")[1].splitlines()[0].split())
        self.scale(len(before) + 1)
        check(self.stateful_set()["spec"]["template"] == template, "the pod template has changed")
        check(before <= self.incarnations(), "growing has restarted a member")

    def check_zones(self, zones: list[str]) -> None:
        members = self.althing("members")
        for ordinal, zone in enumerate(zones):
            is_shown = any({f"althing-{ordinal}", zone} <= set(line.split()) for line in members.splitlines())
            check(is_shown, f"member {ordinal} is not in the zone {zone}:\n{members}")

    def host(self, pod: str | None = None) -> str:
        """The name in DNS of a pod, or else of the client Service."""
        return f"{f'{pod}.althing-members' if pod else 'althing'}.{self.namespace}.svc.cluster.local"


def restarts(pod: Json) -> int:
    return sum(container["restartCount"] for container in pod["status"].get("containerStatuses", []))
