"""The CPU time of pipelined GETs of 1 MB, beside Valkey 9. Argument: the program."""

# mypy: disallow-untyped-defs

import sys

from member import new_member
from peers import server
from resp import Connection
from starter import cpu_seconds

VALUE = "x" * 1_000_000
REPLY_BYTES = len(f"${len(VALUE)}\r\n{VALUE}\r\n")
KEYS = 100
GETS = 1_000
ROUNDS = 3
RATIO_MAX = 2


def cost_us(connection: Connection, depth: int) -> float:
    pid = int(connection.info("process_id"))
    reply = bytearray(REPLY_BYTES)
    before = cpu_seconds(pid)
    for first in range(0, GETS, depth):
        connection.send([["get", f"key{it % KEYS}"] for it in range(first, first + depth)])
        for _ in range(depth):
            assert connection.input.readinto(reply) == REPLY_BYTES
            assert reply.endswith(b"x\r\n")
    return (cpu_seconds(pid) - before) / GETS * 1e6


def main() -> None:
    with new_member(sys.argv[1]) as member, server("valkey") as valkey:
        both = (Connection(member.port), valkey)
        for connection in both:
            for number in range(KEYS):
                assert connection.exchange([["set", f"key{number}", VALUE]]) == ["OK"]
        ratios = {}
        for depth in (1, 10, 100):
            rounds = [[cost_us(it, depth) for it in both] for _ in range(ROUNDS)]
            ours, theirs = map(min, zip(*rounds, strict=True))
            ratios[depth] = ours / theirs
            print(f"pipelines of {depth}: {ours:.0f} µs for each GET, {ratios[depth]:.2f} times Valkey's", flush=True)
    assert max(ratios[10], ratios[100]) <= RATIO_MAX, "large values cost too much"


if __name__ == "__main__":
    main()
