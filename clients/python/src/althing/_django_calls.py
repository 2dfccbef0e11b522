"""One call of a view under `idempotent`: in plain Django, in Django REST framework, or in django-ninja."""

import copy
import hashlib
import io
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from types import FrameType
from typing import Any

from ._blocks import completed
from ._errors import Error

_MULTIPART = "multipart/form-data"


class Call:
    """Gives each attempt the request as it came, and turns what the view returns into a response."""

    def __init__(self, arguments: Sequence[Any], options: Mapping[str, Any]) -> None:
        self._arguments = arguments
        self._options = options
        self.request = _request_among(arguments)
        # Django's own request, which REST framework wraps.
        self._plain = getattr(self.request, "_request", self.request)
        self._session: dict[str, Any] = {}
        self._was_authenticated = False

    def content(self) -> bytes:
        """What stands for the body in the fingerprint. A multipart body has another boundary each time."""
        if self._plain.content_type != _MULTIPART:
            return self._body()
        if self._has_fields():
            return self._fields()
        return self._body().replace(self._plain.content_params.get("boundary", "").encode(), b"")

    def save(self) -> None:
        """Call it before the first attempt."""
        self._session = _copy_session(self._session_attributes())
        self._was_authenticated = hasattr(self.request, "auth")

    def run(self, view: Callable[..., Any]) -> Any:
        self._rewind()
        return self._respond(view)

    def check_authenticated_first(self) -> None:
        """Both frameworks set `auth`. If that happens inside the view, a replay would skip their authentication."""
        if hasattr(self.request, "auth") and not self._was_authenticated:
            raise Error("idempotent must run after the framework's authentication; put it directly above the view's function")

    def _respond(self, view: Callable[..., Any]) -> Any:
        return completed(view(*self._arguments, **self._options))

    def _rewind(self) -> None:
        session = self._session_attributes()
        session.clear()
        session.update(_copy_session(self._session))
        for upload in self._uploads():
            upload.seek(0)
        if hasattr(self._plain, "_body"):
            self._plain._stream = io.BytesIO(self._plain.body)

    def _body(self) -> bytes:
        return bytes(self._plain.body)

    def _has_fields(self) -> bool:
        """Django parses only a POST. A middleware may have parsed another method."""
        return bool(self._plain.method == "POST" or self._is_body_gone())

    def _is_body_gone(self) -> bool:
        return bool(self._plain._read_started and not hasattr(self._plain, "_body"))

    def _fields(self) -> bytes:
        return json.dumps([list(self.request.POST.lists()), [_describe(it) for it in self._uploads()]]).encode()

    def _uploads(self) -> list[Any]:
        if self._plain.content_type != _MULTIPART:
            return []
        return [it for _, files in self.request.FILES.lists() for it in files]

    def _session_attributes(self) -> dict[str, Any]:
        attributes: dict[str, Any] = getattr(getattr(self._plain, "session", None), "__dict__", {})
        return attributes

    def _copy(self, value: Any) -> Any:
        """A deep copy that shares the uploaded files."""
        return copy.deepcopy(value, {id(it): it for it in self._uploads()})


class _RestCall(Call):
    """Inside an APIView, which has authenticated the request and chosen a renderer."""

    _PARSED = ("_data", "_full_data")

    def save(self) -> None:
        super().save()
        # This parses a multipart body, so it comes first.
        self._uploads()
        self._attributes = dict(vars(self.request))

    def _rewind(self) -> None:
        super()._rewind()
        attributes = vars(self.request)
        attributes.update(self._attributes)
        attributes.update(self._copy({name: self._attributes[name] for name in self._PARSED}))

    def _respond(self, view: Callable[..., Any]) -> Any:
        response = super()._respond(view)
        # The view finalizes the response again afterwards, and would miss the headers that this takes from it.
        api_view = self.request.parser_context["view"]
        headers = dict(api_view.headers)
        response = api_view.finalize_response(self.request, response, *api_view.args, **api_view.kwargs)
        api_view.headers = headers
        return response

    def _body(self) -> bytes:
        # The check of a session's CSRF token parses the body, and does not keep it.
        if self._is_body_gone():
            return json.dumps(self.request.data, default=str).encode()
        return super()._body()

    def _has_fields(self) -> bool:
        return True


class _NinjaCall(Call):
    """Inside an operation, which has authenticated the request and parsed the view's arguments."""

    def __init__(self, arguments: Sequence[Any], options: Mapping[str, Any], caller: Mapping[str, Any]) -> None:
        super().__init__(arguments, options)
        self._operation = caller["self"]
        self._parsed = {name: options[name] for name in caller["values"] if name in options}
        self._response = caller["temporal_response"]

    def _respond(self, view: Callable[..., Any]) -> Any:
        # Copied together, since the response may be one of the arguments.
        parsed, response = self._copy((self._parsed, self._response))
        result = completed(view(*self._arguments, **{**self._options, **parsed}))
        return self._operation._result_to_response(self.request, result, response)


def call_of(arguments: Sequence[Any], options: Mapping[str, Any]) -> Call:
    """Call it on the thread or task of the view's caller. It reads nothing, so it may run in an event loop."""
    request = _request_among(arguments)
    if hasattr(request, "parser_context"):
        return _RestCall(arguments, options)
    if "ninja" in sys.modules and (caller := _ninja_caller(request)):
        return _NinjaCall(arguments, options, caller)
    return Call(arguments, options)


def _request_among(arguments: Sequence[Any]) -> Any:
    """A method has its view first."""
    return arguments[0] if hasattr(arguments[0], "META") else arguments[1]


def _ninja_caller(request: Any) -> Mapping[str, Any] | None:
    """The variables of the operation's `run`. django-ninja copies an operation when it mounts it, and no hook gets that copy."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals.get("__name__") == "ninja.operation" and "values" in frame.f_locals:
            return frame.f_locals if frame.f_locals.get("request") is request else None
        frame = frame.f_back
    return None


def _describe(upload: Any) -> tuple[str, str]:
    digest = hashlib.sha256()
    for chunk in upload.chunks():
        digest.update(chunk)
    return upload.name, digest.hexdigest()


def _copy_session(attributes: dict[str, Any]) -> dict[str, Any]:
    return {name: copy.deepcopy(value) if name == "_session_cache" else value for name, value in attributes.items()}
