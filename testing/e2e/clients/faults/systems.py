# mypy: disallow-untyped-defs
"""Althing, Valkey with Sentinel, and etcd, each on three machines. A machine is a network namespace on a bridge."""

import base64
import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from starter import wait_until

Command = Sequence[str | Path]


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=150).stdout


def await_true(condition: Callable[[], object], what: str) -> None:
    """Asks seldom, since each question starts programs. A program that fails counts as "not yet"."""
    deadline = time.monotonic() + 150
    while True:
        with suppress(subprocess.CalledProcessError):
            if condition():
                return
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.5)


class Machine:
    def __init__(self, directory: Path, subnet: int, number: int) -> None:
        self.name = f"n{number}"
        self.address = f"10.0.{subnet}.{number}"
        self.directory = directory / self.name
        self.directory.mkdir()
        self.processes: list[subprocess.Popen[bytes]] = []
        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        namespace = f"/proc/{holder.pid}/ns/net"
        wait_until(lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"), what="a machine has its namespace")
        self.enter = ["nsenter", f"--net={namespace}"]
        link = f"veth{subnet}{number}"
        output("ip", "link", "add", "name", link, "type", "veth", "peer", "name", "eth0", "netns", str(holder.pid))
        output("ip", "link", "set", link, "master", f"bridge{subnet}", "up")
        output(*self.enter, "sh", "-ec", f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up")

    def start(self, commands: Sequence[Command]) -> None:
        with (self.directory / "servers.log").open("a") as log:
            self.processes = [subprocess.Popen([*self.enter, *it], cwd=self.directory, stdout=log, stderr=log) for it in commands]

    def send(self, how: signal.Signals) -> None:
        for process in self.processes:
            assert process.poll() is None, f"a process on {self.address} has ended by itself"
            process.send_signal(how)

    def stop(self, how: signal.Signals) -> None:
        self.send(how)
        for process in self.processes:
            process.wait(timeout=120)

    @contextmanager
    def dropping(self, senders: Sequence["Machine"]) -> Iterator[None]:
        addresses = ", ".join(it.address for it in senders)
        chain = f"chain in {{ type filter hook input priority 0; ip saddr {{ {addresses} }} drop; }}"
        output(*self.enter, "nft", f"table ip fault {{ {chain}; }}")
        yield
        output(*self.enter, "nft", "delete table ip fault")


class System(ABC):
    """Clients run outside the machines, and reach all of them."""

    name: str
    subnet: int

    def __init__(self, programs: Path, directory: Path) -> None:
        self.programs = programs
        self.directory = directory / self.name
        self.directory.mkdir()
        self.client_address = f"10.0.{self.subnet}.254"
        bridge = f"bridge{self.subnet}"
        output("ip", "link", "add", "name", bridge, "up", "type", "bridge")
        output("ip", "address", "add", f"{self.client_address}/24", "dev", bridge)
        self.machines = [Machine(self.directory, self.subnet, number) for number in (1, 2, 3)]

    @abstractmethod
    def version(self) -> str: ...

    @abstractmethod
    def commands(self, machine: Machine) -> Sequence[Command]:
        """The processes of a machine."""

    @abstractmethod
    def await_health(self) -> None:
        """Waits until the system can do without any one machine."""

    def start(self) -> None:
        for machine in self.machines:
            machine.start(self.commands(machine))
        self.await_health()

    def addresses(self, port: int) -> str:
        return ",".join(f"{it.address}:{port}" for it in self.machines)

    def etcd_flags(self, machine: Machine) -> list[str]:
        peers = ",".join(f"{it.name}=http://{it.address}:2380" for it in self.machines)
        flags = [f"--name={machine.name}", "--data-dir=data", f"--initial-cluster={peers}"]
        flags += [f"--{it}-client-urls=http://{machine.address}:2379" for it in ("listen", "advertise")]
        return flags + [f"--{it}-peer-urls=http://{machine.address}:2380" for it in ("listen", "initial-advertise")]


class Althing(System):
    """`programs` is the binary. An agent beside the clients serves Consul's API on its usual address."""

    name = "Althing"
    subnet = 1
    PORTS = (("redis", 6379), ("memcached", 11211), ("zookeeper", 2181), ("gossip", 8301), ("gateway", 8080))

    def version(self) -> str:
        said = output(self.programs, "--version")
        return f"Althing {said.split()[1]}" + (", a development build" if "development build" in said else "")

    def commands(self, machine: Machine) -> Sequence[Command]:
        ports = [f"--listen={name}={machine.address}:{port}" for name, port in self.PORTS]
        flags = [f"--gossip-key-file={self.directory}/gossip.key", f"--allow-outbound={self.client_address}/32"]
        return [[self.programs, "serve", *self.etcd_flags(machine), *ports, *flags]]

    def start(self) -> None:
        (self.directory / "gossip.key").write_bytes(base64.b64encode(os.urandom(32)))
        super().start()
        members = ",".join(it.address for it in self.machines)
        flags = [f"--join={members}", "--name=app", f"--listen=gossip={self.client_address}:8301", "--gossip-key-file=gossip.key"]
        with (self.directory / "agent.log").open("w") as log:
            subprocess.Popen([self.programs, "agent", *flags], cwd=self.directory, stdout=log, stderr=log)

    def await_health(self) -> None:
        def can_stop(machine: Machine) -> str:
            return output(self.programs, "members", "can-stop", machine.name, "--wait=1m", f"--endpoints={self.addresses(2379)}")

        await_true(lambda: all(can_stop(it) for it in self.machines), "each member can stop")


class Valkey(System):
    """Each machine has a server and a Sentinel. The master's name is that of Althing's keyspace."""

    name = "Valkey"
    subnet = 2

    def version(self) -> str:
        return "Valkey " + output(self.programs / "valkey-server", "--version").split("v=")[1].split()[0]

    def commands(self, machine: Machine) -> Sequence[Command]:
        server = self.programs / "valkey-server"
        return [[server, machine.directory / "server.conf"], [server, machine.directory / "sentinel.conf", "--sentinel"]]

    def start(self) -> None:
        first = self.machines[0]
        for machine in self.machines:
            server = "protected-mode no\nappendonly yes\nrepl-diskless-sync-delay 0\n"
            (machine.directory / "server.conf").write_text(server + ("" if machine is first else f"replicaof {first.address} 6379\n"))
            sentinel = [f"monitor redis {first.address} 6379 2", "down-after-milliseconds redis 5000", "failover-timeout redis 10000"]
            (machine.directory / "sentinel.conf").write_text("".join(f"sentinel {it}\n" for it in sentinel))
        super().start()

    def await_health(self) -> None:
        def ask(machine: Machine, *words: str) -> str:
            return output(self.programs / "valkey-cli", "-h", machine.address, *words)

        def is_whole() -> bool:
            has_replicas = any(ask(it, "info", "replication").count("state=online") == 2 for it in self.machines)
            views = (ask(it, "-p", "26379", "info", "sentinel") for it in self.machines)
            return has_replicas and all("status=ok" in it and "slaves=2,sentinels=3" in it and "tilt:0" in it for it in views)

        await_true(is_whole, "Valkey has a primary, two replicas and three Sentinels")


class Etcd(System):
    name = "etcd"
    subnet = 3

    def version(self) -> str:
        return "etcd " + output(self.programs / "etcd", "--version").split()[2]

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[self.programs / "etcd", *self.etcd_flags(machine)]]

    def await_health(self) -> None:
        endpoints = f"--endpoints={self.addresses(2379)}"
        await_true(lambda: output(self.programs / "etcdctl", endpoints, "endpoint", "health"), "etcd is healthy")
