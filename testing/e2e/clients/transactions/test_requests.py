"""The decorators for FastAPI and Django, synchronous and async, and the guards against work that leaves its transaction."""

from __future__ import annotations

import asyncio
import threading
import time
import unittest
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import Annotated, Any

import althing
import althing.django
import althing.fastapi
import pytest
from althing import aio
from asgiref.sync import sync_to_async
from django import db
from django.contrib.sessions.backends.signed_cookies import SessionStore
from django.core.files.uploadedfile import SimpleUploadedFile
from django.http import HttpResponse, JsonResponse, StreamingHttpResponse
from django.test import AsyncRequestFactory, RequestFactory, TestCase
from django_site import ALIASES, Mark
from fastapi import BackgroundTasks, Depends, FastAPI, Header, Response, UploadFile
from fastapi.exceptions import ResponseValidationError
from fastapi.responses import JSONResponse, StreamingResponse
from fastapi.testclient import TestClient
from pydantic import BaseModel
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import create_async_engine
from support import MARIA, PG, api

ENGINES = {"maria": MARIA.engine, "pg": PG.engine}
ASYNC_ENGINES = {
    "maria": create_async_engine(MARIA.engine.url.set(drivername="mysql+aiomysql"), poolclass=NullPool),
    "pg": create_async_engine(PG.engine.url, poolclass=NullPool),
}
SERIALIZATION_FAILURE = "DO $$ BEGIN RAISE serialization_failure; END $$"


@pytest.fixture
def name() -> str:
    return uuid.uuid4().hex


def insert(mark: str) -> Any:
    return text(f"INSERT INTO marks VALUES ('{mark}')")


def marks(name: str) -> list[str]:
    first, second = (sorted(it for (it,) in database.query("SELECT id FROM marks WHERE id LIKE %s", f"{name}%")) for database in (PG, MARIA))
    assert first == second
    return first


class Order(BaseModel):
    mark: str


class Shop:
    """One endpoint. Each run leaves a new mark in both databases, and then does what `twist` says."""

    def __init__(self, name: str, client: althing.Client | None = None) -> None:
        self.name, self.client = name, client
        self.runs = 0
        self.twist: Callable[[], str | None] = lambda: None

    def next_mark(self) -> str:
        self.runs += 1
        return f"{self.name}-{self.runs}"

    def post(self, key: str | None = "key", body: bytes = b"lamp", user: str = "ada") -> Any:
        return self.send(body, {"User": user} | ({"Idempotency-Key": f"{self.name}/{key}@"} if key else {}))

    def send(self, body: bytes, headers: dict[str, str]) -> Any:
        raise NotImplementedError


class FastApiShop(Shop):
    def __init__(self, name: str, is_async: bool, client: althing.Client | None = None) -> None:
        super().__init__(name, client)
        self.app = FastAPI()

        def conclude(mark: str, response: Response) -> Any:
            response.set_cookie("last", mark)
            match self.twist():
                case "refuse":
                    return JSONResponse({}, 409)
                case "stream":
                    return StreamingResponse(iter([b""]))
                case "escape":
                    with suppress(althing.Error):
                        PG.query(str(insert(f"{mark}-alone")))
            return {"mark": mark, "secret": "not in the model"}

        def place(tx: althing.Transaction, response: Response) -> Order:
            mark = self.next_mark()
            for resource, engine in ENGINES.items():
                tx.session(resource, engine).execute(insert(mark))
            return conclude(mark, response)

        async def place_async(tx: aio.Transaction, response: Response) -> Order:
            mark = self.next_mark()
            for resource, engine in ASYNC_ENGINES.items():
                await (await tx.session(resource, engine)).execute(insert(mark))
            return conclude(mark, response)

        def user(user: Annotated[str, Header()]) -> str:
            return user

        self.app.post("/", status_code=201)(althing.fastapi.idempotent(owner=user, client=client)(place_async if is_async else place))

    def send(self, body: bytes, headers: dict[str, str]) -> Any:
        return TestClient(self.app).post("/", content=body, headers=headers)


class DjangoShop(Shop):
    def __init__(self, name: str, is_async: bool, client: althing.Client | None = None) -> None:
        super().__init__(name, client)
        self.is_async = is_async

        def conclude(mark: str) -> Any:
            match self.twist():
                case "refuse":
                    return HttpResponse(status=409)
                case "stream":
                    return StreamingHttpResponse([b""])
                case "escape":
                    with suppress(althing.Error):
                        PG.query(str(insert(f"{mark}-alone")))
            response = JsonResponse({"mark": mark}, status=201, json_dumps_params={"separators": (",", ":")})
            response.set_cookie("last", mark)
            return response

        def place(_: Any) -> Any:
            mark = self.next_mark()
            for alias in ALIASES:
                Mark.objects.using(alias).create(id=mark)
            return conclude(mark)

        async def place_async(_: Any) -> Any:
            mark = self.next_mark()
            for alias in ALIASES:
                await Mark.objects.using(alias).acreate(id=mark)
            return await sync_to_async(conclude)(mark)

        idempotent = althing.django.idempotent(*ALIASES, owner=lambda request: request.headers["User"], client=client)
        self.view = idempotent(place_async if is_async else place)

    def send(self, body: bytes, headers: dict[str, str]) -> Any:
        request = (AsyncRequestFactory if self.is_async else RequestFactory)().post("/", body, "text/plain", headers=headers)
        return asyncio.run(self.view(request)) if self.is_async else self.view(request)


@pytest.fixture(params=[(kind, is_async) for kind in (FastApiShop, DjangoShop) for is_async in (False, True)], ids=lambda it: f"{it[0].__name__}-{it[1]}")
def new_shop(request: pytest.FixtureRequest, name: str) -> Callable[..., Shop]:
    kind, is_async = request.param
    return lambda client=None: kind(name, is_async, client)


@pytest.fixture
def shop(new_shop: Callable[..., Shop]) -> Shop:
    return new_shop()


def test_a_repeated_request_gets_the_stored_response(shop: Shop, name: str) -> None:
    first, second = shop.post(), shop.post()
    for response in (first, second):
        assert (response.status_code, response.content) == (201, f'{{"mark":"{name}-1"}}'.encode())
        assert response.headers["Content-Type"] == "application/json" and f"{name}-1" in str(response.cookies["last"])
    assert [it.headers.get("Idempotent-Replayed") for it in (first, second)] == [None, "true"]
    assert (shop.post(body=b"desk").status_code, marks(name)) == (422, [f"{name}-1"])
    assert shop.post(key=None).status_code in (400, 422)
    assert (shop.post(user="bob").status_code, marks(name)) == (201, [f"{name}-1", f"{name}-2"])


def test_a_request_that_is_sent_twice_at_once_runs_once(shop: Shop, name: str) -> None:
    shop.twist = lambda: time.sleep(1)
    with ThreadPoolExecutor(2) as threads:
        first, second = threads.map(lambda _: shop.post(), range(2))
    assert (first.status_code, first.content, shop.runs, marks(name)) == (201, second.content, 1, [f"{name}-1"])


def test_an_error_status_rolls_back_and_leaves_the_key_free(shop: Shop, name: str) -> None:
    shop.twist = lambda: "refuse" if shop.runs == 1 else None
    assert (shop.post().status_code, marks(name)) == (409, [])
    assert (shop.post().status_code, marks(name)) == (201, [f"{name}-2"])


@pytest.mark.parametrize(("twist", "why"), [("stream", "streaming response"), ("escape", "would commit without")])
def test_what_a_repetition_could_not_honour_fails_before_the_commit(shop: Shop, name: str, twist: str, why: str) -> None:
    shop.twist = lambda: twist
    with pytest.raises((TypeError, althing.Error), match=why):
        shop.post()
    assert marks(name) == []


def test_a_request_runs_again_after_a_serialization_failure(shop: Shop, name: str) -> None:
    shop.twist = lambda: PG.query(SERIALIZATION_FAILURE) if shop.runs == 1 else None
    response = shop.post()
    assert (response.status_code, marks(name)) == (201, [f"{name}-2"])
    assert f"{name}-1" not in str(response.headers)


@pytest.mark.parametrize("arrives", [False, True])
def test_a_commit_that_fails_is_never_answered_with_success(new_shop: Callable[..., Shop], name: str, arrives: bool) -> None:
    class Failing(althing.Client):
        is_down = True

        def post(self, path: str, *arguments: Any, **options: Any) -> Any:
            if not (self.is_down and "/commit" in path):
                return super().post(path, *arguments, **options)
            self.is_down = False
            super().post(*((path, *arguments) if arrives else (path.replace("/commit", "/abort"), {})), **options)
            raise althing.Unavailable("the link is down")

    shop = new_shop(Failing())
    assert [shop.post().status_code, shop.post().status_code] == [503, 201]
    assert marks(name) == [f"{name}-{1 if arrives else 2}"]


def test_fastapi_rewinds_uploads_and_runs_only_the_committed_attempts_tasks(name: str) -> None:
    app, done = FastAPI(), []

    @app.post("/")
    @althing.fastapi.idempotent(owner=None)
    def upload(tx: althing.Transaction, file: UploadFile, tasks: BackgroundTasks) -> str:
        tasks.add_task(done.append, content := file.file.read().decode())
        if not done:
            done.append("conflict")
            raise althing.Aborted("it lost", "conflict")
        return content

    def post(content: bytes = b"text", **headers: str) -> Any:
        return TestClient(app).post("/", files={"file": ("a.txt", content)}, headers={"Idempotency-Key": name, **headers})

    assert ([post().json(), post().json()], done) == (["text", "text"], ["conflict", "text"])
    others = [post(b"TEXT"), post(Authorization="Bearer another"), post(Cookie="session=another"), post(Host="another")]
    assert [it.status_code for it in others] == [422] * 4
    assert [it["name"] for it in app.openapi()["paths"]["/"]["post"]["parameters"]] == ["Idempotency-Key"]


def test_fastapi_drops_the_tasks_of_an_endpoint_whose_status_rolls_back(name: str) -> None:
    app, done = FastAPI(), []

    def audit(tasks: BackgroundTasks) -> None:
        tasks.add_task(done.append, "of a dependency")

    @app.post("/", dependencies=[Depends(audit)])
    @althing.fastapi.idempotent(owner=None)
    def pay(tx: althing.Transaction, response: Response, tasks: BackgroundTasks) -> None:
        tasks.add_task(done.append, "receipt")
        response.status_code = 402

    assert (TestClient(app).post("/", headers={"Idempotency-Key": name}).status_code, done) == (402, ["of a dependency"])


@pytest.mark.parametrize(("owner", "error"), [(None, ResponseValidationError), (lambda: object(), TypeError)])
def test_fastapi_commits_nothing_for_a_bad_response_or_owner(name: str, owner: Any, error: type[Exception]) -> None:
    app = FastAPI()

    @app.post("/")
    @althing.fastapi.idempotent(owner=owner)
    def place(tx: althing.Transaction) -> Order:
        tx.put(name, "placed")
        return {}

    with pytest.raises(error):
        TestClient(app).post("/", headers={"Idempotency-Key": name})
    assert althing.transact(lambda tx: tx.get(name)) is None


def conflict_once(seen: list[Any], inputs: Any) -> None:
    seen.append(inputs)
    if len(seen) == 1:
        raise althing.Aborted("it lost", "conflict")


def test_fastapi_gives_each_run_the_original_body(name: str) -> None:
    app, seen = FastAPI(), []

    @app.post("/")
    @althing.fastapi.idempotent(owner=None)
    def place(tx: althing.Transaction, order: Order) -> None:
        order.mark += " and a gift"
        conflict_once(seen, order.mark)

    TestClient(app).post("/", json={"mark": "lamp"}, headers={"Idempotency-Key": name})
    assert seen == ["lamp and a gift"] * 2


@pytest.mark.parametrize("is_upload", [False, True])
def test_django_gives_each_run_the_original_body_and_session(name: str, is_upload: bool) -> None:
    seen: list[Any] = []

    @althing.django.idempotent(owner=None)
    def place(request: Any) -> Any:
        conflict_once(seen, ((request.FILES["file"] if is_upload else request).read(), request.session["cart"].pop()))
        return HttpResponse()

    def post(content: bytes) -> int:
        body = [{"file": SimpleUploadedFile("a.txt", content)}] if is_upload else [content, "text/plain"]
        request = RequestFactory().post("/", *body, headers={"Idempotency-Key": name})
        request.session = SessionStore()
        request.session._session_cache = {"cart": ["lamp"]}
        return place(request).status_code

    assert ([post(b"text"), post(b"text"), post(b"TEXT")], seen) == ([200, 200, 422], [(b"text", "lamp")] * 2)


def test_a_view_is_idempotent_inside_a_test_case(name: str) -> None:
    shop = DjangoShop(name, False, althing.Client("127.0.0.1:1", retry_for=0))

    class Orders(TestCase):
        databases = frozenset(ALIASES)

        def test(self) -> None:
            assert (shop.post().content, shop.post(body=b"desk").status_code, shop.runs) == (shop.post().content, 422, 1)

    result = unittest.TextTestRunner().run(Orders("test"))
    assert (result.errors, result.failures, marks(name)) == ([], [], [])


# Work that would leave its transaction


def test_a_synchronous_block_refuses_work_that_would_run_after_it(name: str) -> None:
    async def later(*_: object) -> None: ...

    def generator(*_: object) -> Iterator[None]:
        yield

    for work in (later, lambda *_: later(), generator):
        for run in (
            lambda work: althing.transact(work, id=name),
            lambda work: althing.once(name, work),
            lambda work: althing.transaction(id=name)(work)(),
            lambda work: althing.lock(name)(work)(),
        ):
            with pytest.raises(TypeError, match="after the block"):
                run(work)
    with pytest.raises(TypeError, match="async hook"), althing.transaction(id=name) as tx:
        tx.on_commit(later)
    with pytest.raises(althing.Error, match="has ended"):
        tx.connection("pg", PG.engine)
    assert althing.once(name, lambda _: None) is althing.once(name, pytest.fail) is None


def test_atomic_holds_an_async_function_and_takes_an_id(name: str) -> None:
    @althing.django.atomic(*ALIASES, id=name)
    async def place(number: int) -> None:
        for alias in ALIASES:
            await Mark.objects.using(alias).acreate(id=f"{name}-{number}")
        if number == 1:
            raise KeyError

    with pytest.raises(KeyError):
        asyncio.run(place(1))
    asyncio.run(place(2))
    with pytest.raises(althing.AlreadyCommitted):
        asyncio.run(place(3))
    assert marks(name) == [f"{name}-2"]


def test_a_block_can_require_a_transaction_around_it() -> None:
    with pytest.raises(althing.Error, match="none is open"), althing.transaction(nested="require"):
        pass
    with althing.transaction() as outer, althing.transaction(nested="require") as inner:
        assert inner is outer


def test_djangos_writes_in_a_joined_service_need_their_database_named(name: str) -> None:
    with pytest.raises(althing.Error, match="would commit without"), althing.transaction() as tx, althing.join(tx.share()):
        assert not Mark.objects.filter(id=name).exists()
        Mark.objects.create(id=name)
    for commits in (False, True):
        with suppress(KeyError), althing.transaction() as tx:
            with althing.django.join(tx.share(), *ALIASES):
                for alias in ALIASES:
                    Mark.objects.using(alias).create(id=name)
            if not commits:
                raise KeyError
        assert marks(name) == [name] * commits


@pytest.mark.parametrize("framework", ["django", "sqlalchemy"])
def test_a_write_outside_the_transaction_fails_unless_it_is_meant(name: str, framework: str) -> None:
    def write(mark: str) -> None:
        if framework == "django":
            Mark.objects.using("maria").create(id=mark)
        else:
            with MARIA.engine.begin() as connection:
                connection.execute(insert(mark))

    with pytest.raises(althing.Error, match="would commit without"), althing.transaction() as tx:
        tx.put(name, "placed")
        with althing.outside():
            write(f"{name}-meant")
        with suppress(althing.Error):
            write(f"{name}-escaped")
    assert MARIA.query("SELECT id FROM marks WHERE id LIKE %s", f"{name}%") == [(f"{name}-meant",)]
    assert althing.transact(lambda tx: tx.get(name)) is None


def test_work_with_its_own_id_is_refused_inside_a_block(name: str) -> None:
    with althing.transaction():
        for work in (
            lambda: althing.once(name, pytest.fail),
            lambda: althing.transact(pytest.fail, id=name),
            lambda: althing.submit(name, {"operations": [{"put": name, "value": "alone"}]}),
            DjangoShop(name, False).post,
        ):
            with pytest.raises(althing.Error, match="to commit it alone"):
                work()
        with althing.outside():
            assert althing.once(name, lambda _: 1) == 1


def test_async_transact_joins_the_block_around_it(name: str) -> None:
    async def main() -> None:
        async with aio.transaction():
            await aio.transact(lambda tx: tx.put(name, "charged"))
            raise KeyError

    with pytest.raises(KeyError):
        asyncio.run(main())
    assert althing.transact(lambda tx: tx.get(name)) is None


def spanning() -> Iterator[None]:
    with althing.transaction():
        yield


async def spanning_async() -> AsyncIterator[None]:
    async with aio.transaction():
        yield


def spanning_in_a_stack() -> Iterator[None]:
    with ExitStack() as stack:
        stack.enter_context(althing.transaction())
        yield


def spanning_in_a_helper() -> Iterator[None]:
    with contextmanager(spanning)():
        yield


def ending_first() -> Iterator[None]:
    althing.transact(lambda _: None)
    with contextmanager(spanning)():
        pass
    with althing.transaction():
        pass
    yield
    with althing.transaction():
        pass


@pytest.mark.parametrize("dependency", [spanning, spanning_async, spanning_in_a_stack, spanning_in_a_helper])
def test_a_dependency_that_would_commit_after_the_response_fails_before_the_endpoint(dependency: Any) -> None:
    app = FastAPI()
    app.get("/", dependencies=[Depends(dependency)])(lambda: pytest.fail("the endpoint ran"))
    assert TestClient(app, raise_server_exceptions=False).get("/").status_code == 500
    with pytest.raises(althing.Error, match="after the response"):
        TestClient(app).get("/")


@pytest.mark.parametrize("dependency", [Depends(spanning_async, scope="function"), Depends(ending_first)])
def test_a_dependency_whose_transaction_ends_in_time_is_served(dependency: Any) -> None:
    app = FastAPI()
    app.get("/", dependencies=[dependency])(lambda: None)
    assert TestClient(app).get("/").status_code == 200


def test_tasks_that_open_one_resource_share_its_branch(name: str) -> None:
    async def main() -> None:
        async with aio.transaction() as tx:
            for resource, engine in ASYNC_ENGINES.items():
                first, second = await asyncio.gather(tx.connection(resource, engine), tx.connection(resource, engine))
                assert first is second
                await first.execute(insert(name))

    asyncio.run(main())
    assert marks(name) == [name]


# Serialization failures


def test_write_skew_is_repeated_until_it_serializes() -> None:
    table, engine = PG.table("n int"), create_engine(PG.engine.url, isolation_level="SERIALIZABLE")
    have_read, runs = threading.Barrier(4), []

    def work(tx: althing.Transaction) -> None:
        connection = tx.connection("pg", engine)
        count = connection.scalar(text(f"SELECT count(*) FROM {table}"))
        runs.append(count)
        if len(runs) <= 4:
            have_read.wait()
        connection.execute(text(f"INSERT INTO {table} VALUES ({count})"))

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(althing.transact, [work] * 4))
    assert PG.query(f"SELECT n FROM {table} ORDER BY n") == [(0,), (1,), (2,), (3,)]


def test_an_error_is_not_repeated_for_a_serialization_failure_that_came_before() -> None:
    runs: list[str] = []
    try:
        PG.query(SERIALIZATION_FAILURE)
    except DBAPIError:
        with pytest.raises(ZeroDivisionError):
            althing.transact(lambda tx: (runs.append(tx.id), 1 / 0))
    assert len(runs) == 1


def test_an_own_duplicate_key_is_not_taken_for_a_committed_id(name: str) -> None:
    table = PG.table("n int UNIQUE DEFERRABLE INITIALLY DEFERRED")
    with pytest.raises(DBAPIError, match="duplicate key"), althing.transaction(id=name) as tx:
        tx.connection("pg", PG.engine).exec_driver_sql(f"INSERT INTO {table} VALUES (1), (1)")
    assert api(f"transactions/{tx.id}")["state"] == "aborted"


def test_a_result_that_cannot_be_stored_rolls_back(name: str) -> None:
    for result, error in [("x" * 70_000, ValueError), (object(), TypeError)]:
        with pytest.raises(error):
            althing.once(name, lambda tx, result=result: tx.put(name, "placed") or result)
    assert althing.once(name, lambda tx: (tx.get(name), 1)) == [None, 1]


# Costs


@pytest.mark.parametrize("framework", ["sqlalchemy", "django"])
def test_a_transfer_sends_mysql_only_its_script_and_its_work(name: str, framework: str) -> None:
    def transfer(mark: str) -> None:
        if framework == "django":
            althing.django.atomic(*ALIASES)(lambda: [Mark.objects.using(alias).create(id=mark) for alias in ALIASES])()
        else:
            althing.transact(lambda tx: [tx.connection(it, engine).execute(insert(mark)) for it, engine in single.items()])

    def questions() -> int:
        if framework == "django":
            with db.connections["maria"].cursor() as cursor:
                cursor.execute("SHOW SESSION STATUS LIKE 'Questions'")
                return int(cursor.fetchone()[1])
        with single["maria"].connect() as connection:
            return int(connection.exec_driver_sql("SHOW SESSION STATUS LIKE 'Questions'").one()[1])

    single = {"maria": create_engine(MARIA.engine.url, pool_size=1), "pg": PG.engine}
    transfer(f"{name}-first")
    begun = api("transactions/begin?votes", {"enlist": ["maria"]})
    api(f"transactions/{begun['id']}/abort", {})
    script = begun["enlisted"][0]
    start, idle = questions(), questions()
    transfer(f"{name}-second")
    assert (questions() - idle) - (idle - start) == len(script["begin"] + script["check"] + script["prepare"]) + 1
