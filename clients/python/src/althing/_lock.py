"""Locks with fences."""

import math
import os
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Literal
from urllib.parse import quote

from ._client import ANSWER_SECONDS, RETRY_SECONDS, Client, default_client
from ._errors import Error, LockLost, LockNotGranted, Refused, Unavailable

CONFLICT, GONE = 409, 410

Kind = Literal["consensus", "token", "ticket", "read", "write", "semaphore"]


class Lock:
    """A lock, which a thread renews. `fence` grows from holder to holder; `lost` is set once another may hold the lock."""

    def __init__(self, client: Client, name: str, entry: dict[str, Any], sent: float) -> None:
        self.name = name
        self.keyspace = client.keyspace
        self.key: str = entry["key"]
        self.fence: int = entry["fence"]
        self.lost = threading.Event()
        self._client = client
        self._process = os.getpid()
        self._entry = {"name": name, "lease": entry["lease"], "fence": self.fence}
        self._ttl: int = entry["ttl_seconds"]
        self._sent, self._was_granted = sent, entry["state"] == "held"
        self._valid_until = sent + self._ttl
        self._released = threading.Event()

    def check(self) -> None:
        """Raises LockLost unless the lock is still held, as far as this process can know."""
        if self.lost.is_set() or time.monotonic() >= self._valid_until:
            self.lost.set()
            raise LockLost(f"the lock {self.name} was broken, or could not be renewed")

    def _renew(self, step: str, answer_within: float) -> bool:
        """Asks one member. Returns whether it confirmed that the lock is held."""
        sent = time.monotonic()
        path = _path(self._client, step)
        answer = self._client.post(path, self._entry, repeatable=True, answer_within=answer_within, retry_for=0)
        self._valid_until = sent + answer["ttl_seconds"]
        return bool(answer["state"] == "held")

    def _hold(self, timeout: float | None) -> None:
        """Waits for the grant, and starts renewing."""
        with _while_acquiring():
            if not self._was_granted:
                self._wait(math.inf if timeout is None else self._sent + timeout)
            elif time.monotonic() > self._sent + self._ttl / 3:
                self._wait(math.inf)
        threading.Thread(target=self._keep, name=f"althing lock {self.name}", daemon=True).start()

    def _wait(self, give_up: float) -> None:
        answered = time.monotonic()
        while (left := give_up - time.monotonic()) > 0 and not self._released.is_set():
            try:
                if self._renew("wait", min(left, ANSWER_SECONDS, self._ttl * 0.6)):
                    return
                answered = time.monotonic()
            except Unavailable:
                if time.monotonic() - answered > self._client.retry_for:
                    raise
                time.sleep(RETRY_SECONDS)
        raise LockNotGranted(f"the lock {self.name} is held by another")

    def _keep(self) -> None:
        """Renews when a third of the TTL has passed.

        A silent member gets a sixth, which leaves time for the others. They get a third, in case all are slow. A sole one gets all.
        """
        first_share = 1 / 6 if len(self._client._members) > 1 else 1
        share = first_share
        while not self._released.wait(max(RETRY_SECONDS, self._valid_until - time.monotonic() - self._ttl * 2 / 3)):
            try:
                self.check()
                self._renew("renew", max(0.01, min(self._ttl * share, self._valid_until - time.monotonic())))
                share = first_share
            except Refused as refusal:
                if refusal.status == GONE:
                    self.lost.set()
            except Unavailable:
                share = max(share, 1 / 3)
            except LockLost:
                return

    def _release(self) -> None:
        """If this fails, the lease expires. A forked child leaves the block too, but the lock is its parent's."""
        if os.getpid() != self._process:
            return
        self._released.set()
        path = _path(self._client, "release")
        try:
            self._client.post(path, self._entry, repeatable=False, retry_for=1)
        except Refused as refusal:
            if refusal.status == GONE:
                self.lost.set()
        except Unavailable:
            # From here on, "gone" may be the effect of the first request.
            with suppress(Error):
                self._client._clean_up(path, self._entry)


@contextmanager
def lock(
    name: str,
    *,
    ttl: int = 10,
    timeout: float | None = None,
    kind: Kind = "consensus",
    permits: int | None = None,
    min_hold: float = 0,
    client: Client | None = None,
) -> Iterator[Lock]:
    """Holds a lock for the length of a block. It is not re-entrant.

    Nobody else gets it within `min_hold` seconds of the grant, even if the block ends sooner.

    Raises LockNotGranted after `timeout` seconds, and LockLost at the end of a block that did not hold it throughout.
    """
    held = join_queue(client or default_client(), name, kind, permits, ttl, min_hold)
    try:
        held._hold(timeout)
        yield held
        held.check()
    finally:
        held._release()
    if held.lost.is_set():
        held.check()


def join_queue(client: Client, name: str, kind: Kind, permits: int | None, ttl: int, min_hold: float) -> Lock:
    request = {"name": name, "kind": kind, "permits": permits, "ttl_seconds": ttl, "wait": False, "request_id": str(uuid.uuid4())}
    if min_hold:
        request["min_hold_seconds"] = math.ceil(min_hold)
    sent = time.monotonic()
    try:
        with _while_acquiring():
            return Lock(client, name, client.post(_path(client, "acquire"), request, repeatable=True), sent)
    except (Unavailable, KeyboardInterrupt):
        # The request may have arrived.
        with suppress(Error):
            client._clean_up(_path(client, "release"), {"name": name, "request_id": request["request_id"]})
        raise


@contextmanager
def _while_acquiring() -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        if refusal.status in (CONFLICT, GONE):
            raise LockNotGranted(str(refusal)) from None
        raise


def _path(client: Client, step: str) -> str:
    return f"locks/{step}?keyspace={quote(client.keyspace, safe='')}"
