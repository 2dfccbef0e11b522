"""The JSON gateway, the dashboard, transactions and kazoo, over TLS, through members that have no replica."""

import base64
import json
import logging
import ssl
import sys
import threading
import unittest
import urllib.error
import urllib.request
from typing import Any

import websocket
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import CREATOR_ALL_ACL, make_acl

ETCD_PORT, CLIENT_PORT, ZOOKEEPER_PORT, AUTHORITY, CERTIFICATE, KEY = sys.argv[1:]
TIMEOUT = 60
expect = unittest.TestCase()

TLS = ssl.create_default_context(cafile=AUTHORITY)
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT
TLS.load_cert_chain(CERTIFICATE, KEY)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=TLS))


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def call(port: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"https://127.0.0.1:{port}{path}", data, headers or {})
    try:
        with OPENER.open(request, timeout=TIMEOUT) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()


def gateway() -> None:
    key, value = encoded(b"json"), encoded(bytes(range(256)) * 4000)
    url = f"wss://127.0.0.1:{ETCD_PORT}/v3/watch"
    watch = websocket.create_connection(url, timeout=TIMEOUT, sslopt={"context": TLS}, http_no_proxy=["127.0.0.1"])
    watch.send(json.dumps({"create_request": {"key": key}}))
    assert json.loads(watch.recv())["result"]["created"]
    assert call(ETCD_PORT, "/v3/kv/put", {"key": key, "value": value})[0] == 200
    assert json.loads(watch.recv())["result"]["events"][0]["kv"]["value"] == value
    watch.close()
    _, found = call(CLIENT_PORT, "/v3/kv/range", {"key": key}, {"althing-keyspace": "events"})
    assert json.loads(found)["kvs"][0]["value"] == value
    assert call(ETCD_PORT, "/health")[0] == 200
    assert call(ETCD_PORT, "/metrics")[0] == 404
    assert call(ETCD_PORT, "/althing/v1/keyspaces")[0] == 404
    print("placement: the JSON gateway and its websockets pass a megabyte through a member without a replica")


def other_apis() -> None:
    _, listing = call(CLIENT_PORT, "/althing/v1/dashboard/keys?keyspace=events")
    assert "json" in [entry["key"] for entry in json.loads(listing)["entries"]], listing
    overview = json.loads(call(CLIENT_PORT, "/althing/v1/dashboard/cluster")[1])
    leaders = {keyspace["name"]: keyspace["leaders"] for keyspace in overview["keyspaces"]}
    assert all(leaders["events"] + leaders["second"]), leaders
    assert [member["zone"] for member in overview["members"]] == ["a", "b", "c"]
    operations = [{"keyspace": "events", "put": "k", "value": "v"}]
    status, outcome = call(CLIENT_PORT, "/althing/v1/transactions", {"operations": operations})
    assert status == 200 and json.loads(outcome)["state"] == "committed", outcome
    print("placement: the dashboard shows such a keyspace, and transactions use it")


def zookeeper() -> None:
    host = f"127.0.0.1:{ZOOKEEPER_PORT}"
    client = KazooClient(host, timeout=40, use_ssl=True, ca=AUTHORITY, certfile=CERTIFICATE, keyfile=KEY)
    client.start(timeout=TIMEOUT)
    client.create("/ann", bytes(500_000), acl=CREATOR_ALL_ACL)
    assert [tuple(entry.id) for entry in client.get_acls("/ann")[0]] == [("x509", "CN=ann")]
    client.create("/near", b"near", acl=[make_acl("ip", "127.0.0.1", all=True)])
    client.create("/far", b"far", acl=[make_acl("ip", "127.0.0.2", all=True)])
    assert client.get("/near")[0] == b"near"
    expect.assertRaises(NoAuthError, client.get, "/far")
    changed = threading.Event()
    assert client.get("/ann", watch=lambda _: changed.set())[0] == bytes(500_000)
    client.set("/ann", b"")
    assert changed.wait(TIMEOUT)
    client.stop()
    print("placement: kazoo keeps its certificate, its address and its watches through a member without a replica")


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    gateway()
    other_apis()
    zookeeper()
