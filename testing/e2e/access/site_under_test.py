"""Two members on one machine, a second machine, and keyspaces whose ports are closed in every way that there is.

Each machine is a network namespace. Only the first member has the keyspaces' ports, so the second must learn their rules from it.
"""

import contextlib
import ctypes
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import protocols
from protocols import Login

SERVER = "192.0.2.1"
CLIENT_PORTS = (2379, 2479)
ROOT = Login("root", "root-secret")
# As an import creates it for a Redis with `requirepass`.
IMPORTED = Login("default", "imported-secret")
CLONE_NEWNET = 0x40000000


@dataclass(frozen=True)
class Keyspace:
    name: str
    model: str
    port: int
    # The address in `--listen`, with a place for the port.
    address: str = "0.0.0.0:{}"
    # Whether another machine gets in without a login, while authentication is off.
    is_open: bool = False

    @property
    def secret(self) -> str:
        """The value of the key `/k`, and the name of a second key. It is too short to be compressed."""
        return f"s3cr3t{self.port}"


KEYSPACES = [
    Keyspace("redis", "redis", 6379),
    Keyspace("imported", "redis", 6380),
    Keyspace("guarded", "redis", 6381, "0.0.0.0:{}?auth=required"),
    Keyspace("public", "redis", 6382, "0.0.0.0:{}?auth=none", is_open=True),
    Keyspace("carts", "eventual", 6383),
    Keyspace("memcached", "memcached", 11211, "127.0.0.1:{}"),
    Keyspace("zookeeper", "zookeeper", 2181),
    Keyspace("certified", "etcd", 2579, "tls://0.0.0.0:{}?cert-file=tls.crt&key-file=tls.key&trusted-ca-file=ca.crt"),
    Keyspace("nearby", "etcd", 2580, "127.0.0.1:{}"),
    Keyspace("events", "etcd", 2581, is_open=True),
]
SENTINEL_PORT = 26379


class Site:
    """The caller must be alone in new namespaces for the network and for processes. It stays on the second machine."""

    def __init__(self, althing: Path) -> None:
        self.program = althing
        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self.server = Path(f"/proc/{holder.pid}/ns/net")
        until(lambda: self.server.readlink() != Path("/proc/self/ns/net").readlink())
        run(f"ip link add client type veth peer name server netns {holder.pid}")
        run("ip address add 192.0.2.2/24 dev client")
        run("ip link set client up")
        with self.on_server():
            for command in (f"address add {SERVER}/24 dev server", "link set server up", "link set lo up"):
                run(f"ip {command}")
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        run(f"{request} -keyout ca.key -out ca.crt -subj /CN=ca")
        run(f"{request} -keyout tls.key -out tls.crt -subj /CN=app -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE")

    @contextlib.contextmanager
    def on_server(self) -> Iterator[None]:
        """Sockets and processes that are created meanwhile belong to the members' machine."""
        with Path("/proc/self/ns/net").open() as home, self.server.open() as server:
            enter(server.fileno())
            try:
                yield
            finally:
                enter(home.fileno())

    def althing(self, words: str, login: Login | None = None) -> str:
        """Runs a command on the members' machine."""
        with self.on_server():
            return run(f"{self.program} {words} --endpoints={SERVER}:2379" + (f" --user={login.name}:{login.password}" if login else ""))

    def start(self) -> None:
        ports = [f"--listen={it.name}={it.address.format(it.port)}" for it in KEYSPACES]
        ports.append(f"--listen=redis.sentinel=0.0.0.0:{SENTINEL_PORT}")
        peers = {f"n{number}": f"http://127.0.0.1:{port + 1}" for number, port in enumerate(CLIENT_PORTS, 1)}
        for (name, peer), port, own in zip(peers.items(), CLIENT_PORTS, (ports, []), strict=True):
            flags = [f"--name={name}", f"--data-dir={name}", "--bcrypt-cost=4", "--election-timeout=5000", *own]
            flags += [f"--listen-client-urls=http://0.0.0.0:{port}", f"--advertise-client-urls=http://{SERVER}:{port}"]
            flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            flags.append("--initial-cluster=" + ",".join(f"{name}={url}" for name, url in peers.items()))
            with self.on_server(), Path(f"{name}.log").open("w") as log:
                subprocess.Popen([self.program, "serve", *flags], stderr=log)
        until(lambda: self.althing("upgrade finalize"))

    def fill(self) -> None:
        """Creates the keyspaces and their secrets, through their own ports."""
        for name, model in [("system", "etcd"), ("neighbour", "redis"), *((it.name, it.model) for it in KEYSPACES)]:
            if name not in ("redis", "memcached", "zookeeper"):
                until(partial(self.althing, f"keyspace create {name} --model={model}"))
        self.althing(f"user add {ROOT.name}:{ROOT.password}")
        self.althing("role add everything")
        for name in ("imported", "guarded"):
            self.althing(f"user add default@{name}:{IMPORTED.password}")
            self.althing(f"user grant-role default@{name} everything")
            self.althing(f"role grant-permission everything readwrite  --prefix --keyspace={name}")
        self.althing("keyspace update imported --set=auth=required")
        for keyspace in KEYSPACES:
            until(partial(self.as_owner, keyspace, None, protocols.write))

    def as_owner(self, keyspace: Keyspace, root: Login | None, action: Callable[[protocols.Port, str], str]) -> str:
        """Uses a keyspace's own port from the members' machine, with all that it asks for. `root` is set while authentication is on."""
        login = root or {"imported": IMPORTED, "guarded": IMPORTED, "zookeeper": Login("owner", "digest")}.get(keyspace.name)
        with self.on_server():
            return action(port_of(keyspace, "127.0.0.1", login, has_certificate=True), keyspace.secret)


def port_of(keyspace: Keyspace, host: str, login: Login | None, *, has_certificate: bool = False) -> protocols.Port:
    return protocols.Port(keyspace.model, host, keyspace.port, login, keyspace.address.startswith("tls://"), has_certificate)


def enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


def run(command: str) -> str:
    """Two spaces enclose an empty word."""
    done = subprocess.run(command.split(" "), capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise protocols.Refused(f"`{command}` exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout or "ok"


def until(attempt: Callable[[], object], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(protocols.Refused, OSError):
            if attempt():
                return
        time.sleep(0.2)
    if not attempt():
        raise TimeoutError(attempt)
