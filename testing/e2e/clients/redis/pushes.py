# mypy: disallow-untyped-defs
"""Compares a tracking client's invalidations, and their places among its replies, with those of Redis 7.4 on generated pipelines.

The rounds go through four members in turn: the leader, two followers, and one without a replica, which forwards. The generator
avoids what the manual lists as different. A round that differs is shrunk, and printed with the flags that repeat it.
"""

import argparse
import itertools
import random
import subprocess
import sys
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any

from differential import fewest, quoted
from member import Member
from peers import server
from resp import Connection, Typed
from starter import wait_until

MEMBERS = 4
ROUND_PIPELINES = 40
# Their number shares no factor with that of the members, so every member meets every mode.
MODES = ["", "optin", "optout", "noloop", "bcast prefix k"]
CACHING = {"optin": "yes", "optout": "no"}

# S picks the key of a string, L of a list, and H of a hash. Some writes often change nothing.
KEYS = {"S": ["ks0", "ks1", "ks2", "ks3"], "L": ["kl0", "kl1"], "H": ["kh0"]}
READS = ["get S", "get S", "mget S S", "exists S L", "llen L", "lrange L 0 -1", "hget H f"]
WRITES = ["set S 1", "incr S", "setnx S 2", "mset S 3 S 4", "del S L", "getdel S", "rpush L x", "lpop L", "hset H f 1", "hdel H f"]

Command = list[str]


@dataclass(frozen=True)
class Pipeline:
    commands: list[Command]
    # Whether the tracking client sends it, or another.
    is_own: bool = True


class Generator:
    def __init__(self, seed: int, mode: str) -> None:
        self.rng, self.mode = random.Random(seed), mode

    def pipeline(self) -> Pipeline:
        chance = self.rng.random()
        if chance < 0.1:
            return Pipeline(self.some(WRITES, 1, 1), is_own=False)
        if chance < 0.3:  # these can be merged with another connection's
            return Pipeline(self.some(WRITES, 1, 4))
        steps = [self.step() for _ in range(self.rng.randint(1, 8))]
        if chance < 0.55:
            # With NOLOOP, a key that a script reads stays tracked if the same batch changes it.
            reads = [] if self.mode == "noloop" else self.some(READS, 1, 2)
            steps.insert(0, [script(reads + self.some(WRITES, 0, 2))])
        else:
            steps += [[script(self.some(WRITES, 1, 2))] for _ in range(self.rng.randint(0, 2))]
            self.rng.shuffle(steps)
        return Pipeline([command for step in steps for command in self.caching() + step])

    def step(self) -> list[Command]:
        chance = self.rng.random()
        if chance < 0.15:
            # Without NOLOOP, a key that a transaction writes and then reads is invalidated.
            late_reads = self.some(READS, 0, 2) if self.mode == "noloop" else []
            return [["multi"], *self.some(READS, 0, 2), *self.some(WRITES, 0, 3), *late_reads, ["exec"]]
        # These end a batch, and a broadcast follows each batch.
        if chance < 0.25 and "bcast" not in self.mode:
            return self.some(["flushall", "flushall async", "client getname", "select 0"], 1, 1)
        return self.some(READS + WRITES, 1, 1)

    def caching(self) -> list[Command]:
        return [["client", "caching", CACHING[self.mode]]] if self.mode in CACHING and self.rng.random() < 0.4 else []

    def some(self, templates: list[str], least: int, most: int) -> list[Command]:
        chosen = self.rng.choices(templates, k=self.rng.randint(least, most))
        return [[self.rng.choice(KEYS.get(word, [word])) for word in template.split()] for template in chosen]


def script(commands: list[Command]) -> Command:
    keys = sorted({word for command in commands for word in command if word.startswith("k")})
    calls = (f"redis.call({', '.join(map(repr, command))})" for command in commands)
    return ["eval", " ".join(calls), str(len(keys)), *keys]


def is_push(frame: Any) -> bool:
    return isinstance(frame, Typed) and frame.kind == ">"


def receive(connection: Connection, replies: int) -> list[Any]:
    """So many replies, and the pushes that have arrived with them. Pushes in the same place are sorted."""
    frames = []
    while replies > 0 or connection.has_input():
        frames.append(connection.read())
        replies -= not is_push(frames[-1])
    return [frame for are_pushes, run in itertools.groupby(frames, is_push) for frame in (sorted(run, key=repr) if are_pushes else run)]


def transcript(port: int, mode: str, pipelines: list[Pipeline]) -> list[list[Any]]:
    """What the tracking client receives for each pipeline, on an empty server."""
    with closing(Connection(port)) as cache, closing(Connection(port)) as other:
        for line in ("flushall", "hello 3", f"client tracking on {mode}"):
            cache.call(line)
        received = []
        for pipeline in pipelines:
            if not pipeline.is_own:
                other.exchange(pipeline.commands)
            commands = pipeline.commands if pipeline.is_own else [["ping"]]
            other.send([["incr", "untracked"]])
            cache.send(commands)
            received.append(receive(cache, len(commands)))
            other.read()
        return received


def difference(ports: tuple[int, int], mode: str, pipelines: list[Pipeline]) -> str | None:
    pairs = zip(*(transcript(port, mode, pipelines) for port in ports), strict=True)
    return next((f"  ours:   {ours}\n  theirs: {theirs}" for ours, theirs in pairs if ours != theirs), None)


def is_round_same(ports: tuple[int, int], seed: int) -> bool:
    mode = MODES[seed % len(MODES)]
    generator, compare = Generator(seed, mode), partial(difference, ports, mode)
    pipelines = [generator.pipeline() for _ in range(ROUND_PIPELINES)]
    if (found := compare(pipelines)) is None:
        return True
    print(f"differs: --seed {seed} --rounds 1\n    client tracking on {mode}")
    fewer = fewest(pipelines, lambda rest: compare(rest) is not None)
    for pipeline in fewer:
        print("   " if pipeline.is_own else "    (another client)", "; ".join(map(quoted, pipeline.commands)))
    print(compare(fewer) or found, flush=True)
    return False


def unblocked(port: int) -> list[Any]:
    """What a client that tracks two lists receives when another client ends its blocked move between them."""
    with closing(Connection(port)) as cache, closing(Connection(port)) as other:
        for line in ("flushall", "hello 3", "client tracking on", "llen source", "llen target"):
            cache.call(line)
        cache.send([["blmove", "source", "target", "left", "left", "0"]])
        wait_until(lambda: other.info("blocked_clients") == "1")
        other.call("rpush source x")
        return receive(cache, 1)


def check_undeclared_writes(ports: tuple[int, int]) -> None:
    """With NOLOOP, a read is tracked although a script has just written its key without declaring it."""
    write, read = ["eval", "redis.call('incr', 'key')", "0"], ["get", "key"]
    for commands in (
        [write, read],
        [read, write, read, write, read],
        [["multi"], write, read, ["exec"]],
        [["multi"], write, ["exec"], read],
        [write, ["multi"], read, ["exec"]],
    ):
        found = difference(ports, "noloop", [Pipeline(commands), Pipeline([["incr", "key"]], is_own=False)])
        assert found is None, f"another client writes after {commands}:\n{found}"


def check_flushing_script(ports: tuple[int, int]) -> None:
    """The invalidation directly follows the script's reply. It may be repeated later."""
    pipeline = Pipeline([["eval", "redis.call('flushdb')", "0"], ["get", "key"]])
    ours, theirs = (transcript(port, "", [pipeline])[0] for port in ports)
    assert ours[: len(theirs)] == theirs, f"a script that flushes gets {ours}, and in Redis {theirs}"


class CacheMember(Member):
    @property
    def port(self) -> int:
        return self.ports["cache"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; that of Redis is named by REDIS74_SERVER")
    parser.add_argument("--seed", type=int, default=0, help="that of the first round")
    parser.add_argument("--rounds", type=int, default=MEMBERS * len(MODES), help=f"each has {ROUND_PIPELINES} pipelines")
    options = parser.parse_args()
    with CacheMember.cluster(options.althing, MEMBERS, listen=["cache"]) as members, server("redis74") as peer:
        create = [options.althing, "--endpoints", members[0].url, "keyspace", "create", "cache", "--model=redis", "--replicas=3"]
        wait_until(lambda: subprocess.run(create, capture_output=True, check=False).returncode == 0, what="the keyspace is created")
        for member in members:
            wait_until(member.serves)
            ours, theirs = unblocked(member.port), unblocked(peer.port)
            assert ours == theirs, f"a blocked command ends with {ours}, and in Redis with {theirs}"
            check_undeclared_writes((member.port, peer.port))
            check_flushing_script((member.port, peer.port))
        seeds = range(options.seed, options.seed + options.rounds)
        if not all(is_round_same((members[seed % MEMBERS].port, peer.port), seed) for seed in seeds):
            return 1
    print(f"pushes: {options.rounds} rounds of {ROUND_PIPELINES} pipelines, none differs")
    return 0


if __name__ == "__main__":
    sys.exit(main())
