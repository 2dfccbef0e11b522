"""`idempotent` inside Django REST framework and django-ninja, and where FastAPI needs the endpoint's annotations."""

from __future__ import annotations

import asyncio
import uuid
from types import SimpleNamespace
from typing import Any

import althing
import althing.fastapi
import pytest
from althing.django import idempotent
from asgiref.sync import sync_to_async
from django.core.files.uploadedfile import SimpleUploadedFile
from django.http import HttpResponse
from django.test import AsyncClient, Client, RequestFactory, override_settings
from django.test.client import encode_multipart
from django.urls import path
from django_site import Mark
from fastapi import FastAPI
from fastapi.testclient import TestClient
from ninja import NinjaAPI, Schema, Status
from ninja.security import APIKeyHeader
from pydantic import BaseModel

TOKENS: dict[str, str] = {}
RUNS: list[Any] = []
REST_FRAMEWORK = {"DEFAULT_AUTHENTICATION_CLASSES": [], "UNAUTHENTICATED_USER": None}

# REST framework reads its settings when it is imported.
with override_settings(REST_FRAMEWORK=REST_FRAMEWORK):
    from rest_framework.authentication import BaseAuthentication
    from rest_framework.decorators import api_view, authentication_classes
    from rest_framework.exceptions import PermissionDenied
    from rest_framework.response import Response
    from rest_framework.viewsets import ViewSet


class Tokens(BaseAuthentication):
    def authenticate(self, request: Any) -> Any:
        if "Session" in request.headers:
            # As the check of a session's CSRF token does.
            request.POST.get("csrfmiddlewaretoken")
        if (user := TOKENS.get(request.headers["Token"])) is None:
            raise PermissionDenied
        return SimpleNamespace(pk=user), user


class NinjaTokens(APIKeyHeader):
    param_name = "Token"

    def authenticate(self, request: Any, key: str | None) -> str | None:
        return TOKENS.get(key or "")


class Cart(Schema):
    items: list[str]


def place(user: str, items: list[str]) -> dict[str, Any]:
    """Its first run changes its input, and loses a conflict."""
    RUNS.append(items.pop())
    mark = Mark.objects.create(id=f"{user}-{len(RUNS)}")
    if len(RUNS) == 1:
        raise althing.Aborted("it lost", "conflict")
    return {"mark": mark.id}


once = idempotent(owner=lambda request: request.auth)


def rest_order(request: Any) -> Any:
    return Response(place(request.auth, request.data["items"]), 201)


class Orders(ViewSet):
    authentication_classes = (Tokens,)

    @once
    def create(self, request: Any) -> Any:
        return rest_order(request)


def as_api_view(view: Any) -> Any:
    return api_view(["POST"])(authentication_classes([Tokens])(view))


ninja = NinjaAPI(auth=NinjaTokens())


@ninja.post("/sync", response={201: dict})
@once
def ninja_order(request: Any, cart: Cart) -> Any:
    return Status(201, place(request.auth, cart.items))


@ninja.post("/async", response={201: dict})
@once
async def ninja_order_async(request: Any, cart: Cart) -> Any:
    return Status(201, await sync_to_async(place)(request.auth, cart.items))


urlpatterns = [
    path("function", as_api_view(once(rest_order))),
    path("view-set", Orders.as_view({"post": "create"})),
    path("outside", idempotent(owner=None)(as_api_view(rest_order))),
    path("ninja/", ninja.urls),
]


@pytest.fixture
def user() -> Any:
    RUNS.clear()
    TOKENS.clear()
    with override_settings(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], REST_FRAMEWORK=REST_FRAMEWORK):
        yield uuid.uuid4().hex


def post(url: str, token: str, item: str = "lamp", **headers: str) -> Any:
    client = AsyncClient() if url.endswith("async") else Client()
    response = client.post(url, {"items": [item]}, "application/json", headers={"Idempotency-Key": "order", "Token": token, **headers})
    return asyncio.run(response) if url.endswith("async") else response


@pytest.mark.parametrize(
    ("url", "headers"), [("/function", {}), ("/function", {"Session": "1"}), ("/view-set", {}), ("/ninja/sync", {}), ("/ninja/async", {})]
)
def test_a_replay_follows_the_frameworks_authentication(user: str, url: str, headers: dict[str, str]) -> None:
    TOKENS["old"] = user
    first = post(url, "old", **headers)
    assert (first.status_code, first.json(), RUNS) == (201, {"mark": f"{user}-2"}, ["lamp", "lamp"])

    TOKENS["new"] = TOKENS.pop("old")
    assert post(url, "old", **headers).status_code in (401, 403)
    again = post(url, "new", **headers)
    assert (again.status_code, again.json(), again["Idempotent-Replayed"]) == (201, first.json(), "true")
    assert post(url, "new", "desk", **headers).status_code == 422
    assert [it.id for it in Mark.objects.filter(id__startswith=user)] == [f"{user}-2"]


def test_outside_the_frameworks_authentication_nothing_commits(user: str) -> None:
    TOKENS["token"] = user
    with pytest.raises(althing.Error, match="after the framework's authentication"):
        post("/outside", "token")
    assert not Mark.objects.filter(id__startswith=user).exists()


def test_a_multipart_put_is_repeated_with_another_boundary(user: str) -> None:
    view = idempotent(owner=lambda _: user)(lambda _: HttpResponse())

    def put(boundary: str, content: bytes) -> int:
        body = encode_multipart(boundary, {"file": SimpleUploadedFile("a.txt", content)})
        kind = f"multipart/form-data; boundary={boundary}"
        return view(RequestFactory().put("/", body, kind, headers={"Idempotency-Key": "file"})).status_code

    assert [put("first1", b"text"), put("second2", b"text"), put("third3", b"TEXT")] == [200, 200, 422]


class Reading(BaseModel):
    value: float


def test_fastapi_reads_the_body_and_renders_the_result_as_without_the_decorator(user: str) -> None:
    app = FastAPI()

    @app.post("/plain")
    def plain(reading: Reading) -> Reading:
        return Reading(value=reading.value * float("nan" if reading.value else 1))

    @app.post("/once")
    @althing.fastapi.idempotent(owner=lambda: user)
    def decorated(tx: althing.Transaction, reading: Reading) -> Reading:
        return plain(reading)

    client = TestClient(app, raise_server_exceptions=False)
    for value in (0, 1):
        expected, found = (client.post(url, json={"value": value}, headers={"Idempotency-Key": str(value)}) for url in ("/plain", "/once"))
        assert (found.status_code, found.content) == (expected.status_code, expected.content)
    assert "requestBody" in client.get("/openapi.json").json()["paths"]["/once"]["post"]
