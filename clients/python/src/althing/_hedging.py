"""Hedged requests, for renewals.

A try that stays unanswered is kept, since its member may only be slow. The next try goes to the next endpoint.
"""

import json
import logging
import queue
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus

from ._client import RETRY_SECONDS, Answer, Client
from ._errors import Error, Refused, Unavailable

TRY_SECONDS = 10.0


def post_hedged(
    client: Client, path: str, body: Mapping[str, object], hedge_after: float, time_left: Callable[[], float]
) -> tuple[Answer, float]:
    """Returns the first answer, and when its try was sent. Raises Refused, or Unavailable once no time is left."""
    ended: queue.SimpleQueue[tuple[Answer | Error, int, float]] = queue.SimpleQueue()

    def ask(member: int, sent: float) -> None:
        try:
            ended.put((client._ask(member, path, json.dumps(body).encode(), TRY_SECONDS), member, sent))
        except Error as error:
            ended.put((error, member, sent))

    started = time.monotonic()
    member = client._current
    has_warned = False
    while time_left() > 0:
        last_sent = time.monotonic()
        next_at = last_sent + hedge_after
        threading.Thread(target=ask, args=(member, last_sent), name="althing renewal", daemon=True).start()
        with suppress(queue.Empty):
            while True:
                result, asked, sent = ended.get(timeout=max(0, min(next_at - time.monotonic(), time_left())))
                if not isinstance(result, Error):
                    client._replace(member, asked)
                    return result, sent
                if not _is_outage(result):
                    raise result
                if not has_warned and time.monotonic() - started >= TRY_SECONDS:
                    has_warned = True
                    logging.getLogger("althing").warning("no member serves %s; still trying: %s", path, result)
                if sent == last_sent:
                    next_at = sent + RETRY_SECONDS
        client._leave(member)
        member = (member + 1) % len(client._members)
    raise Unavailable(f"no member served {path} in time")


def _is_outage(error: Error) -> bool:
    return not isinstance(error, Refused) or error.status in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.INTERNAL_SERVER_ERROR)
