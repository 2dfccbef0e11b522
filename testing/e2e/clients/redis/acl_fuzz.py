# mypy: disallow-untyped-defs
"""Compares seeded random ACL sequences between Althing and Redis 7.4, and shrinks the first one that differs.

Each change of a user is followed by logins and by commands: directly, in transactions, in scripts and through ACL DRYRUN.
Connections stay open across changes, and Althing is killed and restarted now and then. Only verdicts are compared, not data.
"""

import argparse
import hashlib
import itertools
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from member import Member, new_member
from peers import server
from resp import Connection, Refusal

USERS = ["ann", "bob"]
PASSWORDS = ["one", "two", "three"]
NAMES = ["app:1", "app:x:log", "app", "shared", "news.a", "b1"]
PATTERNS = ["app:*", "app*", "app:1", "shared", "news.*", "*:log", "b?", "[ab]*", "app**"]
COMMON = ["get", "set", "eval", "multi", "exec", "publish", "subscribe", "client", "client|list", "config|get", "select"]
KEYWORDS = ["reset", "resetpass", "resetkeys", "resetchannels", "allkeys", "allchannels", "allcommands", "nocommands"]
ODD_RULES = ["nopass", "(~b1)", "+nothing", "-@nothing", "+client|nothing", "%X~a", "#12", "ON", "+GET", "+select|1", "%R~*"]

# The commands whose keys or channels do not follow from COMMAND's positions. Each K is a random name, and each P a pattern.
FORMS = [
    *["set K v get", "set K v nx", "bitfield K get u8 0", "bitfield K overflow sat incrby u8 0 1", "select 0", "select 1"],
    *["sort K", "sort K store K", "sort K by nosort", "sort K by w*", "sort_ro K get w*", "georadius K 0 0 1 m store K"],
    *["georadiusbymember K m 1 m storedist K", "zunionstore K 2 K K", "zinterstore K 1 K", "zdiffstore K 1 K", "zunion 2 K K"],
    *["zinter 1 K", "zdiff 1 K", "zintercard 1 K", "sintercard 2 K K", "lmpop 1 K left", "zmpop 1 K min", "blmpop 1 1 K left"],
    *["bzmpop 1 1 K min", "xread streams K 0", "xreadgroup group g c streams K 0", "eval return 1 K", "eval_ro return 1 K"],
    *["evalsha 0 1 K", "evalsha_ro 0 1 K", "fcall f 1 K", "fcall_ro f 1 K", "publish K m", "spublish K m", "subscribe K"],
    *["ssubscribe K", "psubscribe P", "psubscribe *"],
]
# Besides the commands with keys, these are run for real. The others would stop a server or change a connection.
HARMLESS = {"publish", "spublish", "subscribe", "psubscribe", "ssubscribe", "select", "flushall", "dbsize", "keys", "ping"}
HARMLESS_OUTSIDE_SCRIPTS = {"client|list", "config|get", "slowlog|len", "acl|users", "function|flush", "script|flush"}
SHRINK_SECONDS = 60


class Difference(Exception):
    """The servers disagree."""


@dataclass(frozen=True)
class Step:
    """`kind` is setuser, deluser, auth, dryrun, run, multi, script or restart."""

    kind: str
    user: str = ""
    words: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " ".join([self.kind, self.user, *self.words])


@dataclass(frozen=True)
class Form:
    """A command with placeholders, and the kinds of steps that may use it."""

    words: tuple[str, ...]
    kinds: tuple[str, ...]


class Login(Connection):
    """A connection from a loopback address of its own, so that wrong passwords do not add up to a pause."""

    numbers = itertools.count()

    def __init__(self, port: int) -> None:
        high, low = divmod(next(self.numbers) % 50_000, 250)
        self.port = port
        self.socket = socket.create_connection(("127.0.0.1", port), 60, (f"127.0.{high + 1}.{low + 1}", 0))
        self.input = self.socket.makefile("rb")


class SecuredMember:
    """Turns a member's authentication on, and keeps a connection of root to it."""

    def __init__(self, member: Member) -> None:
        self.member, self.port = member, member.port
        for line in ("upgrade finalize", "user add root:hidden", "user grant-role root root", "auth enable"):
            subprocess.run([member.program, "--endpoints", member.url, *line.split()], check=True, stdout=subprocess.DEVNULL)
        self.log_in()

    def log_in(self) -> None:
        self.root = Connection(self.port)
        self.root.call("auth root hidden")

    def restart(self) -> None:
        self.member.restart(signal.SIGKILL, "auth root hidden")
        self.log_in()


def commands_of(connection: Connection) -> dict[str, list[Any]]:
    """COMMAND's entries by name, with subcommands."""
    return {entry[0]: entry for command in connection.call("command") for entry in [command, *command[9]]}


def form_of(name: str, entry: list[Any]) -> tuple[str, ...]:
    arity, first, last, step = entry[1], entry[3], entry[4], entry[5]
    words = name.split("|")
    length = max(abs(arity) + (step if last < 0 else 0), len(words))
    keys = range(first, (last if last >= 0 else length + last) + 1, step) if first else range(0)
    return (*words, *("K" if position in keys else "1" for position in range(len(words), length)))


def kinds_of(name: str, entry: list[Any]) -> tuple[str, ...]:
    flags = entry[2]
    if name in HARMLESS_OUTSIDE_SCRIPTS:
        return ("dryrun", "run", "multi")
    if "blocking" in flags or name in ("watch", "sunsubscribe") or not (entry[8] or name in HARMLESS):
        return ("dryrun",)
    return ("dryrun", "run", "multi") if "noscript" in flags else ("dryrun", "run", "multi", "script")


class Generator:
    """Makes sequences from the commands and categories that Redis lists."""

    def __init__(self, redis: Connection, althing: Connection) -> None:
        theirs, ours = commands_of(redis), commands_of(althing)
        self.names = sorted(theirs)
        self.categories = sorted(redis.call("acl cat"))
        self.special = [Form(tuple(line.split()), kinds_of(line.split()[0], theirs[line.split()[0]])) for line in FORMS]
        self.forms = [
            Form(form_of(name, entry), kinds_of(name, entry))
            for name, entry in sorted(theirs.items())
            if name in ours and "movablekeys" not in entry[2] and not entry[9]
        ]
        self.random = random.Random()

    def rule(self) -> str:
        choice = self.random.choice
        password, sign = choice(PASSWORDS), choice("++-")
        weights = {
            "on": 6,
            "off": 2,
            f">{password}": 6,
            f"<{password}": 1,
            choice("##!") + hashlib.sha256(password.encode()).hexdigest(): 1,
            choice(["~", "~", "%R~", "%W~", "%RW~"]) + choice(PATTERNS): 12,
            f"&{choice(PATTERNS)}": 4,
            "+@all": 3,
            f"{sign}@{choice(self.categories)}": 8,
            sign + choice(choice([COMMON, self.names])): 8,
            choice(KEYWORDS): 3,
            choice(ODD_RULES): 1,
        }
        return self.random.choices(list(weights), list(weights.values()))[0]

    def probe(self, user: str) -> Step:
        choice = self.random.choice
        form = choice(choice([self.special, self.forms, self.forms]))
        words = tuple(choice({"K": NAMES, "P": PATTERNS}.get(word, [word])) for word in form.words)
        return Step(choice(form.kinds), user, words)

    def sequence(self, seed: int) -> list[Step]:
        self.random.seed(seed)
        steps: list[Step] = []
        # Most users start with a login and with commands, since few random rules would give them both.
        for user in USERS:
            if self.random.random() < 0.8:
                start = ("on", ">one", self.random.choice(["+@all", "+@all", "+@read", "+@write"]), "~app:*")
                steps += [Step("setuser", user, start), Step("auth", user, ("one",))]
        for _ in range(12):
            user, dice = self.random.choice(USERS), self.random.random()
            change = Step("setuser", user, tuple(self.rule() for _ in range(self.random.randrange(9))))
            steps += [Step("deluser", user)] if dice < 0.04 else [change] * (2 if dice < 0.3 else 1)
            if self.random.random() < 0.02:
                steps.append(Step("restart"))
            steps += [Step("auth", user, (password,)) for password in PASSWORDS if self.random.random() < 0.7]
            steps += [self.probe(user) for _ in range(40)]
        # So that the shortest run has one.
        if seed % 10 == 1:
            steps.insert(len(steps) // 2, Step("restart"))
        return steps


def verdict(reply: Any) -> str:
    """Any reply but a refusal for lack of rights means that the command was allowed."""
    if isinstance(reply, list):
        return "denied" if "denied" in map(verdict, reply) else "allowed"
    if not isinstance(reply, Refusal):
        return "allowed"
    code = reply.split()[0]
    return "denied" if "permissions" in reply else code if code in ("NOAUTH", "WRONGPASS", "EXECABORT") else "allowed"


def fields(connection: Connection, user: str) -> dict[str, Any]:
    reply = connection.call(f"acl getuser {user}") or []
    return dict(zip(reply[::2], reply[1::2], strict=True))


def description(connection: Connection, user: str) -> list[Any]:
    found = fields(connection, user)
    return ["on" in found["flags"], found["keys"], found["channels"], found["commands"]] if found else []


def expect_same(theirs: Any, ours: Any, replies: Any = "") -> None:
    if theirs != ours:
        raise Difference(f"Redis: {theirs}\nAlthing: {ours}\n{replies}")


class Comparison:
    """Runs sequences on both servers."""

    def __init__(self, redis: Connection, member: SecuredMember) -> None:
        self.redis, self.member = redis, member
        self.sessions: dict[str, list[Connection]] = {}
        self.passwords: dict[str, str] = {}
        self.counts: dict[str, int] = {}

    def first_difference(self, steps: list[Step]) -> tuple[int, Difference] | None:
        self.sessions.clear()
        for admin in (self.redis, self.member.root):
            admin.call(f"acl deluser {' '.join(USERS)}")
        for position, step in enumerate(steps):
            try:
                outcome = self.run(step)
            except Difference as difference:
                return position, difference
            self.counts[outcome] = self.counts.get(outcome, 0) + 1
        return None

    def run(self, step: Step) -> str:
        """Returns what happened, for the statistics."""
        user, line = step.user, " ".join(step.words)
        admins = [self.redis, self.member.root]
        match step.kind:
            case "restart":
                self.member.restart()
                self.sessions.clear()
                for name in USERS:
                    expect_same(description(self.redis, name), description(self.member.root, name))
                return "restarts"
            case "setuser":
                return self.set_user(user, line)
            case "deluser":
                self.sessions.pop(user, None)
                expect_same(self.redis.call(f"acl deluser {user}"), self.member.root.call(f"acl deluser {user}"))
                return "deletions"
            case "auth":
                connections: list[Connection] = [Login(admin.port) for admin in admins]
                if self.compare(connections, [f"auth {user} {line}"]) != ["allowed"]:
                    return "logins refused"
                self.sessions.setdefault(user, connections)
                self.passwords[user] = line
                return "logins"
            case "dryrun":
                replies = [admin.pipeline([f"acl dryrun {user} {line}"])[0] for admin in admins]
                theirs, ours = ("error" if isinstance(reply, Refusal) else reply == "OK" for reply in replies)
                if theirs is True and step.words[0] in ("sync", "psync", "replconf"):
                    # The manual lists this difference: a follower must be allowed to read all keys.
                    theirs = not {"~*", "%R~*"}.isdisjoint(fields(self.redis, user)["keys"].split())
                expect_same(theirs, ours, replies)
                return "dry runs"
            case _ if user not in self.sessions:
                return "commands without a login"
        forms = {"run": [line], "multi": ["multi", line, "exec"], "script": [f"eval return(redis.call(unpack(ARGV))) 0 {line}"]}
        verdicts = self.compare(self.sessions[user], forms[step.kind])
        if step.words[0].endswith("subscribe"):
            # The connections may now be subscribers, which cannot run other commands.
            self.sessions.pop(user)
            self.run(Step("auth", user, (self.passwords[user],)))
        return "commands denied" if "denied" in verdicts else "commands allowed"

    def compare(self, connections: list[Connection], lines: list[str]) -> list[str]:
        replies = [connection.pipeline(lines) for connection in connections]
        theirs, ours = ([verdict(reply) for reply in side] for side in replies)
        expect_same(theirs, ours, replies)
        return ours

    def set_user(self, user: str, rules: str) -> str:
        line = f"acl setuser {user} {rules}"
        before = [entry.split(" ", 2)[2] for entry in self.redis.call("acl list") if entry.split()[1] == user]
        theirs = self.redis.pipeline([line])[0]
        if "Adding a pattern after" in theirs:
            # Althing accepts this, since the user has all keys or channels anyway.
            return "changes skipped"
        after = fields(self.redis, user)
        if theirs == "OK" and ("nopass" in after["flags"] or len(after["passwords"]) > 2 or "(" in rules):
            theirs = Refusal("the manual lists this refusal")
            self.redis.call(f"acl setuser {user} reset {before[0]}" if before else f"acl deluser {user}")
        ours = self.member.root.pipeline([line])[0]
        expect_same(theirs == "OK", ours == "OK", [theirs, ours])
        expect_same(description(self.redis, user), description(self.member.root, user))
        return "changes" if ours == "OK" else "changes refused"


def smaller(steps: list[Step]) -> Iterator[list[Step]]:
    """Without ever shorter runs of steps, then without single rules."""
    size = len(steps) - 1
    while size > 0:
        yield from (steps[:start] + steps[start + size :] for start in range(0, len(steps) - 1, size))
        size //= 2
    for position, step in enumerate(steps):
        for index in range(len(step.words) if step.kind == "setuser" else 0):
            shorter = replace(step, words=step.words[:index] + step.words[index + 1 :])
            yield [*steps[:position], shorter, *steps[position + 1 :]]


def shrink(comparison: Comparison, steps: list[Step], difference: Difference) -> tuple[list[Step], Difference]:
    deadline = time.monotonic() + SHRINK_SECONDS
    candidates = itertools.chain([[step for step in steps[:-1] if step.kind == "setuser"] + steps[-1:]], smaller(steps))
    while time.monotonic() < deadline and (candidate := next(candidates, None)) is not None:
        if found := comparison.first_difference(candidate):
            steps, difference = candidate[: found[0] + 1], found[1]
            candidates = itertools.chain(smaller(steps))
    return steps, difference


def campaign(comparison: Comparison, first_seed: int, seconds: float) -> int:
    generator, deadline = Generator(comparison.redis, comparison.member.root), time.monotonic() + seconds
    for seed in itertools.count(first_seed):
        steps = generator.sequence(seed)
        if found := comparison.first_difference(steps):
            steps, difference = shrink(comparison, steps[: found[0] + 1], found[1])
            print(f"--seed {seed} differs at the last of these steps:", *steps, difference, sep="\n")
            return 1
        if time.monotonic() > deadline:
            break
    counts = ", ".join(f"{count} {name}" for name, count in sorted(comparison.counts.items()))
    print(f"ACL: seeds {first_seed} to {seed} agree with Redis: {counts}")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program")
    parser.add_argument("--redis-server", required=True, help="the program of Redis 7.4")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first sequence")
    parser.add_argument("--seconds", type=float, default=10, help="no sequence begins after this time")
    arguments = parser.parse_args()
    os.environ["REDIS_SERVER"] = os.path.abspath(arguments.redis_server)
    with server("redis") as redis:
        if not redis.info("redis_version").startswith("7.4."):
            parser.error(f"{arguments.redis_server} is not Redis 7.4")
        with new_member(arguments.althing, "--bcrypt-cost=4") as member:
            return campaign(Comparison(redis, SecuredMember(member)), arguments.seed, arguments.seconds)


if __name__ == "__main__":
    sys.exit(main())
