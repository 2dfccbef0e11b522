"""FastAPI endpoints that commit once for each Idempotency-Key."""

import copy
import functools
import hashlib
import inspect
import json
from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated, Any

from fastapi import BackgroundTasks, Depends, Header, Request, Response
from fastapi.concurrency import run_in_threadpool
from fastapi.encoders import jsonable_encoder
from fastapi.exceptions import ResponseValidationError
from fastapi.utils import is_body_allowed_for_status_code

from . import aio
from ._blocks import completed, refuse_generator
from ._client import Client, default_client
from ._errors import Error
from ._idempotency import KEY_HEADER, ErrorResponse, Reply, own_id, reply_to
from ._nesting import refuse_inside_block
from ._retry import repeat
from ._signatures import resolved_signature
from ._transaction import OwnId, Transaction, running

__all__ = ["idempotent"]

Endpoint = Callable[..., Any]

_MODEL_OPTIONS = ("include", "exclude", "by_alias", "exclude_unset", "exclude_defaults", "exclude_none")


def idempotent(
    *, owner: Callable[..., Any] | None, timeout: float = 30.0, client: Client | None = None
) -> Callable[[Endpoint], Endpoint]:
    """Runs an endpoint in a transaction that commits before the response, and at most once for each Idempotency-Key.

    Put it below the route's decorator. The endpoint's first parameter gets an `althing.Transaction`, or an `althing.aio.Transaction`
    if it is async. It runs again after a conflict, so it must have no other effects. An exception or a status from 400 up rolls back.
    A repeated request gets the stored response.

    `owner` is a dependency that returns the id of the request's user, who then has keys of its own. With None, all share their keys.
    """

    async def start(
        request: Request,
        response: Response,
        tasks: BackgroundTasks,
        key: Annotated[str, Header(alias=KEY_HEADER, min_length=1)],
        user: Annotated[Any, Depends(owner or _nobody)],
    ) -> _Call:
        target = f"{request.url.path}?{request.url.query}"
        content, uploads = await _read(request)
        own = own_id(key, user, request.headers, request.method, target, content)
        # Newer releases of FastAPI keep the defaults of an including router apart from the route.
        route = request.scope.get("fastapi", {}).get("effective_route_context") or request.scope["route"]
        return _Call(client or default_client(), timeout, own, route, response, tasks, uploads)

    def decorate(endpoint: Endpoint) -> Endpoint:
        refuse_generator(endpoint)
        signature = resolved_signature(endpoint)
        if not signature.parameters:
            raise TypeError("the endpoint's first parameter must take the transaction")
        wrapper = _wrap_async(endpoint) if inspect.iscoroutinefunction(endpoint) else _wrap(endpoint)
        call = inspect.Parameter("althing_call", inspect.Parameter.KEYWORD_ONLY, default=Depends(start))
        functools.update_wrapper(wrapper, endpoint)
        vars(wrapper)["__signature__"] = signature.replace(parameters=[*list(signature.parameters.values())[1:], call])
        return wrapper

    return decorate


class _Call:
    """One request, and what its attempts must not leave to each other."""

    def __init__(
        self, client: Client, timeout: float, own: OwnId, route: Any, response: Response, tasks: BackgroundTasks, uploads: list[Any]
    ) -> None:
        self.client = client
        self._own = own
        self._timeout = timeout
        self._route = route
        self._uploads = uploads
        self._response = response
        self._tasks = tasks
        # The endpoint's own dependencies have run by now.
        self._before = (response.status_code, list(response.raw_headers), list(tasks.tasks))

    def begin(self) -> Transaction:
        self._undo()
        return Transaction(self.client, self._timeout, own=self._own)

    def fresh(self, arguments: dict[str, object]) -> dict[str, object]:
        """Copies what FastAPI has parsed from the request, since an attempt may change it. The values of dependencies stay."""
        dependant = self._route.dependant
        parsed = {it.name for kind in ("body", "query", "header", "cookie") for it in getattr(dependant, f"{kind}_params")}
        shared: dict[int, Any] = {id(it): it for it in self._uploads}
        return {name: copy.deepcopy(value, shared) if name in parsed else value for name, value in arguments.items()}

    def keep(self, tx: Transaction, value: object) -> Response:
        """Renders the response before the commit, so that a value which cannot be sent rolls back."""
        response = value if isinstance(value, Response) else self._render(completed(value))
        if response.status_code >= HTTPStatus.BAD_REQUEST:
            raise ErrorResponse(response)
        if not hasattr(response, "body"):
            raise TypeError("a streaming response cannot be stored for a repeated request")
        headers = [(name.decode("latin-1"), text.decode("latin-1")) for name, text in response.raw_headers]
        tx._keep_result(Reply(response.status_code, headers, bytes(response.body)).stored())
        return response

    def respond_to(self, error: ErrorResponse | Error) -> Response:
        if isinstance(error, ErrorResponse):
            # FastAPI would run the endpoint's background tasks after any response, although their work is rolled back.
            _, _, self._tasks.tasks[:] = self._before
            return error.response
        self._undo()
        reply = reply_to(error, self._own)
        response = Response(reply.body, reply.status)
        response.raw_headers += [
            (name.lower().encode("latin-1"), text.encode("latin-1")) for name, text in reply.headers if name != "content-length"
        ]
        return response

    def _undo(self) -> None:
        self._response.status_code, self._response.raw_headers[:], self._tasks.tasks[:] = self._before
        for upload in self._uploads:
            upload.file.seek(0)

    def _render(self, value: object) -> Response:
        """As FastAPI does after an endpoint has returned."""
        route = self._route
        status = self._response.status_code or route.status_code
        options = {"status_code": status} if status else {}
        # A default class is wrapped in a placeholder.
        response_class = getattr(route.response_class, "value", route.response_class)
        if field := route.response_field:
            model, errors = field.validate(value, {}, loc=("response",))
            if errors:
                raise ResponseValidationError(errors, body=value)
            model_options = {name: getattr(route, f"response_model_{name}") for name in _MODEL_OPTIONS}
            # Where FastAPI lets Pydantic write the JSON, a NaN becomes null.
            if response_class is not route.response_class and hasattr(field, "serialize_json"):
                response = Response(field.serialize_json(model, **model_options), media_type="application/json", **options)
            else:
                response = response_class(field.serialize(model, **model_options), **options)
        else:
            response = response_class(jsonable_encoder(value), **options)
        if not is_body_allowed_for_status_code(response.status_code):
            response.body = b""
        response.raw_headers += self._response.raw_headers
        return response


def _wrap(endpoint: Endpoint) -> Endpoint:
    def wrapper(*, althing_call: _Call, **arguments: object) -> Response:
        refuse_inside_block("idempotent")
        call = althing_call

        def work(tx: Transaction) -> Response:
            return call.keep(tx, endpoint(tx, **call.fresh(arguments)))

        try:
            return repeat(lambda: running(call.begin()), work, call.client)
        except (ErrorResponse, Error) as error:
            return call.respond_to(error)

    return wrapper


def _wrap_async(endpoint: Endpoint) -> Endpoint:
    async def wrapper(*, althing_call: _Call, **arguments: object) -> Response:
        refuse_inside_block("idempotent")
        call = althing_call

        async def work(tx: aio.Transaction) -> Response:
            return call.keep(tx._tx, await endpoint(tx, **call.fresh(arguments)))

        try:
            return await aio._repeat(call.begin, work, call.client)
        except (ErrorResponse, Error) as error:
            return call.respond_to(error)

    return wrapper


async def _nobody() -> None:
    return None


async def _read(request: Request) -> tuple[bytes, list[Any]]:
    """Returns what stands for the body in the fingerprint, and the uploaded files."""
    try:
        return await request.body(), []
    except RuntimeError:
        # FastAPI has read the body as a form.
        fields = (await request.form()).multi_items()
        content = json.dumps([(name, it if isinstance(it, str) else await run_in_threadpool(_describe, it)) for name, it in fields])
        return content.encode(), [it for _, it in fields if not isinstance(it, str)]


def _describe(upload: Any) -> tuple[str, str]:
    upload.file.seek(0)
    digest = hashlib.file_digest(upload.file, "sha256").hexdigest()
    upload.file.seek(0)
    return upload.filename, digest
