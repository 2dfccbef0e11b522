"""Under TLS and load, each member gets a new address in turn, and then a dead one is replaced by one command on each side.

No client may see more than in a rolling restart. It runs as root in network, mount and PID namespaces of its own, so its machines
and processes end with it.
"""

import json
import shlex
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import counters
from counters import Counter, Seen

PROGRAM = sys.argv[1]
SUBNET = "10.0.1"
PORTS = {counters.etcd: 2379, counters.redis: 6379, counters.memcached: 11211}
# A member's first address ends in its number. Moves add 10, and the replacement has the last.
HOSTS = (1, 2, 3, 11, 12, 13, 22)
STEP_SECONDS = 120
# The topics of `doctor` that are about the machine of the run, and its speed.
ABOUT_THE_MACHINE = ("disk", "space", "files", "network", "clock source", "cpu")


def run(*command: str) -> str:
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=2 * STEP_SECONDS)
    assert done.returncode == 0, f"{shlex.join(command)} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + STEP_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.2)


class Machine:
    """A network namespace on the bridge, with a disk and one member."""

    process: subprocess.Popen[bytes]

    def __init__(self, directory: Path, name: str, host: int) -> None:
        self.name = name
        self.address = f"{SUBNET}.{host}"
        self.namespace = f"machine{host}"
        self.directory = directory / self.namespace
        self.directory.mkdir()
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", "name", self.namespace, "type", "veth", "peer", "name", "eth0", "netns", self.namespace)
        run("ip", "link", "set", self.namespace, "master", "bridge0", "up")
        for command in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            self.ip(command)

    def ip(self, command: str) -> None:
        run("ip", "-netns", self.namespace, *command.split())

    def peer_url(self) -> str:
        return f"https://{self.address}:2380"

    def readdress(self, host: int) -> None:
        self.ip("address flush dev eth0")
        self.address = f"{SUBNET}.{host}"
        self.ip(f"address add {self.address}/24 dev eth0")

    def start(self, arguments: Sequence[str]) -> None:
        """Adds the settings that all members share."""
        flags = ["--data-dir=data", f"--listen-client-urls=https://{self.address}:2379"]
        flags += [f"--listen=redis=tls://{self.address}:6379?auth=none", f"--listen=memcached=tls://{self.address}:11211"]
        flags += [f"--{side}{flag}" for side in ("", "peer-") for flag in ("cert-file=../member.pem", "key-file=../member.key")]
        flags += ["--peer-trusted-ca-file=../ca.pem"]
        with (self.directory / "member.log").open("a") as log:
            command = ["ip", "netns", "exec", self.namespace, PROGRAM, *arguments, *flags]
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

    def stop(self, how: signal.Signals) -> None:
        assert self.process.poll() is None, f"{self.name} has ended by itself"
        self.process.send_signal(how)
        self.process.wait(STEP_SECONDS)


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.machines = [Machine(directory, f"n{host}", host) for host in HOSTS[:3]]
        # It is never updated, so after the last move all of its addresses are wrong.
        self.initial_cluster = ",".join(f"{it.name}={it.peer_url()}" for it in self.machines)
        self.counters = [Counter(increment, port, first) for increment, port in PORTS.items() for first in range(3)]

    def addresses(self) -> list[str]:
        return [it.address for it in self.machines]

    def althing(self, line: str) -> list[str]:
        endpoints = ",".join(f"https://{it}:2379" for it in self.addresses())
        return [PROGRAM, f"--endpoints={endpoints}", f"--cacert={self.directory}/ca.pem", *line.split()]

    def start(self, machine: Machine, *more: str) -> None:
        flags = [f"--name={machine.name}", f"--listen-peer-urls={machine.peer_url()}", f"--initial-cluster={self.initial_cluster}"]
        machine.start(["serve", *flags, *more])

    def await_can_stop(self, machine: Machine) -> None:
        """`can-stop --wait` does not wait for the first answer of a cluster."""
        wait_until(lambda: subprocess.run(self.althing("members"), check=False, capture_output=True).returncode == 0, "a member serves")
        run(*self.althing(f"members can-stop {machine.name} --wait {STEP_SECONDS}s"))

    def await_clients(self) -> None:
        since = time.monotonic() + 1
        wait_until(lambda: all(it.counted_at > since for it in self.counters), "every client counts")

    def observe(self, step: Callable[["Cluster"], None]) -> Seen:
        """What all clients together see during a step."""
        self.await_clients()
        for counter in self.counters:
            counter.take()
        step(self)
        self.await_can_stop(self.machines[0])
        self.await_clients()
        each = [it.take() for it in self.counters]
        seen = Seen(
            done=sum(it.done for it in each),
            lost=sum(it.lost for it in each),
            doubled=sum(it.doubled for it in each),
            errors=[error for it in each for error in it.errors],
            pause_seconds=round(max(it.pause_seconds for it in each), 2),
        )
        print(f"{step.__name__}: {seen}", flush=True)
        return seen

    def wrong_findings(self) -> list[str]:
        said = subprocess.run(self.althing("doctor --json"), check=False, capture_output=True, text=True).stdout
        findings = [json.loads(line) for line in said.splitlines()]
        assert findings, "doctor prints nothing"
        wrong = [it["finding"] for it in findings if it["verdict"] == "wrong" and it["about"] not in ABOUT_THE_MACHINE]
        for finding in wrong:
            print(f"doctor says: {finding}", flush=True)
        return wrong


def rolling_restart(cluster: Cluster) -> None:
    for machine in cluster.machines:
        cluster.await_can_stop(machine)
        machine.stop(signal.SIGTERM)
        cluster.start(machine)


def moves(cluster: Cluster) -> None:
    """Only the member that moves is told of its new address."""
    for machine, host in zip(cluster.machines, HOSTS[3:6], strict=True):
        cluster.await_can_stop(machine)
        machine.stop(signal.SIGTERM)
        machine.readdress(host)
        cluster.start(machine, f"--moved-to={machine.peer_url()}")


def replacement(cluster: Cluster) -> None:
    """The operator runs one command, and the new machine runs the one that it prints."""
    new = Machine(cluster.directory, "n2", HOSTS[6])
    command = cluster.althing(f"members replace n2 --peer-urls {new.peer_url()} --wait {STEP_SECONDS}s")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as replace:
        for line in replace.stdout or ():
            print(line, end="", flush=True)
            if line.strip().startswith("althing serve"):
                new.start(shlex.split(line)[1:])
                cluster.machines[1] = new
    assert replace.returncode == 0, "members replace has failed"


def make_certificates(directory: Path) -> ssl.SSLContext:
    """One certificate has every address that a member will have."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30"]
    run(*new, "-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-keyout", f"{directory}/ca.key", "-out", f"{directory}/ca.pem")
    names = ",".join(f"IP:{SUBNET}.{host}" for host in HOSTS)
    issuer = ["-CA", f"{directory}/ca.pem", "-CAkey", f"{directory}/ca.key"]
    extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}"]
    run(*new, "-subj", "/CN=member", *issuer, *extensions, "-keyout", f"{directory}/member.key", "-out", f"{directory}/member.pem")
    return ssl.create_default_context(cafile=directory / "ca.pem")


def check(name: str, seen: Seen, restart: Seen) -> None:
    assert (seen.lost, seen.doubled) == (0, 0), f"in {name}, increments were lost or doubled"
    assert len(seen.errors) <= len(restart.errors), f"in {name}, clients got more errors than in a rolling restart"


def play(directory: Path) -> None:
    tls = make_certificates(directory)
    cluster = Cluster(directory)
    for machine in cluster.machines:
        cluster.start(machine)
    cluster.await_can_stop(cluster.machines[0])
    for counter in cluster.counters:
        counter.start(tls, cluster.addresses)

    restart = cluster.observe(rolling_restart)
    check("a rolling restart", restart, restart)
    check("the moves", cluster.observe(moves), restart)
    # The death may take a reply with it. That is over before the replacement begins.
    cluster.machines[1].stop(signal.SIGKILL)
    cluster.await_clients()
    assert not any(it.take().lost for it in cluster.counters), "a member's death has lost increments"
    cluster.machines[1].ip("link set eth0 down")
    check("the replacement", cluster.observe(replacement), restart)

    listed = json.loads(run(*cluster.althing("members --json")))["members"]
    assert {it["name"]: it["peer_urls"] for it in listed} == {it.name: [it.peer_url()] for it in cluster.machines}, listed
    wait_until(lambda: not cluster.wrong_findings(), "doctor finds nothing wrong")
    print("no client has seen more than in a rolling restart")


def main() -> None:
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "namespaces", "/run/netns")
    run("ip", "link", "add", "name", "bridge0", "up", "type", "bridge")
    run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "bridge0")
    with tempfile.TemporaryDirectory(prefix="althing-e2e-", ignore_cleanup_errors=True) as directory:
        try:
            play(Path(directory))
        except Exception:
            for log in sorted(Path(directory).glob("*/member.log")):
                print(f"the end of {log}:", *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
