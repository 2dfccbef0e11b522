# mypy: disallow-untyped-defs
"""A cluster with TLS on every port but that of the metrics, authentication and encryption, and its routine faults."""

import base64
import shutil
import signal
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from pathlib import Path

from parts import Cluster, Response, exchange
from starter import Member, free_port, wait_until

PORTS = ["gateway", "redis", "memcached", "zookeeper"]
FILES = {
    "cert-file": "member.pem",
    "key-file": "member.key",
    "peer-cert-file": "peer.pem",
    "peer-key-file": "peer.key",
    "peer-trusted-ca-file": "peer-ca.pem",
    "encryption-key-file": "data.key",
    "initial-root-hash-file": "root.hash",
}
FAULTS = ["restart", "freeze", "backup", "kill", "partition", "change of leader"]
FAULT_SECONDS = 12


class Secrets:
    """The files of `althing init`. All members have one address, so they share their certificates."""

    def __init__(self, althing: Path, directory: Path) -> None:
        subprocess.run([althing, "init", f"--dir={directory}", "n1=127.0.0.1"], check=True, capture_output=True)
        self.flags = [f"--{flag}={directory}/n1/althing/{file}" for flag, file in FILES.items()]
        self.key_flag = f"--encryption-key-file={directory}/data.key"
        self.ca = str(directory / "ca.pem")
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.password = (directory / "root.password").read_text().strip()
        self.login = {"Authorization": "Basic " + base64.b64encode(f"root:{self.password}".encode()).decode()}


class SecuredMember(Member):
    def __init__(self, program: str, directory: Path, name: str, listen: Sequence[str]) -> None:
        super().__init__(program, directory, name, listen)
        self.url = self.url.replace("http:", "https:")
        self.peer_url = self.peer_url.replace("http:", "https:")
        self.ports["metrics"] = free_port()
        serve = [it.replace("=http:", "=https:").replace("=127.", "=tls://127.") for it in self.serve]
        serve.append(f"--listen-metrics-urls=http://127.0.0.1:{self.ports['metrics']}")
        # The packet filter tells the members apart by their group ids.
        self.serve = ["setpriv", f"--regid={peer_port(self)}", "--keep-groups", *serve]


def peer_port(member: Member) -> str:
    return member.peer_url.rpartition(":")[2]


class CommandFailed(Exception):
    pass


class SecuredCluster(Cluster):
    def __init__(self, members: Sequence[Member], secrets: Secrets) -> None:
        self.secrets = secrets
        super().__init__(members)
        self.environment |= {"ETCDCTL_CACERT": secrets.ca, "ALTHING_USER": "root", "ALTHING_PASSWORD": secrets.password}
        self.environment["ETCDCTL_COMMAND_TIMEOUT"] = "30s"
        self.token = self.run("token", "create", "root", f"soak-{members[0].client_port}")

    def connect(self, port: int) -> HTTPSConnection:
        return HTTPSConnection("127.0.0.1", port, timeout=20, context=self.secrets.tls)

    def request(self, port: int, method: str, path: str, body: str | None = None, **headers: str) -> Response:
        if any(port == it.client_port for it in self.members):
            headers |= self.secrets.login
        with closing(self.connect(port)) as connection:
            return exchange(connection, method, path, body, headers)

    def run(self, *arguments: str | Path) -> str:
        command = [self.members[0].program, *arguments]
        done = subprocess.run(command, env=self.environment, stdin=subprocess.DEVNULL, text=True, capture_output=True, check=False)
        if done.returncode:
            raise CommandFailed(f"{arguments}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def move_leader(self, keyspace: str, name: str) -> None:
        def is_moved() -> bool:
            self.run("move-leader", name, f"--keyspace={keyspace}")
            return True

        wait_until(is_moved, what=f"{name} leads {keyspace}", despite=(CommandFailed,))

    def suffer(self, kind: str, name: str) -> None:
        """Returns when the fault is over."""
        member = self.find(name)
        match kind:
            case "restart":
                member.stop(signal.SIGTERM)
                member.start()
            case "kill" | "freeze":
                with self.fault(kind, name):
                    time.sleep(FAULT_SECONDS)
            case "partition":
                with self.cut_off(member):
                    time.sleep(FAULT_SECONDS)
                    assert self.request(member.client_port, "GET", "/readyz").status != 200, f"{name} is ready though cut off"
            case "backup":
                backup = member.directory / "backup"
                self.run("snapshot", "save", "--all", backup, self.secrets.key_flag)
                self.run("snapshot", "verify", backup, self.secrets.key_flag)
                shutil.rmtree(backup)
            case _:
                assert kind == "change of leader", kind
                time.sleep(FAULT_SECONDS)
        self.wait_until_ready()

    @contextmanager
    def cut_off(self, member: Member) -> Iterator[None]:
        """Clients still reach the member."""
        own = peer_port(member)
        peers = ", ".join(map(peer_port, self.members))
        rules = f"tcp dport {own} drop; tcp sport {own} drop; meta skgid {own} tcp dport {{ {peers} }} drop;"
        subprocess.run(["nft", f"table ip fault {{ chain out {{ type filter hook output priority 0; {rules} }}; }}"], check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", "delete table ip fault"], check=True)
