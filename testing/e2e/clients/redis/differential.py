# mypy: disallow-untyped-defs
"""Compares a new member with a real server on generated commands, transactions and scripts, across restarts.

A seed decides a round. A round that differs is shrunk to a few steps, which are printed with the flags that repeat it.
"""

import argparse
import json
import re
import signal
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from grammar import ALL_KEYS, SPECIFIC
from member import Member, new_member
from peers import content, server
from resp import Connection, Refusal, Typed
from steps import RESTARTS, UNORDERED, Generator, Kind, Step

T = TypeVar("T")

ROUND_STEPS = 400


@dataclass(frozen=True)
class Difference:
    # The command whose reply differs, or the key whose content does.
    subject: str
    ours: Any
    theirs: Any


def quoted(command: list[str]) -> str:
    """As redis-cli reads it."""
    return " ".join(json.dumps(word) if re.search(r"\s", word) else word for word in command)


def normalised(kind: Kind, name: str, reply: Any) -> Any:
    """Drops what the manual lists as different: orders, the place of a script's error, and which of several errors is reported."""
    if isinstance(reply, Refusal) and kind is Kind.DAMAGED:
        return Refusal("any error")
    if isinstance(reply, Refusal):
        return Refusal(reply.split(" script: ")[0])
    if name == "hello":
        return None
    if isinstance(reply, Typed) and name in UNORDERED:
        return Typed(reply.kind, sorted(reply.value))
    if not isinstance(reply, list) or name not in UNORDERED:
        return reply
    if name.endswith("scan"):
        return sorted(reply[1])
    return sorted(zip(reply[::2], reply[1::2], strict=True)) if name == "hgetall" else sorted(reply)


def is_listed_getex(name: str, ours: Any, theirs: Any) -> bool:
    """`GETEX` of a missing key with an invalid time. Althing refuses the time, as Valkey 9 does, and Redis answers nil."""
    invalid_time = ("ERR value is not an integer or out of range", "ERR invalid expire time in 'getex' command")
    return name == "getex" and theirs is None and isinstance(ours, Refusal) and ours in invalid_time


def is_same(ours: Any, theirs: Any) -> bool:
    if type(ours) is not type(theirs):
        return False
    if isinstance(ours, list | tuple):
        return len(ours) == len(theirs) and all(map(is_same, ours, theirs))
    # Redis keeps the sign of a zero score in some replies.
    if (ours, theirs) == ("0", "-0"):
        return True
    # For about one number in a thousand, Redis finds a text that is as exact but not the shortest.
    if isinstance(ours, str) and all(re.fullmatch(r"-?\d*\.\d+(e[+-]\d+)?", it) and len(it) > 15 for it in (ours, theirs)):
        return float(ours) == float(theirs) and len(ours) <= len(theirs)
    return bool(ours == theirs)


class Comparison:
    def __init__(self, member: Member, peer_port: int) -> None:
        self.member = member
        self.peer_port = peer_port
        self.sides: list[Connection] = []

    def reconnect(self) -> None:
        for side in self.sides:
            side.close()
        self.sides = [Connection(self.member.port), Connection(self.peer_port)]

    def first_difference(self, steps: Sequence[Step]) -> Difference | None:
        """Runs a round on empty servers. It ends at a difference, since the data may differ from then on."""
        self.reconnect()
        pending = [Step(Kind.COMMAND, ("flushall", "function flush"))]
        for step in steps:
            if step.kind not in RESTARTS:
                pending.append(step)
                continue
            if difference := self.in_replies(pending):
                return difference
            pending = []
            self.member.restart(signal.SIGKILL if step.kind is Kind.KILL else signal.SIGTERM)
            self.reconnect()
            if difference := self.in_content():
                return difference
        return self.in_replies(pending) or self.in_content()

    def in_replies(self, steps: list[Step]) -> Difference | None:
        sent = [(step.kind, command) for step in steps for command in step.commands()]
        replies = [side.exchange([command for _, command in sent]) for side in self.sides]
        for (kind, command), ours, theirs in zip(sent, *replies, strict=True):
            if kind is Kind.DAMAGED and is_listed_getex(command[0], ours, theirs):
                continue
            if not is_same(normalised(kind, command[0], ours), normalised(kind, command[0], theirs)):
                return Difference(quoted(command), ours, theirs)
        return None

    def in_content(self) -> Difference | None:
        for side in self.sides:
            side.call("hello 2")
        for key in ALL_KEYS:
            ours, theirs = (content(side, key) for side in self.sides)
            if not is_same(ours, theirs):
                return Difference(f"the content of {key}", ours, theirs)
        return None


def fewest(items: list[T], fails: Callable[[list[T]], bool]) -> list[T]:
    """Removes ever shorter runs of items for as long as the rest fails."""
    length = len(items)
    while length > 0:
        start = 0
        while start < len(items):
            rest = items[:start] + items[start + length :]
            if rest and fails(rest):
                items = rest
            else:
                start += length
        length //= 2
    return items


def shrunk(steps: list[Step], fails: Callable[[list[Step]], bool]) -> list[Step]:
    # Restarts are slow, so they go first.
    without_restarts = [step for step in steps if step.kind not in RESTARTS]
    steps = fewest(without_restarts if fails(without_restarts) else steps, fails)
    for at, step in enumerate(steps):

        def with_parts(parts: list[str], at: int = at, step: Step = step) -> list[Step]:
            return [*steps[:at], replace(step, parts=tuple(parts)), *steps[at + 1 :]]

        steps[:] = with_parts(fewest(list(step.parts), lambda parts: fails(with_parts(parts))))
    return steps


def report(comparison: Comparison, steps: list[Step], difference: Difference) -> None:
    fewer = shrunk(steps, lambda steps: comparison.first_difference(steps) is not None)
    difference = comparison.first_difference(fewer) or difference
    for step in fewer:
        lines = [quoted(command) for command in step.commands()] or [f"({step.kind.name.lower()} and restart the member)"]
        print(*(f"    {line:.600}" for line in lines), sep="\n")
    print(f"  {difference.subject:.100}\n    ours:   {difference.ours!r:.400}\n    theirs: {difference.theirs!r:.400}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program")
    parser.add_argument("peer", choices=SPECIFIC, help="its program is named by a variable, such as REDIS74_SERVER")
    parser.add_argument("--seed", type=int, default=1, help="that of the first round")
    parser.add_argument("--rounds", type=int, default=10, help=f"each has {ROUND_STEPS} steps")
    parser.add_argument("--restart-every", type=int, default=5, metavar="N", help="restart in rounds whose seed N divides")
    parser.add_argument("--failures", type=int, default=3, help="stop after this many")
    options = parser.parse_args()
    rounds = failures = 0
    with new_member(options.althing) as member, server(options.peer) as peer:
        comparison = Comparison(member, peer.port)
        while rounds < options.rounds and failures < options.failures:
            seed = options.seed + rounds
            steps = Generator(seed, options.peer).round(ROUND_STEPS, seed % options.restart_every == 0)
            rounds += 1
            if difference := comparison.first_difference(steps):
                failures += 1
                print(f"differs: {options.peer} --seed {seed} --rounds 1 --restart-every {options.restart_every}")
                report(comparison, steps, difference)
    print(f"{options.peer}: {rounds} rounds of {ROUND_STEPS} steps, {failures} differ")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
