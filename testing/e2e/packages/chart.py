"""Runs the Helm chart and the image on a real kubelet, through the steps of docs/operating/kubernetes.md, under load.

Usage: chart.py PATH/TO/althing.deb PATH/TO/althing.oci.tar --released COMMIT, as root. After each step, every member must have every
write that was acknowledged.
"""

import argparse
import os
import re
import shutil
import ssl
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path

import load
import machine
import node
import upgrades
from machine import check, eventually, expect_failure, run
from release import Release

SECRETS = Path("/scratch/secrets")
# Acknowledgements that each client must get after each step.
PROGRESS = 20
MEMORY_LIMIT_BYTES = 4 << 30
# Without its hook, a pod is gone well within this time.
HELD_SECONDS = 10

VALUES = {
    "oneMemberPerNode": False,
    "minReadySeconds": 5,
    "stopWaitSeconds": 600,
    "tls": {"client": {"secretName": "althing-tls"}, "peer": {"secretName": "althing-tls"}},
    "encryption": {"secretName": "althing-encryption"},
    "ports": {"redis": {"port": 6379, "tls": True}},
    "service": {"type": "NodePort"},
    "networkPolicy": {"enabled": True},
    "serviceMonitor": {"enabled": True},
    # All pods share a machine that may be small and busy.
    "resources": {"requests": {"cpu": "100m"}},
    "flags": {"election-timeout": 3000},
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("deb", type=Path)
    parser.add_argument("image", type=Path)
    parser.add_argument("--released", required=True, metavar="COMMIT", help="the commit of the last release's chart")
    flags = parser.parse_args()
    if not machine.is_inside():
        node.install_programs()
        # The first process must reap the containers' orphans, as a shell does while it waits.
        return machine.run_again_inside(["bash", "-c", "sleep infinity & wait"], [flags.deb.resolve().parent, flags.image.resolve().parent])
    os.environ["PATH"] = ":".join([*map(str, node.PROGRAMS), os.environ["PATH"]])
    os.environ["KUBECONFIG"] = str(node.KUBECONFIG)
    try:
        run("dpkg", "--install", flags.deb)
        node.start(flags.image)
        check_default_command()
        upgrades.check_new_installations()
        upgrades.check_latest_installation(released_chart(flags.released))
        upgrades.check_unsized_installation(released_chart(upgrades.UNSIZED_RELEASE))
        Scenario().run()
    except (machine.Failed, OSError):
        print(node.logs(), file=sys.stderr)
        raise
    return 0


def released_chart(commit: str) -> Path:
    run("git", "-c", "safe.directory=*", "archive", f"--prefix={commit}/", "--output=/scratch/released.tar", commit, "ops/helm", cwd=machine.CHECKOUT)
    run("tar", "-xf", "released.tar", cwd=Path("/scratch"))
    return Path("/scratch", commit, "ops/helm/althing")


def check_default_command() -> None:
    image = f"althing:{run('althing', 'version').split()[1]}"
    eventually(lambda: node.get("/api/v1/namespaces/default/serviceaccounts/default"))
    overrides = '{"spec": {"automountServiceAccountToken": false}}'
    run("kubectl", "run", "plain", f"--image={image}", "--image-pull-policy=Never", f"--overrides={overrides}")
    eventually(lambda: check(node.is_ready(node.get("/api/v1/namespaces/default/pods/plain")), "the pod does not run"), seconds=120)
    eventually(lambda: run("kubectl", "exec", "plain", "--", "althing", "put", "greeting", "hello"))
    run("kubectl", "delete", "pod", "plain")
    print("containerd loads the image, and its default command serves")


class Scenario:
    def __init__(self) -> None:
        self.release = Release("live", VALUES)
        self.create_secrets()
        self.tls = ssl.create_default_context(cafile=SECRETS / "ca.crt")
        self.writers: list[load.Writer] = []

    def run(self) -> None:
        self.install()
        self.check_memory_limit()
        self.check_node_port()
        self.check_service_monitor()
        self.check_network_policy()
        self.delete_pod()
        self.write_certificate()
        self.lose_volume()
        self.replace_member()
        self.grow()
        self.check_certificate_is_renewed()
        self.roll_out()
        self.check_loss_is_noticed()

    def create_secrets(self) -> None:
        SECRETS.mkdir()
        self.write_certificate()
        run("openssl", "rand", "-base64", "-out", SECRETS / "key", "32")
        self.write_secret("althing-encryption", ["key"])

    def write_certificate(self) -> None:
        machine.make_certificate(SECRETS, f"DNS:{self.release.host()},DNS:{self.release.host('*')},IP:{node.ADDRESS}")
        self.write_secret("althing-tls", ["ca.crt", "tls.crt", "tls.key"])

    def write_secret(self, name: str, files: list[str]) -> None:
        sources = (f"--from-file={SECRETS / file}" for file in files)
        manifest = self.release.kubectl("create", "secret", "generic", name, *sources, "--dry-run=client", "--output=json")
        run("kubectl", "apply", "--server-side", "--filename=-", stdin=manifest)

    def check_certificate_is_renewed(self) -> None:
        """No step since the Secret's change has restarted the first pod."""
        renewed = (SECRETS / "tls.crt").read_text()
        eventually(lambda: check(ssl.get_server_certificate((self.release.host("althing-0"), 2379)) == renewed, "the old certificate is served"))
        print("a running member takes a renewed certificate from its Secret")

    def install(self) -> None:
        define_service_monitors()
        self.release.helm("install")
        self.release.wait_until_ready(3)
        self.check_no_restarts()
        self.writers = [load.Writer(kind, self.release.host(), self.tls) for kind in (load.Etcd, load.Redis)]
        self.verify("three restricted pods with TLS and encryption start without a restart")

    def check_memory_limit(self) -> None:
        metrics = fetch(f"http://{self.release.host('althing-0')}:2381/metrics")
        budget = float(re.findall(r"^althing_memory_keyspace_limit_bytes (\S+)", metrics, re.MULTILINE)[0])
        check(MEMORY_LIMIT_BYTES / 2 < budget < MEMORY_LIMIT_BYTES, f"the budget of {budget} bytes does not follow the container's limit")
        print(f"a member allows its keyspaces {budget / (1 << 30):.1f} GiB of the container's {MEMORY_LIMIT_BYTES >> 30}")

    def check_node_port(self) -> None:
        port = self.release.get("services/althing")["spec"]["ports"][0]["nodePort"]
        run("althing", "put", "outside", "hello", f"--endpoints=https://{node.ADDRESS}:{port}", f"--cacert={SECRETS}/ca.crt")
        print("the Service's node port takes a write")

    def check_service_monitor(self) -> None:
        """Finds the targets as the Prometheus Operator would."""
        monitor = self.release.get("servicemonitors/althing", "apis/monitoring.coreos.com/v1")["spec"]
        selector = ",".join(f"{label}={value}" for label, value in monitor["selector"]["matchLabels"].items())
        scraped = []
        for part in self.release.get(f"endpointslices?labelSelector={selector}", "apis/discovery.k8s.io/v1")["items"]:
            for port in (port["port"] for port in part["ports"] if port["name"] == monitor["endpoints"][0]["port"]):
                for endpoint in part["endpoints"]:
                    check("etcd_server_has_leader 1" in fetch(f"http://{endpoint['addresses'][0]}:{port}/metrics"), "a target has no metrics")
                    scraped.append(endpoint["targetRef"]["name"])
        check(sorted(scraped) == sorted(self.release.pods()), f"the ServiceMonitor finds {scraped}")
        print("the ServiceMonitor finds each member once")

    def check_network_policy(self) -> None:
        """Nothing on this node enforces it, so its rules are compared with the Services."""

        def rules() -> node.Json:
            return self.release.get("networkpolicies/althing", "apis/networking.k8s.io/v1")["spec"]["ingress"]

        def ports(spec: node.Json) -> set[tuple[int, str]]:
            return {(port["port"], port["protocol"]) for port in spec["ports"]}

        members, clients, monitoring = rules()
        service = self.release.get("services/althing")["spec"]
        check(members == {"from": [{"podSelector": {"matchLabels": service["selector"]}}]}, f"the members' rule is {members}")
        check((ports(clients), ports(monitoring)) == (ports(service), {(2381, "TCP")}), f"the rules are {clients} and {monitoring}")
        self.release.helm("upgrade", "--set-json=networkPolicy.clients=[],networkPolicy.monitoring=[]")
        check(rules() == [members], f"empty lists give the rules {rules()}")
        print("the NetworkPolicy opens the Service's ports to clients, the peer port only to members, and nothing for an empty list")

    def delete_pod(self) -> None:
        self.release.kubectl("delete", "pod", self.leader())
        self.release.wait_until_ready(3)
        self.verify("the leader's pod is deleted, and returns at a new address")

    def leader(self) -> str:
        for pod in self.release.pods():
            if "\netcd_server_is_leader 1\n" in fetch(f"http://{self.release.host(pod)}:2381/metrics"):
                return pod
        raise machine.Failed("no member leads")

    def lose_volume(self) -> None:
        release, pod = self.release, "althing-1"
        volume = release.get(f"persistentvolumeclaims/data-{pod}")["spec"]["volumeName"]
        container = release.pods()[pod]["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        # Frozen first, so that it writes nothing between the loss and its end.
        run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGSTOP", container)
        shutil.rmtree(node.VOLUMES / volume / "data")
        run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", container)
        advice = "althing members replace"
        eventually(lambda: check(advice in str(release.pods()[pod]["status"]), "the pod's status does not say what to do"))
        check(pod not in release.serving(), "a member that has lost its data is ready")
        self.verify("a member is killed and loses its volume, and refuses to start empty")

    def replace_member(self) -> None:
        release, pod, needed = self.release, "althing-1", "althing-2"
        held = release.uids()[needed]
        release.kubectl("delete", "pod", needed, "--wait=false")
        time.sleep(HELD_SECONDS)
        check(release.uids()[needed] == held, "a pod that the quorum needs has stopped")
        self.verify("meanwhile a second pod is deleted, and its hook keeps it running")

        release.values["initialMembers"] = 0
        release.helm("upgrade")
        release.althing("members", "remove", pod)
        release.kubectl("delete", f"pvc/data-{pod}", f"pod/{pod}")
        # The new pod must survive that it starts before its member is added.
        eventually(lambda: check(pod in release.pods() and restarts(release.pods()[pod]), "the new pod has not tried to join"), seconds=120)
        self.add_member(pod)
        release.wait_until_ready(3)
        self.wait_for_voters(3)
        self.verify("the member is replaced, and the second pod then restarts")

    def add_member(self, pod: str) -> None:
        # The cluster refuses a change for some seconds after a member has connected.
        eventually(lambda: self.release.althing("members", "add", pod, f"--peer-urls=https://{self.release.host(pod)}:2380"), pause=3)

    def wait_for_voters(self, count: int) -> None:
        eventually(lambda: check(self.release.althing("members").count(" voter ") == count, f"there are not {count} voters"), pause=3)

    def grow(self) -> None:
        before = self.incarnations()
        for count in (4, 5):
            self.add_member(f"althing-{count - 1}")
            self.release.values["replicas"] = count
            self.release.helm("upgrade")
            self.release.wait_until_ready(count)
            self.wait_for_voters(count)
        check(before <= self.incarnations(), "growing has restarted a member")
        self.verify("the cluster grows to five, and no member restarts")

    def incarnations(self) -> set[tuple[str, int]]:
        """Each pod's uid, and how often its container has restarted."""
        return {(pod["metadata"]["uid"], restarts(pod)) for pod in self.release.pods().values()}

    def roll_out(self) -> None:
        before = set(self.release.uids().values())
        self.release.values["resources"] = {"requests": {"cpu": "100m"}, "limits": {"memory": "2Gi"}}
        self.release.helm("upgrade")
        counts = set()

        def check_all_are_new() -> None:
            serving = self.release.serving().values()
            counts.add(len(serving))
            check(len(serving) == 5 and all(pod["metadata"]["uid"] not in before for pod in serving), "an old pod is left")

        eventually(check_all_are_new, seconds=600)
        check(min(counts) == 4, f"only {min(counts)} pods served during the update")
        self.check_no_restarts()
        events = self.release.get("events?fieldSelector=reason=FailedPreStopHook")["items"]
        failed_hooks = [event for event in events if event["involvedObject"]["uid"] in before]
        check(not failed_hooks, f"`members can-stop` has failed: {failed_hooks}")
        self.verify("a new memory limit replaces the pods one at a time")

    def check_loss_is_noticed(self) -> None:
        self.release.althing("del", f"{load.PREFIX}{min(self.writers[0].acknowledged)}")
        expect_failure(lambda: self.verify("a planted loss"), "has lost acknowledged writes")
        print("a write that is deleted on purpose is reported as lost")

    def check_no_restarts(self) -> None:
        counts = {name: restarts(pod) for name, pod in self.release.pods().items()}
        check(not any(counts.values()), f"containers have restarted: {counts}")

    def verify(self, step: str) -> None:
        """Waits for further acknowledgements, and reads all of them at every member. A read may be repeated, but not a wrong result."""
        for writer in self.writers:
            wanted, deadline = len(writer.acknowledged) + PROGRESS, time.monotonic() + 120
            while len(writer.acknowledged) < wanted:
                check(time.monotonic() < deadline, f"{step}: writes are not acknowledged")
                time.sleep(0.2)
            acknowledged = set(writer.acknowledged)
            for pod in self.release.serving():
                writer.check_found(acknowledged, eventually(partial(writer.read, self.release.host(pod))), pod)
        print(f"{step}; no acknowledged write is lost ({'; '.join(writer.report() for writer in self.writers)})")


def define_service_monitors() -> None:
    """The kind that the Prometheus Operator brings, without its schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": "servicemonitors.monitoring.coreos.com"}
    node.create({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec})
    eventually(lambda: node.get("/apis/monitoring.coreos.com/v1/servicemonitors"))


def restarts(pod: node.Json) -> int:
    return sum(container["restartCount"] for container in pod["status"].get("containerStatuses", []))


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as response:
        return str(response.read().decode())


if __name__ == "__main__":
    sys.exit(main())
