# mypy: disallow-untyped-defs
"""Programs in Ruby, PHP and Java work while each of three members is restarted.

Each prints `sent NUMBER` for a job that was accepted, `done NUMBER` for a job that it ran or a count that it stored, and `error TEXT`.
"""

import argparse
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from relay import Relay
from resp import Connection
from starter import Member, wait_until

HERE = Path(__file__).parent
# A queue has a sender and a worker. A counter has two processes that compete for it.
QUEUES = {
    "Sidekiq": [["ruby", "sidekiq_jobs.rb"], ["sidekiq", "--concurrency", "3", "--require", "./sidekiq_jobs.rb"]],
    "Laravel's queue": [["php", "laravel_queue.php", role] for role in ("send", "work")],
    "Symfony Messenger": [["php", "symfony_messenger.php", role] for role in ("send", "work")],
}
COUNTERS = {
    "PHP's sessions": 2 * [["php", "sessions.php"]],
    "Dalli": 2 * [["ruby", "dalli_counter.rb"]],
    "spymemcached": 2 * [["java", "SpyCounter"]],
}
# Of each program, before and after each restart.
STEPS = 20


class Program:
    """Its processes append to one log. One that ends is started again, as by a supervisor."""

    def __init__(self, name: str, commands: list[list[str]], log: Path) -> None:
        self.name, self.log, self.exits = name, log, 0
        self.commands = list(commands)
        self.processes = [self.start(command) for command in commands]

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        with self.log.open("a") as log:
            return subprocess.Popen(command, cwd=HERE, stdout=log, stderr=log)

    def supervise(self) -> None:
        for index, process in enumerate(self.processes):
            if process.poll() is not None:
                self.exits += 1
                self.processes[index] = self.start(self.commands[index])

    def stop(self, count: int = 2) -> None:
        """Ends its first processes for good."""
        for process in self.processes[:count]:
            process.kill()
            process.wait()
        del self.processes[:count], self.commands[:count]

    def said(self, word: str) -> list[str]:
        # The last line may be unfinished.
        lines = self.log.read_text().split("\n")[:-1]
        return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]

    def numbers(self, word: str) -> Counter[int]:
        return Counter(map(int, self.said(word)))

    def disturbances(self) -> int:
        return len(self.said("error")) + self.exits

    def report(self, what: str) -> None:
        print(f"ok   {self.name}: {what}; {len(self.said('error'))} errors, {self.exits} exits", flush=True)
        for error in sorted(set(self.said("error"))):
            print(f"     {error:.160}")


def await_all(programs: list[Program], condition: Callable[[Program], bool], what: str) -> None:
    def holds() -> bool:
        for program in programs:
            program.supervise()
        return all(map(condition, programs))

    try:
        wait_until(holds, 180, what=what)
    except AssertionError:
        for program in programs:
            if not condition(program):
                print(f"the end of the log of {program.name}:", *program.log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
        raise


def await_progress(programs: list[Program]) -> None:
    before = {it: len(it.said("done")) for it in programs}
    await_all(programs, lambda it: len(it.said("done")) >= before[it] + STEPS, "every program has made progress")


def is_ready(member: Member) -> bool:
    member.assert_runs()
    with closing(Connection(member.ports["redis"])) as connection:
        return connection.pipeline(["del probe"]) == [0]


def restart(member: Member, balancers: dict[str, Relay]) -> None:
    """The balancers send no new connection to it meanwhile. Those that are open stay until the member closes them."""
    for name, balancer in balancers.items():
        balancer.ports = [port for port in balancer.ports if port != member.ports[name]]
    member.stop(signal.SIGTERM)
    member.start()
    wait_until(lambda: is_ready(member), despite=(OSError,))
    for name, balancer in balancers.items():
        balancer.ports = [*balancer.ports, member.ports[name]]


def judge_queue(queue: Program) -> None:
    queue.stop(1)
    # Whether an error loses one of its scheduled jobs is chance, so the error itself fails.
    assert queue.name != "Sidekiq" or not queue.disturbances(), f"Sidekiq had {queue.exits} exits, and saw {set(queue.said('error'))}"
    # A backlog may take long, so only the wait for the next job is limited.
    while waiting := queue.numbers("sent").keys() - queue.numbers("done").keys():
        await_all([queue], lambda it: not waiting.isdisjoint(it.numbers("done")), f"{queue.name} has run job {min(waiting)}")
    # A worker that could not confirm a job runs it again.
    repeats = queue.numbers("done").total() - len(queue.numbers("done"))
    assert repeats <= queue.disturbances(), f"{queue.name} repeated {repeats} jobs"
    queue.report(f"all {len(queue.numbers('sent'))} jobs ran, {repeats} of them twice")


def judge_counter(counter: Program) -> None:
    counter.stop()
    counts = counter.numbers("done")
    assert max(counts.values()) == 1, f"{counter.name} lost an update: {counts.most_common(3)}"
    # A count may be stored and not printed, at an error or at the end of a process.
    unreported = max(counts) - len(counts)
    assert unreported <= counter.disturbances() + 2, f"{counter.name} was not told of {unreported} updates"
    counter.report(f"it counted to {max(counts)} and lost no update")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; CLASSPATH must have SpyCounter and spymemcached")
    parser.add_argument("--only", default="", help="a part of a program's name")
    options = parser.parse_args()
    with Member.cluster(options.althing, 3, listen=["redis", "memcached"]) as members, ExitStack() as stack:
        wait_until(lambda: all(map(is_ready, members)), despite=(OSError,))
        balancers = {name: stack.enter_context(closing(Relay([it.ports[name] for it in members]))) for name in members[0].ports}
        os.environ |= {f"{name.upper()}_PORT": str(balancer.port) for name, balancer in balancers.items()}
        os.environ["SENTINEL_PORTS"] = ",".join(str(it.ports["redis"]) for it in members)
        programs = []
        for name, commands in (QUEUES | COUNTERS).items():
            if options.only in name:
                programs.append(Program(name, commands, members[0].directory / f"{name}.log"))
                stack.callback(programs[-1].stop)
        await_progress(programs)
        for member in members:
            restart(member, balancers)
            await_progress(programs)
        for program in programs:
            (judge_queue if program.name in QUEUES else judge_counter)(program)


if __name__ == "__main__":
    main()
