# mypy: disallow-untyped-defs
"""Orders through the gateways, with a record of what each customer was told and of each message."""

import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from parts import Cluster
from starter import wait_until

INITIAL_STOCK = {"lamp": 10_000, "desk": 10_000, "piano": 3}
PLENTIFUL = ["lamp", "desk"]
SECONDS_BETWEEN_ROUNDS = 0.5


@dataclass
class Order:
    id: int
    item: str
    # One for each attempt; 0 stands for no answer.
    statuses: list[int] = field(default_factory=list)

    def is_confirmed(self) -> bool:
        return 200 in self.statuses or 201 in self.statuses

    def is_answered(self) -> bool:
        return any(200 <= status < 500 for status in self.statuses)


class Customers:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.orders: list[Order] = []
        self.pool = ThreadPoolExecutor(64)
        self.pending: list[Future[bool]] = []

    def new_order(self, item: str) -> Order:
        self.orders.append(Order(len(self.orders) + 1, item))
        return self.orders[-1]

    def send(self, order: Order, **headers: str) -> bool:
        port = random.choice(self.cluster.healthy).ports["gateway"]
        try:
            order.statuses.append(self.cluster.request(port, "PUT", f"/shop/orders/{order.id}", order.item, **headers).status)
        except (OSError, HTTPException):
            order.statuses.append(0)
        return order.is_answered()

    def repeat_until_answered(self, order: Order) -> int:
        wait_until(lambda: self.send(order), what=f"{order} is answered")
        return order.statuses[-1]

    def start_round(self) -> list[Order]:
        """Orders each item in the background."""
        orders = [self.new_order(item) for item in PLENTIFUL]
        self.pending += [self.pool.submit(self.send, order) for order in orders]
        return orders

    def order_for(self, seconds: float) -> list[Order]:
        orders = []
        for _ in range(round(seconds / SECONDS_BETWEEN_ROUNDS)):
            orders += self.start_round()
            time.sleep(SECONDS_BETWEEN_ROUNDS)
        return orders

    def expect_progress(self) -> float:
        """Returns the seconds until a new order of each item was confirmed."""
        start = time.monotonic()
        orders: list[Order] = []
        for rounds in itertools.count(1):
            orders += self.start_round()
            # The pauses grow, so that a slow machine is not overloaded.
            for _ in range(min(rounds, 10)):
                time.sleep(SECONDS_BETWEEN_ROUNDS)
                if {it.item for it in orders if it.is_confirmed()} == set(PLENTIFUL):
                    return time.monotonic() - start
            if time.monotonic() - start > 60:
                break
        raise AssertionError(f"orders do not go on: {orders}")

    def finish(self) -> None:
        """Half of the customers without an answer ask again. The others give up, so no repeat can mend a partial order."""
        for attempt in self.pending:
            attempt.result()
        for order in self.orders:
            if not order.is_answered() and order.id % 4 < 2:
                self.repeat_until_answered(order)

    def audit(self, stored: dict[str, str], stock: dict[str, str], shipped: dict[str, str], messages: dict[str, tuple[str, str]]) -> None:
        """`stored` and `shipped` map an order's id to its item, and `messages` a message's id to both."""
        assert stored.items() <= {(str(it.id), it.item) for it in self.orders}, "an order is stored that nobody placed"
        for order in self.orders:
            if order.is_answered():
                assert order.is_confirmed() == (str(order.id) in stored), f"the store contradicts {order}"
        sold = Counter(stored.values())
        assert stock == {item: str(count - sold[item]) for item, count in INITIAL_STOCK.items()}, f"sold {sold}, but {stock} is left"
        assert shipped == stored, f"shipments and orders differ in {shipped.items() ^ stored.items()}"
        assert sorted(messages.values()) == sorted(stored.items()), "not every order has exactly one message"


@contextmanager
def subscriber(cluster: Cluster) -> Iterator[dict[str, tuple[str, str]]]:
    """Collects messages by their ids. The shop's own subscriber would hide a second message for an order."""
    messages: dict[str, tuple[str, str]] = {}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            messages[parse_qs(urlsplit(self.path).query)["gid"][0]] = (str(order["id"]), order["item"])
            self.send_response_only(204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            cluster.api("/althing/v1/subscriptions/shop-orders/audit", {"url": f"http://127.0.0.1:{server.server_port}/"})
            yield messages
        finally:
            server.shutdown()
