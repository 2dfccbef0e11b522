"""An installed release of the chart, named `althing`, in a namespace of its own."""

import json
from pathlib import Path

import machine
import node
from machine import check, eventually, run
from node import Json

CHART = machine.CHECKOUT / "ops/helm/althing"


class Release:
    def __init__(self, namespace: str, values: Json) -> None:
        """Creates the namespace, which admits only pods that meet the `restricted` Pod Security Standard."""
        self.namespace = namespace
        self.values = {"image": {"repository": "althing", "pullPolicy": "Never"}, **values}
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        node.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})

    def helm(self, verb: str, *flags: str, chart: Path = CHART) -> str:
        """Runs Helm with `self.values` as the operator's file of values."""
        return run("helm", verb, "althing", chart, "--namespace", self.namespace, "--values=-", *flags, stdin=json.dumps(self.values))

    def kubectl(self, *words: str) -> str:
        return run("kubectl", "--namespace", self.namespace, *words)

    def althing(self, *words: str, pod: str = "althing-0") -> str:
        return self.kubectl("exec", pod, "--", "althing", *words)

    def get(self, resource: str, api: str = "api/v1") -> Json:
        return node.get(f"/{api}/namespaces/{self.namespace}/{resource}")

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

    def host(self, pod: str | None = None) -> str:
        """The name in DNS of a pod, or else of the client Service."""
        return f"{f'{pod}.althing-members' if pod else 'althing'}.{self.namespace}.svc.cluster.local"
