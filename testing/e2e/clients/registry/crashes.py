"""py-consul writes a key, a TTL check and a lock, and finds them again after a crash.

    crashes.py write|verify PORT
"""

import sys
import time

import consul

RETRY_SECONDS = 60


def write(client: consul.Consul) -> None:
    assert client.agent.service.register("worker", check=consul.Check.ttl("1h"))
    assert client.agent.check.ttl_pass("service:worker", notes="busy")
    assert client.kv.put("config/colour", "blue")
    assert client.kv.put("leader", "first", acquire=client.session.create("first", ttl=3600))


def verify(client: consul.Consul) -> None:
    _, checks = client.health.checks("worker")
    assert [(check["Status"], check["Output"]) for check in checks] == [("passing", "busy")], checks
    assert client.kv.get("config/colour")[1]["Value"] == b"blue"
    _, lock = client.kv.get("leader")
    assert client.session.renew(lock["Session"])["Name"] == "first"
    assert not client.kv.put("leader", "second", acquire=client.session.create("second"))
    assert client.agent.check.ttl_pass("service:worker", notes="busy")


def main() -> None:
    step, port = sys.argv[1:]
    deadline = time.monotonic() + RETRY_SECONDS
    while True:
        try:
            {"write": write, "verify": verify}[step](consul.Consul(port=int(port)))
        except consul.ConsulException as error:
            # A member may be unavailable. A wrong answer is never retried.
            if not str(error).startswith(("503", "504")) or time.monotonic() > deadline:
                raise
            time.sleep(0.1)
        else:
            return


if __name__ == "__main__":
    main()
