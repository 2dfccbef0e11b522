"""More jobs than a service can take, from clients that give up and retry at the next member."""

# mypy: disallow-untyped-defs

import asyncio
import itertools
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

from rig import WAIT_SECONDS, insist, say
from wire import exchange

PATIENCE_SECONDS = 1
ATTEMPTS = 3
BACKOFF_SECONDS = 0.1
BYSTANDER_TTL = 10
# A bystander that cannot renew is found out, even though Consul's sessions last twice their TTL.
OVERLOAD_SECONDS = 2 * BYSTANDER_TTL + 2
RAMP_SECONDS_MAX = 60
FIRST_RATE = 10
# Each job has a descriptor for a few seconds.
RATE_MAX = 3_000
# Of the rate without overload, the part that must still be acknowledged during it. The crowd's retries take CPU time from the members.
USEFUL_SHARE_MIN = 0.3
HTTP_OK = rb"HTTP/1.1 200"


@dataclass
class Crowd:
    """A reply must match one of the patterns. `refusal` promises that nothing happened, and `in_doubt` does not."""

    ports: list[int]
    request: Callable[[int], bytes]
    success: bytes
    refusal: bytes | None = None
    in_doubt: bytes | None = None
    is_enough: Callable[[bytes], bool] = bool
    # The outcomes of each job's attempts.
    jobs: list[list[str]] = field(default_factory=list)
    # The outcomes in the current second, and in all overloaded seconds.
    recent: Counter[str] = field(default_factory=Counter)
    overloaded: Counter[str] = field(default_factory=Counter)
    # The most jobs that were acknowledged in one second before the overload.
    unloaded_rate: int = 0

    def run(self) -> None:
        asyncio.run(self.overload())
        asyncio.run(self.recover())

    def audit(self, found: Iterable[int]) -> None:
        """`found` are the jobs that have had an effect."""
        effects = set(found)
        lost = [job for job, outcomes in enumerate(self.jobs) if "acknowledged" in outcomes and job not in effects]
        assert not lost, f"acknowledged jobs are lost: {lost[:10]}"
        unwanted = [job for job in effects if set(self.jobs[job]) == {"refused"}]
        assert not unwanted, f"refused jobs had an effect: {unwanted[:10]}"
        say(f"{len(effects)} of {len(self.jobs)} jobs had an effect: all that were acknowledged, and none that was refused")
        useful = sum("acknowledged" in self.jobs[job] for job in effects)
        say(f"{useful} of those were acknowledged")
        assert self.unloaded_rate, "nothing was served before the overload"
        share = self.overloaded["acknowledged"] / OVERLOAD_SECONDS / self.unloaded_rate
        # `cargo xtask evidence` records this line.
        print(f"useful share: {share:.2f}")
        assert share >= USEFUL_SHARE_MIN, f"the overload left too little of {self.unloaded_rate} jobs a second"
        assert 3 * useful > len(effects), "most work was done for clients that had left"

    async def overload(self) -> None:
        """Raises the rate after each second in which most attempts succeeded, until most have failed in enough seconds."""
        rate = FIRST_RATE
        overloaded: list[Counter[str]] = []
        async with asyncio.TaskGroup() as clients:
            for second in itertools.count():
                assert second < RAMP_SECONDS_MAX + OVERLOAD_SECONDS, f"{rate} jobs a second are no overload"
                self.recent = Counter()
                for number in range(rate):
                    clients.create_task(self.job(number / rate))
                await asyncio.sleep(1)
                if 2 * self.recent["acknowledged"] < self.recent.total():
                    overloaded.append(self.recent)
                elif self.recent:
                    if not overloaded:
                        self.unloaded_rate = max(self.unloaded_rate, self.recent["acknowledged"])
                    rate = min(RATE_MAX, rate * 4 // 3)
                if len(overloaded) == OVERLOAD_SECONDS:
                    break
        self.overloaded = sum(overloaded, Counter[str]())
        say(f"overloaded for {OVERLOAD_SECONDS} s by up to {rate} jobs a second; attempts: {dict(self.overloaded)}")

    async def recover(self) -> None:
        began = time.monotonic()
        for port in self.ports:
            while await self.attempt(self.new_job(), port) != "acknowledged":
                assert time.monotonic() < began + WAIT_SECONDS, "the overload outlasts its cause"
                await asyncio.sleep(BACKOFF_SECONDS)
        say(f"every member serves again {time.monotonic() - began:.1f} s after the last client has left")

    def new_job(self) -> int:
        self.jobs.append([])
        return len(self.jobs) - 1

    async def job(self, delay: float) -> None:
        await asyncio.sleep(delay)
        job = self.new_job()
        for turn in range(job, job + ATTEMPTS):
            if await self.attempt(job, self.ports[turn % len(self.ports)]) == "acknowledged":
                return
            await asyncio.sleep(BACKOFF_SECONDS)

    async def attempt(self, job: int, port: int) -> str:
        reply = await exchange(port, self.request(job), PATIENCE_SECONDS, self.is_enough)
        outcome = "given up" if reply is None else self.judge(reply)
        self.jobs[job].append(outcome)
        self.recent[outcome] += 1
        return outcome

    def judge(self, reply: bytes) -> str:
        for outcome, pattern in {"acknowledged": self.success, "refused": self.refusal, "in doubt": self.in_doubt}.items():
            if pattern and re.match(pattern, reply, re.DOTALL):
                return outcome
        raise AssertionError(f"a client would not retry after {reply[:600]!r}")


@contextmanager
def bystander(what: str, renew: Callable[[], object], despite: tuple[type[Exception], ...]) -> Iterator[None]:
    """Renews something each second, and once more after the block. `renew` returns whether it is still held."""
    has_ended = threading.Event()

    def keep() -> None:
        is_last = False
        while not is_last:
            is_last = has_ended.wait(1)
            assert insist(renew, despite), f"the bystander has lost its {what}"

    with ThreadPoolExecutor(1) as thread:
        kept = thread.submit(keep)
        try:
            yield
        finally:
            has_ended.set()
        kept.result()
    say(f"the bystander has kept its {what}")
