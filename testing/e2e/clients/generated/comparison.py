"""What the generated comparisons share. Each is run as SCRIPT ALTHING SEED COUNT."""

import http.client
import json
import random
import subprocess
import sys
import threading
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from starter import Member, wait_until

Json = dict[str, Any]
TIMEOUT_SECONDS = 60
PROGRAM, SEED, COUNT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
SERVICE = Path(sys.argv[0]).stem

rng = random.Random(SEED)
reached: Counter[str] = Counter()
recent: deque[str] = deque(maxlen=30)


def chance(probability: float) -> bool:
    return rng.random() < probability


def matches(found: Any, wanted: Any) -> bool:
    """An object may have more fields than are wanted. A missing field is null."""
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(matches(found.get(name), value) for name, value in wanted.items())
    if isinstance(wanted, list):
        return isinstance(found, list) and len(found) == len(wanted) and all(map(matches, found, wanted))
    return bool(found == wanted)


def expect(found: Any, wanted: Any, outcome: str = "") -> None:
    assert matches(found, wanted), f"{outcome or 'an answer differs'}\nexpected: {wanted}\nAlthing:  {found}"
    if outcome:
        reached[outcome] += 1


class Cluster:
    def __init__(self, members: list[Member]) -> None:
        self.members = members
        # Polling must not move the generator of requests.
        self.routing = random.Random(SEED)

    def admin(self, line: str) -> None:
        subprocess.run([PROGRAM, "--endpoints", self.members[0].url, *line.split()], check=True, stdout=subprocess.DEVNULL)

    def send(self, path: str, body: Json | None = None, keyspace: str = "") -> Callable[[], Json]:
        """Sends a GET, or a POST of `body`, to any member. The result waits for the answer, and adds its status as `http`."""
        member = self.routing.choice(self.members)
        connection = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=TIMEOUT_SECONDS)
        headers = {"althing-keyspace": keyspace} if keyspace else {}
        connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body).encode(), headers)

        def receive() -> Json:
            response = connection.getresponse()
            answer = {"http": response.status, **json.load(response)}
            connection.close()
            if body is not None:
                recent.append(f"{member.name} {path} {json.dumps(body)} -> {str(answer)[:200]}")
            return answer

        return receive

    def call(self, path: str, body: Json | None = None, keyspace: str = "") -> Json:
        return self.send(path, body, keyspace)()

    def wait_for(self, path: str) -> None:
        """Until every member answers a GET."""
        alone = [Cluster([member]) for member in self.members]
        wait_until(lambda: all(it.call(path)["http"] == 200 for it in alone), what=f"{path} answers", despite=(OSError, ValueError))


@contextmanager
def three_members(*listen: str) -> Iterator[Cluster]:
    # The models have no faults, so a busy machine must not cause an election.
    with Member.cluster(PROGRAM, 3, listen, ["--allow-outbound=127.0.0.1", "--election-timeout=3000"]) as members:
        cluster = Cluster(members)
        cluster.wait_for("/health")
        try:
            yield cluster
        except Exception as error:
            error.add_note("\n".join(["the last requests:", *recent]))
            error.add_note(f"repeat it with: cargo xtask e2e generated {SERVICE} --seed {SEED} --requests {COUNT}")
            raise


def steps(count: int, outcomes: Iterable[str]) -> Iterator[int]:
    """Counts to `count`, and up to four times as far while an outcome is missing. Then a missing outcome is a failure."""
    missing, number = set(outcomes), 0
    while (missing := missing - reached.keys()) or number < count:
        assert number < 4 * count, f"never reached: {sorted(missing)}"
        yield number
        number += 1
    print(f"{SERVICE}: {number} steps reached", ", ".join(f"{name} ({times})" for name, times in sorted(reached.items())))


def weighted(choices: Sequence[tuple[int, Callable[[], None]]]) -> Callable[[], None]:
    return rng.choices([step for _, step in choices], [weight for weight, _ in choices])[0]


def serve(answer: Callable[[BaseHTTPRequestHandler, str], tuple[int, str]]) -> str:
    """Starts a service for the members to call, and returns its URL. `answer` maps a request and its body to a status and a body."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            status, text = answer(self, self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
            self.send_response(status)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text.encode())

        do_GET = do_POST

        def log_message(self, *_: Any) -> None:
            pass

    class Server(ThreadingHTTPServer):
        request_queue_size = 512

    server = Server(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"
