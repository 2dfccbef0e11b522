from collections.abc import Callable, Iterator

import pytest
from support import MARIA, PG, Database, Subscriber, cli, until


@pytest.fixture(params=[PG, MARIA], ids=repr)
def db(request: pytest.FixtureRequest) -> Database:
    return request.param


@pytest.fixture
def subscriber() -> Iterator[Subscriber]:
    subscriber = Subscriber()
    with subscriber.server:
        yield subscriber
        subscriber.server.shutdown()


@pytest.fixture(autouse=True)
def nothing_stays_prepared() -> Iterator[None]:
    yield
    until(lambda: not PG.prepared() and not MARIA.prepared())


@pytest.fixture
def add_other() -> Iterator[Callable[..., str]]:
    """Registers the resource `other`, and returns what the command said."""
    yield lambda *arguments: cli("resource", "add", "other", *arguments, "--replace")
    cli("resource", "remove", "other", "--force")
