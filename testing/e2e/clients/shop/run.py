# mypy: disallow-untyped-defs
"""Runs examples/shop while its parts are killed and frozen in turn, and the programs of examples/coordination.

Orders must go on while any one instance or member is down. In the end, orders, stock and messages must agree.
"""

import argparse
import itertools
import random
import re
import secrets
import signal
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import short_examples
from customers import Customers, Order, subscriber
from parts import Cluster, Databases, Instances, request, started
from starter import Member, wait_until

ROOT = Path(__file__).resolve().parents[4]
TARGET = ROOT / "target/clients"
PROGRAMS = TARGET / "debug"
# Longer than the shop's time-outs.
FAULT_SECONDS = 7
# The spans that must lie below the gateway's and the shop's.
TRACED_STEPS = [
    "locks acquire",
    "warehouse POST /withdrawals",
    "record decision",
    r"commit [^>]*shop-orders",
    r"commit [^>]*shop-stock",
    "shop POST /shipments .* store sync",
]
SERVICES = ["shop", "warehouse"]

Fault = tuple[Cluster | Instances | Databases, str, str]


def build(with_databases: bool) -> None:
    selection = ["--workspace", "--all-features"] if with_databases else ["--package=shop", "--package=coordination"]
    command = ["cargo", "build", "--quiet", "--locked", "--manifest-path=clients/rust/Cargo.toml", f"--target-dir={TARGET}"]
    subprocess.run([*command, *selection], cwd=ROOT, check=True)


def check_answers(customers: Customers) -> None:
    pianos = [customers.new_order("piano") for _ in range(5)]
    statuses = list(customers.pool.map(customers.repeat_until_answered, pianos))
    sold = [it for it in pianos if it.is_confirmed()]
    assert len(sold) == 3 and statuses.count(409) == 2, pianos
    assert customers.repeat_until_answered(Order(sold[0].id, "piano")) == 200
    assert customers.repeat_until_answered(Order(sold[0].id, "lamp")) == 422
    for item in ["sofa", "Lamp", "lamp/x", "", "a" * 2000]:
        assert customers.repeat_until_answered(customers.new_order(item)) == 404, item

    gateway = customers.cluster.members[0].ports["gateway"]
    assert request(gateway, "POST", "/shipments", "{}").status == 404

    def is_cached() -> bool:
        response = request(gateway, "GET", "/shop/stock/piano")
        return response.text == "0\n" and "hit" in response.headers.get("Cache-Status", "")

    wait_until(is_cached, what="the stock comes from the cache")
    print("ok  three pianos for five customers, repeated and bad orders, the cache")


def check_trace(customers: Customers) -> None:
    traces: list[str] = []

    def is_placed() -> bool:
        traces.append(secrets.token_hex(16))
        order = customers.new_order("lamp")
        customers.send(order, traceparent=f"00-{traces[-1]}-{secrets.token_hex(8)}-01")
        return order.statuses == [201]

    def missing() -> list[str]:
        spans = {it["span_id"]: it for it in customers.cluster.api(f"/althing/v1/traces/{traces[-1]}")["spans"]}

        def path(span_id: str) -> str:
            span = spans.get(span_id)
            return f"{path(span['parent_id'])} > {span['service']} {span['name']}" if span else ""

        paths = [path(it) for it in spans]
        return [step for step in TRACED_STEPS if not any(re.match(f" > gateway .* > shop PUT .*{step}", it) for it in paths)]

    wait_until(is_placed, what="a traced order is placed")
    wait_until(lambda: not missing(), 60, what=f"the trace has {TRACED_STEPS}", despite=(AssertionError,))
    print("ok  one trace leads from the gateway to the shipment")


def run_fault(customers: Customers, fault: Fault, seconds: float) -> None:
    owner, kind, name = fault
    # The fault should meet orders at any of their steps.
    under_way = customers.start_round() + customers.start_round()
    time.sleep(random.uniform(0, 0.05))
    with owner.fault(kind, name):
        report = f"{sum(not it.statuses for it in under_way)} orders under way"
        if isinstance(owner, Databases):
            orders = customers.order_for(FAULT_SECONDS)
            assert not any(it.is_confirmed() for it in orders), f"confirmed without {name}: {orders}"
        else:
            report += f"; new ones within {customers.expect_progress():.1f} s of its start"
            customers.order_for(seconds)
    print(f"ok  {kind} {name}: {report}; new ones within {customers.expect_progress():.1f} s of its end")


def wait_for_instances(cluster: Cluster) -> None:
    wait_until(lambda: all(len(cluster.api(f"/v1/health/service/{it}?passing")) == 2 for it in SERVICES), what="all instances are healthy")


def read_stores(cluster: Cluster, databases: Databases | None) -> tuple[dict[str, str], dict[str, str]]:
    """Waits until nothing is left to do, and returns the orders and the stock."""
    wait_until(lambda: not cluster.api("/althing/v1/locks?prefix=shop/locks/")["locks"], what="no lock is held")
    wait_until(lambda: not cluster.api("/althing/v1/transactions?open=true")["transactions"], what="no transaction is open or damaged")
    wait_until(lambda: not any(it["messages"] for it in cluster.api("/althing/v1/subscriptions")["subscriptions"]), what="no message waits")
    if not databases:
        return cluster.keys("shop-orders"), cluster.keys("shop-stock")
    rows = databases.rows
    wait_until(lambda: not rows("postgres", "TABLE pg_prepared_xacts") + rows("mariadb", "XA RECOVER"), what="no branch is prepared")
    return dict(rows("postgres", "SELECT id, item FROM orders")), dict(rows("mariadb", "SELECT item, count FROM stock"))


def check_shop(cluster: Cluster, databases: Databases | None, minutes: float) -> None:
    with subscriber(cluster) as messages, started(cluster, PROGRAMS / "shop", databases.flags() if databases else []) as shop:
        shop.printed("The shop is open")
        wait_for_instances(cluster)
        gateways = [it.ports["gateway"] for it in cluster.members]
        wait_until(lambda: all(request(it, "GET", "/shop/stock/lamp").status == 200 for it in gateways), what="every gateway has the route")
        customers = Customers(cluster)
        check_answers(customers)
        check_trace(customers)

        instances = Instances(shop)
        faults: list[Fault] = [(instances, "kill", "shop-1"), (instances, "freeze", "shop-2"), (cluster, "kill", "coordinator")]
        if minutes:
            faults += [(instances, "freeze", "shop-1"), (instances, "kill", "shop-2"), (cluster, "freeze", "coordinator")]
            faults += [(instances, "kill", "warehouse-1"), (instances, "freeze", "warehouse-2")]
            faults += [(cluster, kind, it.name) for kind in ("kill", "freeze") for it in cluster.members]
        if databases:
            faults += [(databases, kind, name) for kind in ("kill", "freeze") for name in databases.servers]
        end = time.monotonic() + 60 * minutes
        for fault in itertools.chain(faults, itertools.takewhile(lambda _: time.monotonic() < end, itertools.cycle(faults))):
            run_fault(customers, fault, FAULT_SECONDS if minutes else 0)
            wait_for_instances(cluster)

        customers.finish()
        orders, stock = read_stores(cluster, databases)
        customers.audit(orders, stock, cluster.keys("default", "shop/shipped/"), messages)
        print(f"ok  {len(orders)} of {len(customers.orders)} orders were placed; answers, stock, shipments and messages agree")
        shop.process.send_signal(signal.SIGTERM)
        wait_until(lambda: not any(cluster.api(f"/v1/health/service/{it}") for it in SERVICES), what="the instances have deregistered")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", type=Path, help="the server's binary")
    parser.add_argument("--databases", action="store_true", help="use PostgreSQL and MariaDB, which the e2e beside that binary starts")
    parser.add_argument("--minutes", type=float, default=0, help="run every fault, and repeat them for this long")
    options = parser.parse_args()
    althing = options.althing.resolve()
    build(options.databases)

    with ExitStack() as stack:
        databases = None
        if options.databases:
            command = [althing.with_name("e2e"), "databases"]
            databases = Databases(stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)))
        # The short examples do not retry, so a busy machine must not cause an election.
        flags = ["--allow-outbound=127.0.0.1", "--election-timeout=2000"]
        cluster = Cluster(stack.enter_context(Member.cluster(str(althing), 3, ["gateway"], flags)))
        short_examples.fenced_lock(cluster, PROGRAMS)
        short_examples.election(cluster, PROGRAMS)
        every_commit = list(itertools.product(["2pc", "3pc"], [None, "before-vote", "after-vote"]))
        for protocol, kill_at in every_commit if options.minutes else [("2pc", None), ("3pc", "after-vote")]:
            short_examples.atomic_commit(cluster, PROGRAMS, protocol, kill_at)
        check_shop(cluster, databases, options.minutes)


if __name__ == "__main__":
    main()
