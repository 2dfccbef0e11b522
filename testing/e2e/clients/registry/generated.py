# mypy: disallow-untyped-defs
"""Sends generated requests to Consul and to Althing's members, and compares the answers as differential.py does.

Usage: generated.py SEED COUNT CONSUL_PORT MEMBER_PORT...

Indexes differ, so they are judged by their use: in compare-and-set, and by blocking queries, which must learn of every change.
The servers' own nodes differ too, and are compared only through `agent/`.
"""

import collections
import http.client
import json
import random
import re
import sys
import time
from typing import NamedTuple

import listed
from differential import UNKNOWN, agrees
from generator import OWN_INSTANCES, Generator, Request, get, put

REQUESTS_PER_ROUND = 125
TIMEOUT_SECONDS = 30
SHOWN_MAX = 20
# Listed: every minute Consul removes the external nodes that have this check, in order. This one shows when that has spoilt a round.
BAIT = {"Node": "0", "Address": "127.0.0.2", "Check": {"CheckID": "serfHealth"}}
UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")


class Answer(NamedTuple):
    status: int
    text: str
    consul_index: int


class Server:
    def __init__(self, ports: list[int], seed: int) -> None:
        self.rng = random.Random(seed)
        self.ports = ports
        self.connections = [connect(port) for port in ports]
        self.sessions: list[str] = []
        self.indexes: dict[str, int] = {}
        self.node = json.loads(self.ask(get("agent/self")).text)["Config"]["NodeName"]

    def fill(self, text: str) -> str:
        text = re.sub(r"\$SESSION<(\d)>", lambda found: ([UNKNOWN] * 3 + self.sessions)[-int(found[1])], text)
        return re.sub(r'"?\$INDEX<(.*?)>"?', lambda found: str(self.indexes.get(found[1], 0)), text)

    def ask(self, request: Request) -> Answer:
        connection = self.rng.choice(self.connections)
        connection.request(request.method, f"/v1/{self.fill(request.path)}", self.fill(request.body).encode())
        return receive(connection)

    def ask_and_learn(self, request: Request) -> Answer:
        answer = self.ask(request)
        if request.path == "session/create" and answer.status == 200:
            self.sessions.append(json.loads(answer.text)["ID"])
        if '"LockIndex"' in answer.text:
            body = json.loads(answer.text)
            entries = [result["KV"] for result in body["Results"]] if request.path == "txn" else body
            self.indexes |= {entry["Key"]: entry["ModifyIndex"] for entry in entries}
        return answer

    def block(self, request: Request, seen: Answer) -> http.client.HTTPConnection:
        connection = connect(self.rng.choice(self.ports))
        connection.request("GET", f"/v1/{request.path}&index={seen.consul_index}")
        return connection

    def clear(self, folder: str) -> None:
        for path in [*(f"session/destroy/{name}" for name in self.sessions), *(f"agent/service/deregister/{name}" for name in OWN_INSTANCES)]:
            self.ask(put(path))
        for node in json.loads(self.ask(get("catalog/nodes")).text):
            if node["Node"] != self.node:
                self.ask(put("catalog/deregister", {"Node": node["Node"]}))
        self.ask(Request("DELETE", f"kv/{folder}?recurse"))
        self.sessions.clear()

    def comparable(self, request: Request, answer: Answer) -> tuple[int, str]:
        """Without what differs between any two clusters, and sorted where Consul has no fixed order."""
        text = UUID.sub(lambda found: f"session-{self.sessions.index(found[0])}" if found[0] in self.sessions else found[0], answer.text)
        text = re.sub(r"modify index \d+ != \d+", "modify index", text).replace(f'"{self.node}"', '"$NODE"').strip()
        if not text.startswith(("[", "{")):
            return answer.status, text
        body = json.loads(text)
        if request.path.startswith("catalog/services"):
            body = sorted([name, sorted(tags)] for name, tags in body.items() if not name.startswith(("consul", "own-")))
        elif request.path.startswith(("catalog/nodes", "health/state")):
            body = [record for record in body if record["Node"] not in ("$NODE", BAIT["Node"])]
        elif request.path.startswith("health/service") and "passing=" in request.path:
            body.sort(key=lambda record: (record["Node"]["Node"].lower(), record["Service"]["ID"].lower()))
        elif request.path.startswith(("session/list", "session/node")):
            body.sort(key=lambda session: session["ID"])
        elif request.path.startswith("agent/health/service/id") and body.get("Checks"):
            # Here Consul writes an empty Definition with durations of "0s".
            body["Checks"] = sorted((check | {"Definition": {}} for check in body["Checks"]), key=lambda check: check["CheckID"])
        return answer.status, json.dumps(body)


def connect(port: int) -> http.client.HTTPConnection:
    return http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)


def receive(connection: http.client.HTTPConnection) -> Answer:
    response = connection.getresponse()
    return Answer(response.status, response.read().decode(), int(response.getheader("X-Consul-Index", "0")))


class Comparison:
    def __init__(self, consul: Server, althing: Server) -> None:
        self.consul, self.althing = consul, althing
        self.counts: collections.Counter[str] = collections.Counter()
        self.listed: collections.Counter[str] = collections.Counter()

    def run_round(self, generator: Generator) -> None:
        """Ends early if answers differ."""
        end = self.counts["requests"] + REQUESTS_PER_ROUND
        self.consul.ask(put("catalog/register", BAIT))
        is_in_step = True
        while is_in_step and self.counts["requests"] < end:
            read = generator.read()
            if generator.chance(0.15) and not read.path.startswith(("agent/", "session/info")):
                is_in_step = self.watch(generator, read)
            elif generator.chance(0.5):
                is_in_step = self.write(generator)
            else:
                is_in_step = self.compare(generator, read)
        for server in (self.consul, self.althing):
            server.clear(generator.folder)

    def compare(self, generator: Generator, request: Request) -> bool:
        theirs, ours = (server.comparable(request, server.ask_and_learn(request)) for server in (self.consul, self.althing))
        self.counts.update({"requests": 1, "with filters": "filter=" in request.path, "refused by Consul": theirs[0] >= 400})
        if agrees(theirs, ours):
            return True
        if reason := listed.reason(request, theirs, ours, generator.varies_case):
            self.listed[reason] += 1
            return True
        return self.fail(request, f"Consul:  {theirs}\n  Althing: {ours}")

    def write(self, generator: Generator) -> bool:
        request = generator.write()
        if not self.compare(generator, request):
            return False
        if request.path.startswith("catalog/") and self.consul.sessions:
            # Listed: a session ends shortly after its check fails.
            deadline = time.monotonic() + TIMEOUT_SECONDS / 3
            while len({len(json.loads(server.ask(get("session/list")).text)) for server in (self.consul, self.althing)}) > 1:
                if time.monotonic() > deadline:
                    return self.fail(request, "it ends other sessions than in Consul")
                time.sleep(0.01)
        return True

    def watch(self, generator: Generator, read: Request) -> bool:
        """A client that repeats a blocking query during some writes must arrive at Consul's latest answer."""
        seen = self.althing.ask(read)
        if seen.status not in (200, 404):
            return True
        waiting = self.althing.block(read, seen)
        try:
            if not (all(self.write(generator) for _ in range(3)) and self.compare(generator, Request("GET", f"{read.path}&index=1&wait=1ms"))):
                return False
            latest = self.althing.ask(read)
            while not agrees(seen[:2], latest[:2]):
                earlier, seen = seen, receive(waiting)
                if seen.consul_index <= earlier.consul_index:
                    return self.fail(read, f"a blocking query goes from {earlier} to {seen}")
                self.counts["blocking queries woken"] += 1
                waiting.close()
                waiting = self.althing.block(read, seen)
        except TimeoutError:
            return self.fail(read, f"a blocking query stays at {seen}")
        finally:
            waiting.close()
        return True

    def fail(self, request: Request, details: str) -> bool:
        if not json.loads(self.consul.ask(get(f"health/node/{BAIT['Node']}")).text):
            self.listed["a round in which Consul removed nodes"] += 1
            return False
        self.counts["different"] += 1
        if self.counts["different"] <= SHOWN_MAX:
            print(f"request {self.counts['requests']}: {' '.join(request)}\n  {details}")
        return False


def main() -> int:
    seed, count, consul_port, *member_ports = map(int, sys.argv[1:])
    comparison = Comparison(Server([consul_port], seed), Server(member_ports, seed))
    rng, counts = random.Random(seed), comparison.counts
    while counts["requests"] < count:
        comparison.run_round(Generator(rng, f"{seed}-{counts['requests']}/"))
    print(f"{'FAIL' if counts['different'] else 'ok  '} seed {seed}: {dict(counts)}; listed differences: {dict(comparison.listed)}")
    return int(counts["different"] > 0)


if __name__ == "__main__":
    sys.exit(main())
