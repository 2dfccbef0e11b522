"""The resources `pg` and `maria`, through Althing and through their own drivers."""

import json
import os
import subprocess
import threading
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from sqlalchemy import create_engine, make_url

ENDPOINT = os.environ["ALTHING_ENDPOINTS"].split(",")[0].removeprefix("http://")
# Makes a transaction take two phases.
SECOND_BRANCH = {"get": "second-branch"}


@dataclass
class Number:
    """A JSON number, as written."""

    text: str


def encode(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)}: {encode(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(encode, value)) + "]"
    return value.text if isinstance(value, Number) else json.dumps(value)


def api(path: str, body: Any = None) -> Any:
    try:
        response = urllib.request.urlopen(f"http://{ENDPOINT}/althing/v1/{path}", None if body is None else encode(body).encode())
    except urllib.error.HTTPError as refusal:
        response = refusal
    with response:
        return json.load(response, parse_float=Number)


def commit(*operations: Any) -> Any:
    answer = api("transactions", {"operations": operations})
    assert "error" not in answer, answer["message"]
    return answer["results"]


def reason(*operations: Any) -> Any:
    answer = api("transactions", {"operations": operations})
    assert answer.get("error") == "aborted", answer
    return answer["reason"]


def cli(*arguments: str) -> str:
    done = subprocess.run([os.environ["ALTHING"], *arguments], text=True, capture_output=True, check=False)
    return done.stdout + done.stderr


def until(holds: Callable[[], object]) -> None:
    give_up = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < give_up
        time.sleep(0.1)


class Database:
    def __init__(self, name: str, driver: str, administrator: str) -> None:
        self.name = name
        self.url = os.environ[f"URL_{name.upper()}"]
        self.engine = create_engine(make_url(self.url).set(drivername=driver))
        self.administrator = create_engine(self.engine.url.set(username=administrator, password=""))

    def __repr__(self) -> str:
        return self.name

    def query(self, sql: str, *values: Any, admin: bool = False) -> list[Any]:
        with (self.administrator if admin else self.engine).begin() as connection:
            result = connection.exec_driver_sql(sql, [values] if values else None)
            return [tuple(row) for row in result] if result.returns_rows else []

    def table(self, columns: str) -> str:
        name = f"t{uuid.uuid4().hex[:12]}"
        self.query(f"CREATE TABLE {name} ({columns})")
        return name

    def prepared(self) -> list[Any]:
        return self.query("SELECT gid FROM pg_prepared_xacts" if self is PG else "XA RECOVER")

    def sql(self, sql: str, *params: Any, **fields: Any) -> Any:
        """An operation. Placeholders are `?` for both databases."""
        for number in range(len(params) if self is PG else 0):
            sql = sql.replace("?", f"${number + 1}", 1)
        return {"resource": self.name, "sql": sql, "params": params, **fields}


PG, MARIA = Database("pg", "postgresql+psycopg", "postgres"), Database("maria", "mysql+pymysql", "root")


class Subscriber:
    """Subscribes to a new topic, and records the id and the body of each message."""

    def __init__(self) -> None:
        self.topic = uuid.uuid4().hex
        self.messages: list[tuple[str, str]] = []
        messages = self.messages

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"])).decode()
                messages.append((parse_qs(urlsplit(self.path).query)["gid"][0], body))
                self.send_response(204)
                self.end_headers()

        self.server = HTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()
        query = f"topic={self.topic}&url=http://127.0.0.1:{self.server.server_port}/&accept=2xx"
        urllib.request.urlopen(f"http://{ENDPOINT}/api/dtmsvr/subscribe?{query}").close()

    def received(self) -> list[tuple[str, str]]:
        """All messages so far. They come in order, so one more shows where they end."""
        commit({"publish": self.topic, "message": "end"})
        until(lambda: self.messages and self.messages[-1][1] == "end")
        return self.messages[:-1]
