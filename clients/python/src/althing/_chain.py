"""Lets a commit begin the next transaction, while a client runs one after the other. That saves a request for each."""

import os
import time
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

# The cluster adds as much to the time-out of a chained transaction.
WAIT_SECONDS = 0.1


@dataclass(frozen=True, eq=False)
class Commit:
    settings: Hashable
    # As the answer to `begin`, if the commit has begun a transaction.
    next: dict[str, Any] | None
    process: int
    expires: float


class RecentCommits:
    """It takes no lock, which a forked process could inherit from another thread."""

    def __init__(self) -> None:
        self._commits: dict[Commit, Commit] = {}

    def add(self, settings: Hashable, begun: dict[str, Any] | None) -> None:
        commit = Commit(settings, begun, os.getpid(), time.monotonic() + WAIT_SECONDS)
        self._commits[commit] = commit

    def take(self, settings: Hashable) -> Commit | None:
        """Each commit is followed by one transaction at most."""
        for commit in self._commits.copy():
            if commit.process != os.getpid() or commit.expires < time.monotonic():
                self._commits.pop(commit, None)
            elif commit.settings == settings and self._commits.pop(commit, None) is not None:
                return commit
        return None
