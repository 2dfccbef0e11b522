"""Stock clients of the five protocols write one more key, and read all their keys from every member: clients.py EXPECTED ROUND MEMBER..."""

import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from pymemcache.client.base import Client  # type: ignore[import-not-found]

CA = f"{sys.argv[1]}/ca.pem"
TOKEN = Path(sys.argv[1], "token").read_text().strip()
KEYS = [f"round-{number:03}" for number in range(1, int(sys.argv[2]) + 1)]
# Each key is its own value.
NEW = KEYS[-1]
ATTEMPTS = 5


def words(*command: str) -> list[str]:
    """Runs a client without the administrator's variables."""
    environment = {"PATH": "/usr/local/bin:/usr/bin", "REDISCLI_AUTH": TOKEN}
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True, timeout=30).stdout.split()


def etcd(host: str, writes: bool) -> list[str]:
    etcdctl = ["etcdctl", f"--endpoints=https://{host}:2379", f"--cacert={CA}", f"--user=app:{TOKEN}"]
    if writes:
        words(*etcdctl, "put", NEW, NEW)
    return words(*etcdctl, "get", "--prefix", "round-", "--print-value-only")


def redis(host: str, writes: bool) -> list[str]:
    cli = ["redis-cli", "-e", "-c", "-h", host, "--tls", "--cacert", CA]
    if writes:
        words(*cli, "hset", "rounds", NEW, NEW)
    return words(*cli, "hmget", "rounds", *KEYS)


def consul(host: str, writes: bool) -> list[str]:
    flags = [f"-http-addr=https://{host}:2379", f"-ca-file={CA}", f"-token={TOKEN}"]
    if writes:
        words("consul", "kv", "put", *flags, f"consul/{NEW}", NEW)
    return [pair.partition(":")[2] for pair in words("consul", "kv", "get", *flags, "-recurse", "consul/")]


def memcached(host: str, writes: bool) -> list[str]:
    client = Client((host, 11211), tls_context=ssl.create_default_context(cafile=CA), default_noreply=False, timeout=30)
    client.set("login", f"app {TOKEN}")
    if writes:
        client.set(NEW, NEW)
    return sorted(value.decode() for value in client.get_many(KEYS).values())


def zookeeper(host: str, writes: bool) -> list[str]:
    client = KazooClient(f"{host}:2181", use_ssl=True, ca=CA, auth_data=[("digest", f"app:{TOKEN}")])
    client.start()
    try:
        if writes:
            client.ensure_path(f"/rounds/{NEW}")
        client.sync("/rounds")
        return sorted(client.get_children("/rounds"))
    finally:
        client.stop()


def answer(client: Callable[[str, bool], list[str]], host: str, writes: bool) -> list[str]:
    """Repeats after an error, since a restart may just have moved a leader. A wrong answer is never repeated."""
    for _ in range(ATTEMPTS - 1):
        try:
            return client(host, writes)
        except Exception as error:  # noqa: BLE001 - each library has errors of its own
            print(f"{client.__name__} on {host}: {error!r}")
            time.sleep(2)
    return client(host, writes)


def main() -> None:
    """Writes on the first member."""
    for client in (etcd, redis, consul, memcached, zookeeper):
        for index, host in enumerate(sys.argv[3:]):
            if (found := answer(client, host, index == 0)) != KEYS:
                sys.exit(f"wrong: {client.__name__} on {host} has {found}, and not {len(KEYS)} keys")


if __name__ == "__main__":
    main()
