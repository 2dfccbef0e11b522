# mypy: disallow-untyped-defs
"""From etcd to Althing and back, by the steps of docs/migrating/etcd.md, under a writer and a client that keeps a cache by watching."""

import base64
import contextlib
import http.client
import json
import signal
import socket
import subprocess
import threading
import time
from typing import Any

from servers import Etcd, encode, etcd, member, program, wait_until

PREFIX = {"key": encode("/app/"), "range_end": encode("/app0")}
PAUSE_SECONDS_MAX = 2


def text(pair: Any, field: str) -> str:
    return base64.b64decode(pair.get(field, "")).decode()


class Writer:
    """Writes rising numbers to 200 keys, and now and then deletes one."""

    def __init__(self) -> None:
        self.data: dict[str, str] = {}
        self.count = 0
        self.is_stopping = threading.Event()

    def start(self, port: int) -> None:
        self.is_stopping.clear()
        self.server = Etcd(port)
        self.write()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.is_stopping.wait(0.005):
            self.write()

    def write(self) -> None:
        self.count += 1
        key = f"/app/{self.count % 200}"
        if self.count % 7 == 0 and key in self.data:
            del self.data[key]
            self.server.delete(key)
        else:
            self.server.put(key, str(self.count))
            self.data[key] = str(self.count)

    def stop(self) -> None:
        self.is_stopping.set()
        self.thread.join()

    def let_write(self, count: int) -> None:
        wanted = self.count + count
        wait_until(lambda: self.count >= wanted)


class Watcher:
    """Resumes after its last revision at whichever server it is pointed to, and lists again if that is compacted."""

    def __init__(self, port: int) -> None:
        self.port, self.revision, self.events, self.listings = port, 1, 0, 0
        self.cache: dict[str, str] = {}
        self.faults: list[str] = []
        self.connection = Etcd(port).connection
        threading.Thread(target=self.run, daemon=True).start()

    def point_at(self, port: int) -> None:
        self.port = port
        self.connection.sock.shutdown(socket.SHUT_RDWR)

    def run(self) -> None:
        while True:
            with contextlib.suppress(OSError, http.client.HTTPException, ValueError):
                self.watch()
            time.sleep(0.01)

    def watch(self) -> None:
        self.connection = Etcd(self.port).connection
        self.connection.request("POST", "/v3/watch", json.dumps({"create_request": {**PREFIX, "start_revision": self.revision + 1}}))
        for line in self.connection.getresponse():
            result = json.loads(line).get("result", {})
            if result.get("compact_revision"):
                listing = Etcd(self.port).call("POST", "/v3/kv/range", PREFIX)
                self.cache = {text(pair, "key"): text(pair, "value") for pair in listing["kvs"]}
                self.revision, self.listings = int(listing["header"]["revision"]), self.listings + 1
                return
            for event in result.get("events", []):
                self.apply(event["kv"], event.get("type") == "DELETE")

    def apply(self, pair: Any, is_delete: bool) -> None:
        key, value = text(pair, "key"), text(pair, "value")
        if is_delete:
            self.cache.pop(key, None)
        elif int(self.cache.get(key, 0)) >= int(value):
            self.faults.append(f"{key} went back to {value}")
        else:
            self.cache[key] = value
        self.revision, self.events = int(pair["mod_revision"]), self.events + 1


def slow_writer_fails_the_import() -> None:
    with etcd() as old, member() as new:
        command = [program("althing"), "import", old.source, "--follow", new.endpoints]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as follow:
            assert follow.stderr and any("following" in line for line in follow.stderr)
            follow.send_signal(signal.SIGINT)
            while follow.poll() is None:
                time.sleep(1)
                old.put("/orders/last", "a")
            said = follow.stderr.read()
        old.put("/orders/last", "a failed cut-over leaves no fence")
    assert follow.returncode == 1 and "error: clients still write to the source: a put of the key /orders/last" in said, said
    print("ok   one write a second fails the import, which names the key")


def round_trip() -> None:
    with etcd() as old, member() as new, contextlib.ExitStack() as stack:

        def background(*command: str) -> subprocess.Popen[str]:
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True))
            stack.callback(process.kill)
            return process

        old.put_all([(f"/config/{number}", bytes(200)) for number in range(2000)])
        writer, watcher = Writer(), Watcher(old.port)
        writer.start(old.port)
        new.must("assess", old.source)
        follow = background(program("althing"), "import", old.source, "--follow", new.endpoints)
        wait_until(lambda: follow.stderr and "following" in follow.stderr.readline())
        writer.let_write(300)

        writer.stop()
        stopped = time.monotonic()
        follow.send_signal(signal.SIGINT)
        assert follow.wait() == 0
        assert b"space exceeded" in old.send("POST", "/v3/kv/put", {"key": "bGF0ZQ=="})[1], "a forgotten writer loses its put"
        subprocess.run([program("etcdctl"), f"--endpoints=127.0.0.1:{old.port}", "alarm", "disarm"], check=True, capture_output=True)
        mirror = background(program("etcdctl"), "make-mirror", new.endpoints, f"127.0.0.1:{old.port}")
        watcher.point_at(new.etcd.port)
        wait_until(lambda: old.revision() > new.etcd.revision())
        writer.start(new.etcd.port)
        pause_there = time.monotonic() - stopped
        writer.let_write(600)
        wait_until(lambda: new.run("compare", old.source).returncode == 0)

        writer.stop()
        stopped = time.monotonic()
        new.must("compare", old.source)
        mirror.terminate()
        mirror.wait()
        wait_until(lambda: (watcher.events, watcher.listings) == (writer.count, 0), 10)
        assert old.revision() > Etcd(new.etcd.port).revision()
        old.call("POST", "/v3/kv/compaction", {"revision": old.revision()})
        watcher.point_at(old.port)
        writer.start(old.port)
        pause_back = time.monotonic() - stopped
        writer.let_write(300)
        writer.stop()

        wait_until(lambda: watcher.cache == writer.data, 10)
        stored = {text(pair, "key"): text(pair, "value") for pair in old.call("POST", "/v3/kv/range", PREFIX)["kvs"]}
        assert stored == writer.data and not watcher.faults and watcher.listings == 1, watcher.faults
        print(f"ok   {writer.count} writes, none lost; the watch resumed at Althing, and listed once back at etcd")
        print(f"     the writers paused for {pause_there:.2f} s on the way there, and {pause_back:.2f} s on the way back")
        print(f"     the aim is under {PAUSE_SECONDS_MAX} s each")


if __name__ == "__main__":
    round_trip()
    slow_writer_fails_the_import()
