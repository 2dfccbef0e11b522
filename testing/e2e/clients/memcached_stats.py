"""`stats` and `lru_crawler metadump`, beside memcached. The argument is the program."""

import getpass
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from starter import Member, free_port, wait_until

PROGRAM = sys.argv[1]
# Several pages of a dump, and a key that must be encoded.
KEYS = [f"key{number}" for number in range(1000)] + ["a%b/c"]


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.input = self.socket.makefile("r", newline="\n")

    def call(self, text: str) -> str:
        self.socket.sendall(f"{text}\r\n".encode())
        return self.input.readline().strip()

    def lines(self, command: str) -> list[str]:
        lines = [self.call(command)]
        while lines[-1] != "END":
            assert lines[-1].startswith(("STAT ", "key=")), (command, lines[-1])
            lines.append(self.input.readline().strip())
        return lines[:-1]

    def stats(self, group: str = "") -> dict[str, str]:
        fields = [line.split(" ", 2)[1:] for line in self.lines(f"stats {group}")]
        assert len(fields) == len(dict(fields)), "a name is repeated"
        return dict(fields)

    def dump(self, classes: str) -> dict[str, dict[str, str]]:
        items = [dict(word.split("=") for word in line.split()) for line in self.lines(f"lru_crawler metadump {classes}")]
        assert len(items) == len({it["key"] for it in items}), "a key is repeated"
        return {it["key"]: it for it in items}


def connect(port: int) -> Connection:
    wait_until(lambda: Connection(port).call("get probe") == "END", despite=(OSError,))
    return Connection(port)


@contextmanager
def memcached() -> Iterator[Connection]:
    port = free_port()
    with subprocess.Popen(["memcached", "--listen=127.0.0.1", f"--port={port}", f"--user={getpass.getuser()}"]) as process:
        try:
            yield connect(port)
        finally:
            process.kill()


with Member.cluster(PROGRAM, listen=["memcached"]) as (member,), memcached() as theirs:
    ours = connect(member.ports["memcached"])
    for group in ("", "settings", "slabs", "sizes"):
        missing = theirs.stats(group).keys() - ours.stats(group).keys()
        assert not missing, f"stats {group} lacks {missing}"
    assert ours.stats()["limit_maxbytes"] == theirs.stats()["limit_maxbytes"]

    for connection in (ours, theirs):
        connection.socket.sendall("".join(f"set {key} 0 0 1 noreply\r\nx\r\n" for key in KEYS).encode())
        assert connection.call("set brief 0 100 1\r\nx") == "STORED" and connection.call("me missing") == "EN"
        assert connection.call(f"set large 0 0 {2 << 20}\r\n{'x' * (2 << 20)}").startswith("SERVER_ERROR")
    own, wanted = ours.stats(), theirs.stats()
    for name in ("curr_items", "total_items", "cmd_meta", "store_too_large"):
        assert own[name] == wanted[name], (name, own[name], wanted[name])
    assert 2 << 20 < int(own["bytes_read"]) < 3 << 20 and 0 < int(own["bytes_written"]) < 1 << 20 and int(own["threads"]) > 0

    # memcached's walk of the LRU misses the items that its own threads move meanwhile.
    dumped, original = ours.dump("all"), theirs.dump("hash")
    assert dumped.keys() == original.keys() and list(dumped["brief"]) == list(original["brief"])
    assert dumped["key0"]["exp"] == "-1" and 0 < int(dumped["brief"]["exp"]) - int(own["time"]) <= 101
    assert ours.dump("7") == {} and ours.call("lru_crawler metadump x") == theirs.call("lru_crawler metadump x")

    update = ["keyspace", "update", "memcached", "--quota", "8MiB"]
    subprocess.run([PROGRAM, "--endpoints", member.url, *update], check=True, stdout=subprocess.DEVNULL)
    wait_until(lambda: ours.stats()["limit_maxbytes"] == str(8 << 20), 30, what="stats shows the lower limit")
print("stats has memcached's names, and lru_crawler metadump lists the same items")
