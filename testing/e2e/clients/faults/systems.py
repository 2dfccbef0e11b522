# mypy: disallow-untyped-defs
"""Althing and the systems that it replaces, each on three machines. A machine is a network namespace on a bridge."""

import base64
import datetime
import json
import os
import re
import select
import signal
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar
from urllib.request import urlopen

from starter import wait_until

Command = Sequence[str | Path]
# Where the gateway's application has its backend, beside the clients.
BACKEND_PORT = 8000


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=150).stdout


def timestamp() -> str:
    return datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")


def await_true(condition: Callable[[], object], what: str) -> None:
    """Asks seldom, since each question starts programs. A program or a connection that fails counts as "not yet"."""
    deadline = time.monotonic() + 150
    failure = None
    while True:
        try:
            if condition():
                return
        except subprocess.CalledProcessError as error:
            failure = error.stdout
        except OSError as error:
            failure = error
        assert time.monotonic() < deadline, f"waited in vain until {what}; the last failure was: {failure}"
        time.sleep(0.5)


def reply_to(host: str, port: int, request: bytes) -> bytes:
    """The request must make the server close the connection."""
    with socket.create_connection((host, port), 5) as connection:
        connection.sendall(request)
        with connection.makefile("rb") as replies:
            return replies.read()


def compile_slow_disk(directory: Path) -> Path:
    program = directory / "slow_disk"
    subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-pthread", "-o", program, Path(__file__).with_name("slow_disk.c")], check=True)
    return program


class Machine:
    def __init__(self, directory: Path, slow_disk: Path, subnet: int, number: int) -> None:
        self.slow_disk = slow_disk
        self.name = f"n{number}"
        self.address = f"10.0.{subnet}.{number}"
        self.directory = directory / self.name
        self.directory.mkdir()
        self.sync_delay = self.directory / "sync-delay"
        self.processes: list[subprocess.Popen[bytes]] = []
        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        namespace = f"/proc/{holder.pid}/ns/net"
        wait_until(lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"), what="a machine has its namespace")
        self.enter = ["nsenter", f"--net={namespace}"]
        link = f"veth{subnet}{number}"
        output("ip", "link", "add", "name", link, "type", "veth", "peer", "name", "eth0", "netns", str(holder.pid))
        output("ip", "link", "set", link, "master", f"bridge{subnet}", "up")
        output(*self.enter, "sh", "-ec", f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up")

    def log_fault(self, what: str) -> None:
        with self.directory.with_name("faults.log").open("a") as log:
            print(timestamp(), self.name, what, file=log)

    def start(self, commands: Sequence[Command]) -> None:
        self.log_fault("starts")
        launcher: Command = [*self.enter, self.slow_disk, self.sync_delay]
        with (self.directory / "servers.log").open("a") as log:
            self.processes = [subprocess.Popen([*launcher, *it], cwd=self.directory, stdout=log, stderr=log) for it in commands]

    def send(self, how: signal.Signals) -> None:
        self.log_fault(how.name)
        for process in self.processes:
            assert process.poll() is None, f"a process on {self.address} has ended by itself"
            process.send_signal(how)

    def stop(self, how: signal.Signals) -> None:
        self.send(how)
        for process in self.processes:
            # `wait` with a timeout polls, ever more slowly. That would add up to 50 ms to the outage of a server whose stop takes long.
            with open(os.pidfd_open(process.pid), "rb") as end:
                select.select([end], [], [], 120)
            process.wait(timeout=0)

    @contextmanager
    def dropping(self, senders: Sequence["Machine"]) -> Iterator[None]:
        addresses = ", ".join(it.address for it in senders)
        chain = f"chain in {{ type filter hook input priority 0; ip saddr {{ {addresses} }} drop; }}"
        output(*self.enter, "nft", f"table ip fault {{ {chain}; }}")
        self.log_fault(f"drops packets of {addresses}")
        try:
            yield
        finally:
            output(*self.enter, "nft", "delete table ip fault")

    @contextmanager
    def delaying_syncs(self, milliseconds: int) -> Iterator[None]:
        # `slow_disk` must not find the file empty.
        draft = self.sync_delay.with_suffix(".new")
        draft.write_text(str(milliseconds))
        draft.rename(self.sync_delay)
        self.log_fault(f"delays syncs by {milliseconds} ms")
        try:
            yield
        finally:
            self.sync_delay.unlink()


class System(ABC):
    """Clients run outside the machines, and reach all of them."""

    name: str
    subnet: int
    # The protocols that have slow requests, and the ports where their clients begin.
    NEIGHBOURS: ClassVar[dict[str, int]] = {}
    SENTINEL_PORT: ClassVar[int]
    # Where an agent beside the clients serves Consul's API.
    AGENT: ClassVar[str]

    def __init__(self, programs: Path, directory: Path, slow_disk: Path) -> None:
        self.programs = programs
        self.directory = directory / self.name
        self.directory.mkdir()
        self.client_address = f"10.0.{self.subnet}.254"
        bridge = f"bridge{self.subnet}"
        output("ip", "link", "add", "name", bridge, "up", "type", "bridge")
        output("ip", "address", "add", f"{self.client_address}/24", "dev", bridge)
        self.machines = [Machine(self.directory, slow_disk, self.subnet, number) for number in (1, 2, 3)]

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

    def victims(self) -> Iterator[Machine]:
        """Each machine once. A leader stays until it is hit, so it is among them."""
        return iter(self.machines)

    def addresses(self, port: int) -> str:
        return ",".join(f"{it.address}:{port}" for it in self.machines)

    def etcd_flags(self, machine: Machine) -> list[str]:
        peers = ",".join(f"{it.name}=http://{it.address}:2380" for it in self.machines)
        flags = [f"--name={machine.name}", "--data-dir=data", f"--initial-cluster={peers}"]
        flags += [f"--{it}-client-urls=http://{machine.address}:2379" for it in ("listen", "advertise")]
        return flags + [f"--{it}-peer-urls=http://{machine.address}:2380" for it in ("listen", "initial-advertise")]


class Althing(System):
    """`programs` is the binary."""

    name = "Althing"
    subnet = 1
    SENTINEL_PORT = 6379
    NEIGHBOURS: ClassVar[dict[str, int]] = {"Redis": SENTINEL_PORT, "etcd": 2379}
    AGENT = "127.0.0.1:8500"
    KEYSPACES = ("default", "system", "redis", "memcached", "zookeeper")
    EVENTUAL_PORT = 6380
    EVENTUAL_OPTIONS: ClassVar[Sequence[str]] = ("--quorum=strict",)
    PORTS = (("redis", 6379), ("memcached", 11211), ("zookeeper", 2181), ("gossip", 8301), ("gateway", 8080), ("carts", EVENTUAL_PORT))

    def version(self) -> str:
        said = output(self.programs, "--version")
        return f"Althing {said.split()[1]}" + (", a development build" if "development build" in said else "")

    def commands(self, machine: Machine) -> Sequence[Command]:
        options = dict.fromkeys(("redis", "carts"), "?auth=none")
        ports = [f"--listen={name}={machine.address}:{port}{options.get(name, '')}" for name, port in self.PORTS]
        flags = [f"--gossip-key-file={self.directory}/gossip.key", f"--allow-outbound={self.client_address}/32"]
        return [[self.programs, "serve", *self.etcd_flags(machine), *ports, *flags]]

    def start(self) -> None:
        (self.directory / "gossip.key").write_bytes(base64.b64encode(os.urandom(32)))
        super().start()
        output(self.programs, "keyspace", "create", "carts", "--model=eventual", *self.EVENTUAL_OPTIONS, f"--endpoints={self.addresses(2379)}")
        members = ",".join(it.address for it in self.machines)
        flags = [f"--join={members}", "--name=app", f"--listen=gossip={self.client_address}:8301", "--gossip-key-file=gossip.key"]
        with (self.directory / "agent.log").open("w") as log:
            subprocess.Popen([self.programs, "agent", *flags], cwd=self.directory, stdout=log, stderr=log)

    def await_health(self) -> None:
        def can_stop(machine: Machine) -> str:
            return output(self.programs, "members", "can-stop", machine.name, "--wait=1m", f"--endpoints={self.addresses(2379)}")

        await_true(lambda: all(can_stop(it) for it in self.machines), "each member can stop")

    def victims(self) -> Iterator[Machine]:
        """Althing spreads its leaders anew after each fault, so one can evade a fixed order. This also hits each keyspace's leader."""

        def leads(machine: Machine) -> set[str]:
            with urlopen(f"http://{machine.address}:2379/metrics", timeout=60) as response:
                return set(re.findall(r'^althing_group_is_leader{keyspace="(.*?)".*} 1$', response.read().decode(), re.MULTILINE))

        machines, keyspaces = list(self.machines), set(self.KEYSPACES)
        while machines or keyspaces:
            led = {it: leads(it) & keyspaces for it in machines or self.machines}
            victim = max(led, key=lambda it: len(led[it]))
            assert machines or led[victim], f"nobody leads {keyspaces}"
            yield victim
            machines = [it for it in machines if it is not victim]
            keyspaces -= led[victim]


class Valkey(System):
    """Each machine has a server and a Sentinel. The master's name is that of Althing's keyspace."""

    name = "Valkey"
    subnet = 2
    SENTINEL_PORT = 26379
    NEIGHBOURS: ClassVar[dict[str, int]] = {"Redis": SENTINEL_PORT}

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
            views = (ask(it, "-p", str(self.SENTINEL_PORT), "info", "sentinel") for it in self.machines)
            return has_replicas and all("status=ok" in it and "slaves=2,sentinels=3" in it and "tilt:0" in it for it in views)

        await_true(is_whole, "Valkey has a primary, two replicas and three Sentinels")


class Etcd(System):
    name = "etcd"
    subnet = 3
    NEIGHBOURS: ClassVar[dict[str, int]] = {"etcd": 2379}

    def version(self) -> str:
        return "etcd " + output(self.programs / "etcd", "--version").split()[2]

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[self.programs / "etcd", *self.etcd_flags(machine)]]

    def await_health(self) -> None:
        endpoints = f"--endpoints={self.addresses(2379)}"
        await_true(lambda: output(self.programs / "etcdctl", endpoints, "endpoint", "health"), "etcd is healthy")


class ZooKeeper(System):
    """`programs` is the directory of its jars. The settings are those of its sample configuration."""

    name = "ZooKeeper"
    subnet = 4

    def java(self, main_class: str) -> list[str]:
        # Jute comes first, because the other jar names the installed one, which is older.
        jars = f"{self.programs}/zookeeper-jute.jar:{self.programs}/zookeeper.jar:/usr/share/java/slf4j-nop.jar"
        return ["java", "-cp", jars, f"org.apache.zookeeper.{main_class}"]

    def version(self) -> str:
        return "ZooKeeper " + output(*self.java("version.VersionInfoMain")).split("version ")[1].split()[0]

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[*self.java("server.quorum.QuorumPeerMain"), "./zoo.cfg"]]

    def start(self) -> None:
        settings = ["tickTime=2000", "initLimit=10", "syncLimit=5", "clientPort=2181", "admin.enableServer=false"]
        settings += [f"server.{number}={it.address}:2888:3888" for number, it in enumerate(self.machines, 1)]
        for number, machine in enumerate(self.machines, 1):
            (machine.directory / "myid").write_text(str(number))
            (machine.directory / "zoo.cfg").write_text("\n".join([*settings, f"dataDir={machine.directory}"]))
        super().start()

    def await_health(self) -> None:
        await_true(lambda: all(b"Mode: " in reply_to(it.address, 2181, b"srvr") for it in self.machines), "each ZooKeeper server serves")


class Memcached(System):
    """`programs` is the binary. The three servers know nothing of each other."""

    name = "memcached"
    subnet = 5

    def version(self) -> str:
        return output(self.programs, "--version").strip()

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[self.programs, "--user=root", f"--listen={machine.address}"]]

    def await_health(self) -> None:
        await_true(lambda: all(reply_to(it.address, 11211, b"version\r\nquit\r\n") for it in self.machines), "each memcached answers")


class Consul(System):
    """`programs` is the binary."""

    name = "Consul"
    subnet = 6
    AGENT = f"10.0.{subnet}.254:8500"

    def version(self) -> str:
        return "Consul " + output(self.programs, "version").split()[1].removeprefix("v")

    def agent(self, name: str, address: str) -> Command:
        flags = [f"-node={name}", f"-bind={address}", f"-client={address}", "-data-dir=data", "-hcl=disable_update_check=true"]
        return [self.programs, "agent", *flags, *(f"-retry-join={it.address}" for it in self.machines), "-retry-interval=1s"]

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[*self.agent(machine.name, machine.address), "-server", "-bootstrap-expect=3"]]

    def start(self) -> None:
        super().start()
        with (self.directory / "agent.log").open("w") as log:
            subprocess.Popen(self.agent("app", self.client_address), cwd=self.directory, stdout=log, stderr=log)

    def await_health(self) -> None:
        def tolerates_a_failure(machine: Machine) -> bool:
            with urlopen(f"http://{machine.address}:8500/v1/operator/autopilot/health", timeout=5) as response:
                return bool(json.load(response)["FailureTolerance"])

        await_true(lambda: all(map(tolerates_a_failure, self.machines)), "Consul has three healthy voters")


class Nginx(System):
    """`programs` is the binary. It runs as one process, so that a signal hits all of it."""

    name = "nginx"
    subnet = 7

    def version(self) -> str:
        return "nginx " + output(self.programs, "-v").split("/")[1].split()[0]

    def commands(self, machine: Machine) -> Sequence[Command]:
        return [[self.programs, "-p", machine.directory, "-e", "stderr", "-c", self.directory / "nginx.conf"]]

    def start(self) -> None:
        locations = f"location / {{ proxy_pass http://{self.client_address}:{BACKEND_PORT}; }} location /health {{ return 200; }}"
        http = f"http {{ access_log off; server {{ listen 8080; {locations} }} }}"
        (self.directory / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} {http}")
        super().start()

    def await_health(self) -> None:
        await_true(lambda: all(reply_to(it.address, 8080, b"GET /health HTTP/1.0\r\n\r\n") for it in self.machines), "each nginx answers")


SYSTEMS = (Althing, Valkey, Etcd, ZooKeeper, Memcached, Consul, Nginx)
