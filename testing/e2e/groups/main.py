"""Makes 1,000 groups on three members, and checks what they cost while idle and how fast they recover from a crash.

Usage: main.py PATH/TO/althing [--groups N]. Use an optimised build.
"""

import argparse
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from members import Member, Redis, Usage

SETTLE_SECONDS = 15
MEASURE_SECONDS = 15
KEYS = 3000

IDLE_PERCENT_MAX = 10
ELECTION_SECONDS_MAX = 5
RESTART_SECONDS_MAX = 30
# Pools of threads grow and shrink with recent work.
THREADS_SLACK = 8
SOCKETS_SLACK = 4


def seconds_until(what: str, holds: Callable[[], bool], since: float, limit: float = 120) -> float:
    while not holds():
        if time.monotonic() - since > limit:
            raise TimeoutError(f"{what} took more than {limit} s")
        time.sleep(0.25)
    return time.monotonic() - since


def led_groups(members: list[Member]) -> int:
    """The groups but group 0 that one of the members leads."""
    return len({(group["keyspace"], group["shard"]) for member in members for group in member.groups() if group["is_leader"]})


def serves(member: Member, groups: int) -> bool:
    return member.is_ready() and sum(group["has_leader"] and not group["is_catching_up"] for group in member.groups()) == groups - 1


def grow(members: list[Member], groups: int, etcd_keyspaces: int, name: str) -> None:
    """Adds etcd keyspaces, and a Redis keyspace with as many shards as are then missing."""
    began, first = time.monotonic(), members[0]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: first.command("keyspace", "create", f"{name}-{number}"), range(etcd_keyspaces)))
    shards = groups - 1 - len(first.groups())
    first.command("keyspace", "create", name, "--model", "redis", "--shards", str(shards))
    seconds = seconds_until("the creation", lambda: all(serves(member, groups) for member in members), began, 300)
    print(f"added {etcd_keyspaces} etcd keyspaces and {shards} Redis shards in {seconds:.1f} s", flush=True)


def measure_idle(members: list[Member], groups: int) -> tuple[Usage, float]:
    """The most that any member uses, and its per cent of a core."""
    time.sleep(SETTLE_SECONDS)
    indexes, began = [member.applied() for member in members], time.monotonic()
    before = [member.usage() for member in members]
    time.sleep(MEASURE_SECONDS)
    after, seconds = [member.usage() for member in members], time.monotonic() - began
    percent = max(100 * (new.cpu_seconds - old.cpu_seconds) / seconds for old, new in zip(before, after, strict=True))
    wakeups = max((new.switches - old.switches) / seconds for old, new in zip(before, after, strict=True))
    most = Usage(*map(max, zip(*after, strict=True)))
    print(
        f"{groups:5} groups: {most.threads} threads, {most.sockets} sockets, {most.descriptors} descriptors, "
        f"{most.resident_bytes >> 20} MiB resident, {percent:.1f} % of a core, {wakeups:.0f} wake-ups a second",
        flush=True,
    )
    assert indexes == [member.applied() for member in members], "an idle group has written to its log"
    return most, percent


def check(members: list[Member], groups: int) -> list[str]:
    """Returns the targets that were missed."""
    seconds_until("the start", lambda: all(member.is_ready() for member in members), time.monotonic())
    grow(members, 5, 0, "small")
    few, _ = measure_idle(members, 5)
    grow(members, groups // 10, groups // 100, "medium")
    measure_idle(members, groups // 10)
    grow(members, groups, groups // 25, "large")
    with Redis(members[0].ports["large"]) as redis:
        for key in range(KEYS):
            redis.call("SET", f"key{key}", str(key))
    many, percent = measure_idle(members, groups)
    if groups == 1000:
        refusal = members[0].command("keyspace", "create", "surplus", succeeds=False)
        assert "1000 of at most 1000" in refusal, refusal

    victim, survivors = members[0], members[1:]
    led = led_groups([victim])
    victim.stop()
    election = seconds_until("the elections", lambda: led_groups(survivors) == groups - 1, time.monotonic())
    print(f"killed the leader of {led} groups; all had leaders after {election:.1f} s", flush=True)
    began = time.monotonic()
    victim.start()
    restart = seconds_until("the restart", lambda: serves(victim, groups), began)
    print(f"it served again {restart:.1f} s after its restart", flush=True)
    with Redis(victim.ports["large"]) as redis:
        lost = [key for key in range(KEYS) if redis.call("GET", f"key{key}") != str(key)]
    assert not lost, f"keys are missing: {lost}"

    targets = {
        "threads do not grow": many.threads <= few.threads + THREADS_SLACK,
        "sockets do not grow": many.sockets <= few.sockets + SOCKETS_SLACK,
        f"at most {IDLE_PERCENT_MAX} % of a core while idle": percent <= IDLE_PERCENT_MAX,
        f"leaders within {ELECTION_SECONDS_MAX} s": election <= ELECTION_SECONDS_MAX,
        f"serves within {RESTART_SECONDS_MAX} s": restart <= RESTART_SECONDS_MAX,
    }
    return [target for target, is_met in targets.items() if not is_met]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing")
    parser.add_argument("--groups", type=int, default=1000, choices=range(100, 1001), metavar="100..1000")
    arguments = parser.parse_args()
    with Member.cluster(arguments.althing, 3, listen=["large"]) as members:
        missed = check(members, arguments.groups)
    for target in missed:
        print(f"missed: {target}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
