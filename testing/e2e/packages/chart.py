"""Runs the Helm chart and the image on a real kubelet, through the steps of docs/operating/kubernetes.md, under load.

Usage: chart.py PATH/TO/althing.deb PATH/TO/althing.oci.tar, as root. After each step, every member must have every
write that was acknowledged.
"""

import argparse
import json
import re
import shutil
import socket
import ssl
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path

import load
import machine
import node
from machine import check, eventually, expect_failure, run
from release import Release, restarts

SECRETS = Path("/scratch/secrets")
# Acknowledgements that each client must get after each step.
PROGRESS = 20
MEMORY_LIMIT_BYTES = 4 << 30
# Without its hook, a pod is gone well within this time.
HELD_SECONDS = 15
# The period of the readiness probe, and its time-out.
PROBE_SECONDS = 10

# A value that is easy to find in a file.
MARKER = "marker-7f3a9c51e8d2"
# The port of the keyspace `my_events` in `secure.yaml`.
EVENTS_PORT = 2479

# All pods share a machine that may be small and busy.
REQUESTS = {"cpu": "100m", "memory": "256Mi"}
ONE_NODE = {"oneMemberPerNode": False, "resources": {"requests": REQUESTS}}
# Its clients are admitted by their certificates alone.
VALUES = {**ONE_NODE, "root": {"generate": False}, "stopWaitSeconds": 600, "service": {"type": "NodePort"}, "serviceMonitor": {"enabled": True}}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("deb", type=Path)
    parser.add_argument("image", type=Path)
    flags = parser.parse_args()
    if not machine.is_inside():
        return node.run_again_inside([flags.deb, flags.image])
    run("dpkg", "--install", flags.deb)
    with node.control_plane():
        node.start(flags.image)
        check_default_command()
        check_five_members()
        Scenario().run()
    return 0


def check_default_command() -> None:
    image = f"althing:{run('althing', 'version').split()[1]}"
    eventually(lambda: node.get("/api/v1/namespaces/default/serviceaccounts/default"))
    overrides = '{"spec": {"automountServiceAccountToken": false}}'
    run("kubectl", "run", "plain", f"--image={image}", "--image-pull-policy=Never", f"--overrides={overrides}")
    eventually(lambda: check(node.is_ready(node.get("/api/v1/namespaces/default/pods/plain")), "the pod does not run"), seconds=120)
    eventually(lambda: run("kubectl", "exec", "plain", "--", "althing", "put", "greeting", "hello"))
    address = node.get("/api/v1/namespaces/default/pods/plain")["status"]["podIP"]
    expect_failure(lambda: run("althing", "get", "greeting", f"--endpoints={address}:2379"), "refused")
    run("kubectl", "delete", "pod", "plain")
    print("containerd loads the image, and its default command serves only its own pod")


def check_five_members() -> None:
    """The sixth member is a learner of group 0."""
    release = Release("five", {**ONE_NODE, "stopWaitSeconds": 0}, "five.yaml")
    release.helm("install")
    release.wait_until_ready(5)
    put = partial(run, "althing", "put", "greeting", MARKER, f"--endpoints={release.host()}:2379")
    eventually(lambda: put(f"--user={release.secret('althing-root')['user']}"))
    expect_failure(put, "user")
    # This also shows that the search can find what the encrypted volumes must not hold.
    check(release.volumes_hold(MARKER), "the data is not on the volumes")
    release.althing("keyspace", "create", "events", "--replicas=3")
    release.grow()
    eventually(lambda: release.check_zones(2 * ["east", "west", "north"]))
    run("helm", "uninstall", "althing", "--namespace", release.namespace)
    print("five members with the generated password and CA demand a login, and take a sixth; all are in the zones that the values name")


class Scenario:
    def __init__(self) -> None:
        self.release = Release("live", VALUES, "secure.yaml")
        self.create_secrets()
        self.tls = ssl.create_default_context(cafile=SECRETS / "ca.crt")
        self.tls.load_cert_chain(SECRETS / "tls.crt", SECRETS / "tls.key")
        self.writers: list[load.Writer] = []

    def run(self) -> None:
        self.install()
        self.check_memory_limit()
        self.check_ports()
        self.check_service_monitor()
        self.check_network_policy()
        self.evict()
        self.kill_all()
        self.write_certificate()
        self.lose_volume()
        self.replace_member()
        self.grow()
        self.check_certificate_is_renewed()
        self.roll_out()
        self.shrink()
        self.check_loss_is_noticed()

    def create_secrets(self) -> None:
        SECRETS.mkdir()
        self.write_certificate()
        for name in ("althing-encryption", "althing-gossip"):
            run("openssl", "rand", "-base64", "-out", SECRETS / "key", "32")
            self.write_secret(name, ["key"])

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
        eventually(lambda: self.release.check_zones(3 * [node.ZONE]))
        self.release.althing("keyspace", "create", "my_events")
        eventually(lambda: client(self.release.host(), EVENTS_PORT, "put", "greeting", MARKER))
        self.writers = [load.Writer(kind, self.release.host(), self.tls) for kind in (load.Etcd, load.Redis)]
        self.verify("three restricted pods with TLS and encryption start without a restart, and learn their zone")
        check(not any(map(self.release.volumes_hold, (MARKER, load.NAME))), "a volume holds data in plain text")

    def check_memory_limit(self) -> None:
        metrics = fetch(f"http://{self.release.host('althing-0')}:2381/metrics")
        budget = float(re.findall(r"^althing_memory_keyspace_limit_bytes (\S+)", metrics, re.MULTILINE)[0])
        check(MEMORY_LIMIT_BYTES / 2 < budget < MEMORY_LIMIT_BYTES, f"the budget of {budget} bytes does not follow the container's limit")
        print(f"a member allows its keyspaces {budget / (1 << 30):.1f} GiB of the container's {MEMORY_LIMIT_BYTES >> 30}")

    def check_ports(self) -> None:
        for part in self.release.get("endpointslices", "apis/discovery.k8s.io/v1")["items"]:
            for port in (port["port"] for port in part["ports"] if port["protocol"] == "TCP"):
                socket.create_connection((part["endpoints"][0]["addresses"][0], port)).close()
        client(node.ADDRESS, self.release.get("services/althing")["spec"]["ports"][0]["nodePort"], "put", "outside", "hello")
        expect_failure(self.read_without_certificate, "certificate")
        print("every port of the Services has a listener, the node port takes a write, and a client needs a certificate")

    def read_without_certificate(self) -> None:
        run("althing", "get", "outside", f"--endpoints=https://{self.release.host()}:2379", f"--cacert={SECRETS}/ca.crt")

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
        # Agents gossip with each member, and not through the Service.
        gossip = {(8301, "TCP"), (8301, "UDP")}
        check((ports(clients), ports(monitoring)) == (ports(service) | gossip, {(2381, "TCP")}), f"the rules are {clients} and {monitoring}")
        self.release.helm("upgrade", "--set-json=networkPolicy.clients=[],networkPolicy.monitoring=[]")
        check(rules() == [members], f"empty lists give the rules {rules()}")
        print("the NetworkPolicy opens the Service's ports to clients, the peer port only to members, and nothing for an empty list")

    def evict(self) -> None:
        def request(pod: str) -> None:
            eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
            run("kubectl", "create", f"--raw=/api/v1/namespaces/{self.release.namespace}/pods/{pod}/eviction", "--filename=-", stdin=eviction)

        leader = self.leader()
        eventually(lambda: request(leader))
        expect_failure(lambda: request(min(self.release.pods().keys() - {leader})), "disruption budget")
        self.release.wait_until_ready(3)
        self.verify("the leader's pod is evicted and returns at a new address, while the budget refuses a second eviction")

    def kill_all(self) -> None:
        release = self.release
        first, *others = release.pods()

        def check_restarted(name: str) -> None:
            pod = release.pods()[name]
            check(restarts(pod) and pod["status"]["containerStatuses"][0]["started"], f"{name} has not passed its startup probe again")

        # The kubelet would restart them at once, so they stay frozen while the first returns alone.
        for pod in others:
            release.signal(pod, "SIGSTOP")
        release.signal(first, "SIGKILL")
        eventually(lambda: check_restarted(first))
        time.sleep(PROBE_SECONDS)
        check(first not in release.serving(), "a member without a quorum is ready")
        for pod in others:
            release.signal(pod, "SIGKILL")
        for pod in others:
            eventually(partial(check_restarted, pod))
        release.wait_until_ready(3)
        self.verify("all are killed, and one alone is live but not ready")

    def leader(self) -> str:
        for pod in self.release.pods():
            if "\netcd_server_is_leader 1\n" in fetch(f"http://{self.release.host(pod)}:2381/metrics"):
                return pod
        raise machine.Failed("no member leads")

    def lose_volume(self) -> None:
        release, pod = self.release, "althing-1"
        # Frozen first, so that it writes nothing between the loss and its end.
        release.signal(pod, "SIGSTOP")
        shutil.rmtree(release.volume(pod) / "data")
        release.signal(pod, "SIGKILL")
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
        release.change_members("add", pod, f"--peer-urls=https://{release.host(pod)}:2380")
        release.wait_until_ready(3)
        self.wait_for_voters(3)
        self.verify("the member is replaced, and the second pod then restarts")

    def wait_for_voters(self, count: int) -> None:
        eventually(lambda: check(self.release.althing("members").count(" voter ") == count, f"there are not {count} voters"), pause=3)

    def grow(self) -> None:
        for count in (4, 5):
            self.release.grow()
            self.wait_for_voters(count)
        self.verify("the cluster grows to five, and no member restarts")

    def shrink(self) -> None:
        self.release.change_members("drain", "althing-4")
        self.release.change_members("remove", "althing-4")
        self.release.scale(4)
        self.release.kubectl("delete", "pvc/data-althing-4")
        self.verify("the cluster shrinks to four")

    def roll_out(self) -> None:
        expect_failure(lambda: self.release.helm("upgrade", "--set=tls.peer.secretName="), "the peer URLs would change")
        before = set(self.release.uids().values())
        self.release.values["resources"] = {"requests": REQUESTS, "limits": {"memory": "2Gi"}}
        self.release.values |= {"flags": {"snapshot-count": 5000}, "tls": {"client": {"requireCertificates": False}}}
        self.release.values["ports"] = {"redis": {"auth": "none"}}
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
        self.read_without_certificate()
        self.verify("new flags and a new memory limit replace the pods one at a time")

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
        check(MARKER in eventually(lambda: client(self.release.host(), EVENTS_PORT, "get", "greeting")), f"{step}: my_events has lost its key")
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


def client(host: str, port: int, *words: str) -> str:
    return run("althing", *words, f"--endpoints=https://{host}:{port}", "--cacert=ca.crt", "--cert=tls.crt", "--key=tls.key", cwd=SECRETS)


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as response:
        return str(response.read().decode())


if __name__ == "__main__":
    sys.exit(main())
