"""Scenarios for what only the Rust library has."""

import json
import time
from collections.abc import Iterator
from typing import Any
from urllib.request import Request, urlopen

import pytest
from programs import FAIL, GUARD, PAUSE, lock, step, transaction
from scenario import Scenario, final_state
from support import ENDPOINT, Database, until


@pytest.fixture
def s() -> Iterator[Scenario]:
    with Scenario("rust") as scenario:
        yield scenario


def test_leadership_passes_to_the_next_candidate(s: Scenario) -> None:
    def leader() -> str:
        return s.driver().start(step("leader", name)).expect("leader")

    name = f"{s.name} & ä"
    first = s.driver().pause_in(step("campaign", name, "first", PAUSE))
    second = s.driver().start(step("campaign", name, "second", PAUSE))
    assert leader() == "first"
    first.cancel()
    second.expect("paused")
    assert leader() == "second"
    assert second.finish() == "ok"
    assert leader() == ""


@pytest.mark.parametrize("seconds", [0, 1])
def test_a_time_out_takes_only_a_free_lock(s: Scenario, seconds: int) -> None:
    attempt = step("lock_within", s.name, seconds=seconds)
    assert s.driver().run(attempt) == "ok"
    assert s.driver().run(lock(s.name, attempt)) == "not_granted"


def healthy(s: Scenario) -> list[Any]:
    """As in Consul, an instance without an address has its node's."""
    with urlopen(f"http://{ENDPOINT}/v1/health/service/{s.name}?passing") as response:
        return [it["Service"] | {"Address": it["Service"]["Address"] or it["Node"]["Address"]} for it in json.load(response)]


def test_an_instance_stays_registered_past_a_silent_member_and_a_removal(s: Scenario) -> None:
    ttl = 4
    driver = s.driver(s.proxy.endpoint, ENDPOINT).pause_in(step("register", s.name, "v2", PAUSE, seconds=ttl))
    (instance,) = healthy(s)
    assert (instance["Address"], instance["Port"], instance["Tags"]) == ("127.0.0.1", 8000, ["v2"])
    s.proxy.inject("hold request")
    time.sleep(1.5 * ttl)
    assert healthy(s) == [instance]
    urlopen(Request(f"http://{ENDPOINT}/v1/agent/service/deregister/{driver.seen['registered']}", method="PUT")).close()
    until(lambda: healthy(s))
    assert driver.finish() == "ok"
    assert not healthy(s)


def test_a_cancelled_registration_is_removed(s: Scenario) -> None:
    s.proxy.inject("hold answer", "/register")
    driver = s.driver(s.proxy.endpoint).start(step("register", s.name, "v2", PAUSE))
    until(lambda: healthy(s))
    assert driver.cancel() == "cancelled"
    s.proxy.heal()
    until(lambda: not healthy(s))


def test_a_cancelled_guard_rules_the_commit_out(s: Scenario) -> None:
    assert s.driver().run(lock(s.name, transaction(*s.order(1), step("poll_once", "", "", GUARD)))) == "aborted"
    s.assert_orders()


def test_a_cancelled_commit_that_has_not_arrived_aborts(s: Scenario) -> None:
    s.proxy.inject("hold request", "commit")
    driver = s.driver(s.proxy.endpoint).start(transaction(*s.order(1)))
    until(s.proxy.struck.is_set)
    assert driver.cancel() == "cancelled"
    assert final_state(driver) == "aborted"
    s.proxy.heal()
    s.assert_orders()


def test_resolving_rules_out_a_late_commit(s: Scenario) -> None:
    driver = s.driver().pause_in(transaction(*s.order(1, ()), PAUSE))
    assert s.driver().start(step("outcome", driver.seen["began"])).expect("outcome") == "aborted"
    assert driver.finish() == "aborted"
    s.assert_orders()


def test_a_transaction_of_sqlx_does_not_commit_the_branch(s: Scenario, db: Database) -> None:
    driver = s.driver()
    for number, ending, result in [(1, [FAIL], "failed"), (2, [], "ok")]:
        row = s.insert(db, number) | {"op": "sqlx_transaction"}
        assert driver.run(transaction(row, *s.order(number, ()), *ending)) == result
    s.assert_orders(2)
