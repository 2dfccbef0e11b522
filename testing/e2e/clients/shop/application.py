# mypy: disallow-untyped-defs
"""An application of the soak: it repeats one job under ever new names, and cleans up after each, also after one that has failed."""

import itertools
import random
import secrets
import threading
import time
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from typing import Any

from secured import SecuredCluster
from starter import Member
from tally import Tally, WrongAnswer

RETRY_SECONDS = 1
JOBS_PER_NEW_CONNECTION = 8


class Application(ABC):
    seconds_per_job: float

    def __init__(self, cluster: SecuredCluster) -> None:
        self.cluster = cluster
        self.name = type(self).__name__.lower()
        self.jobs = 0
        self.errors = 0
        self.wrong_answers = 0
        self.kept_client: Any = None
        self.closing = ExitStack()

    @abstractmethod
    def connect(self, member: Member) -> AbstractContextManager[Any]: ...

    @abstractmethod
    def work(self, client: Any, name: str) -> None: ...

    @abstractmethod
    def clean_up(self, client: Any, name: str) -> None:
        """Can be repeated, and follows any part of `work`."""

    def run(self, stop: threading.Event, note: Callable[..., None]) -> None:
        """Most jobs share one connection to the first member, which shows what a connection accumulates."""
        # In turn, so that a restarted member gets its metric series back equally soon in each third of the run.
        members = itertools.cycle(self.cluster.members)

        def attempt(step: Callable[[Any, str], None], name: str, connects_anew: bool) -> bool:
            try:
                if connects_anew:
                    with self.connect(next(members)) as client:
                        step(client, name)
                else:
                    if self.kept_client is None:
                        self.kept_client = self.closing.enter_context(self.connect(self.cluster.members[0]))
                    step(self.kept_client, name)
                return True
            except WrongAnswer:
                self.wrong_answers += 1
                note(application=self.name, wrong_answer=traceback.format_exc())
            except Exception as error:  # noqa: BLE001 (each client has its own errors)
                self.errors += 1
                note(application=self.name, error=f"{step.__name__}: {error!r:.400}")
            if not connects_anew:
                self.kept_client = None
                self.closing.close()
            time.sleep(RETRY_SECONDS)
            return False

        with self.closing:
            for number in itertools.count(1):
                due = time.monotonic() + self.seconds_per_job * random.uniform(0.5, 1.5)
                name = f"{self.name}-{secrets.token_hex(6)}-{number:06}"
                self.jobs += attempt(self.work, name, number % JOBS_PER_NEW_CONNECTION == 0)
                while not attempt(self.clean_up, name, False):
                    pass
                if stop.wait(due - time.monotonic()):
                    return


class Counting(Application):
    """Each job also increments one lasting counter."""

    def __init__(self, cluster: SecuredCluster) -> None:
        super().__init__(cluster)
        self.tally = Tally()

    @abstractmethod
    def count(self, client: Any) -> int: ...

    def stored_count(self, member: Member) -> int:
        with self.connect(member) as client:
            return self.count(client)
