"""The most routes, in the largest batches, and the largest request head."""

import http.client
import time
from contextlib import closing

from backend import backend
from crowd import HTTP_OK, Crowd, bystander
from rig import KIB, WAIT_SECONDS, HttpError, call, insist, refused, say

KEYSPACE, LISTEN, FLAGS = "system", ["gateway"], ["--memory-limit=4GiB", "--allow-outbound=127.0.0.1"]
ROUTES = "/althing/v1/routes"
COUNT, BATCH = 10_000, 1_000
HEAD_BYTES, HEADERS = 64 * KIB, 100
CONCURRENT = 16
BACKEND_SECONDS = 0.25


def connect(member, host):
    """Waits until the gateway has the route of `host`."""
    insist(lambda: call(member.ports["gateway"], "GET", "/", headers={"host": host}), (OSError, HttpError))
    return closing(http.client.HTTPConnection("127.0.0.1", member.ports["gateway"], WAIT_SECONDS))


def get(link, host):
    link.request("GET", "/", headers={"host": host})
    return link.getresponse().read().decode()


def size(cluster):
    leader = cluster.leader()
    with backend(lambda *_: 200) as address:

        def routes(first, count):
            return {"routes": [{"name": f"r{it}", "host": f"r{it}.test", "backends": address, "rewrite": f"/{it}/"} for it in range(first, first + count)]}

        with refused("a larger batch", f"400.*{BATCH}"):
            leader.insist("POST", ROUTES, routes(0, BATCH + 1))
        for first in range(0, COUNT, BATCH):
            leader.insist("POST", ROUTES, routes(first, BATCH))
        say(f"{COUNT} routes are stored")

        def audit(member):
            with connect(member, f"r{COUNT - 1}.test") as link:
                for number in range(0, COUNT, 10):
                    assert (answer := get(link, f"r{number}.test")) == f"/{number}/", answer
            with refused(f"route {COUNT + 1}", f"4.*{COUNT}"):
                member.ask("POST", ROUTES, routes(COUNT, 1))
            assert member.ask("GET", ROUTES)["routes"] == sorted(routes(0, COUNT)["routes"], key=lambda it: it["name"])

        def send_head(count, size):
            """The library adds two headers."""
            headers = {f"x-{it:02}": "v" * (size // (count - 3) - len("x-00: \r\n")) for it in range(count - 3)}
            return call(leader.ports["gateway"], "GET", "/", headers={"host": "r0.test", **headers})

        cluster.survives(audit)
        assert send_head(HEADERS, HEAD_BYTES - 100) == b"/0/"
        with refused("one more header", "431"):
            send_head(HEADERS + 1, KIB)
        with refused("a larger head", "431"):
            send_head(HEADERS, HEAD_BYTES + 100)


def overload(cluster):
    """Each job is a POST with an idempotency key, to a slow backend behind `max_concurrent`."""
    served = []

    def answer(target, _body):
        if target != "/":
            served.append(int(target[1:]))
            time.sleep(BACKEND_SECONDS)
        return 200

    def request(job):
        return b"POST /%d HTTP/1.1\r\nhost: busy.test\r\nidempotency-key: job%d\r\ncontent-length: 0\r\n\r\n" % (job, job)

    crowd = Crowd(cluster.ports("gateway"), request, HTTP_OK, refusal=rb"HTTP/1.1 503", in_doubt=rb"HTTP/1.1 409")
    with backend(answer) as address:
        busy = {"name": "busy", "host": "busy.test", "backends": address, "max_concurrent": CONCURRENT, "idempotency": "required"}
        cluster.leader().insist("POST", ROUTES, {"routes": [busy, {"name": "quiet", "host": "quiet.test", "backends": address}]})
        first, second, third = (connect(it, "quiet.test") for it in cluster.members)
        with first as link, second, third, bystander("connection to another route", lambda: get(link, "quiet.test") == "/", ()):
            crowd.run()
    assert len(served) == len(set(served)), "a request has reached the backend twice"
    crowd.audit(served)
