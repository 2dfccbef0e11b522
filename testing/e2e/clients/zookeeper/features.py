"""The ZooKeeper port on three members: what kazoo's suite and the comparison with ZooKeeper do not reach."""

import base64
import json
import logging
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from pathlib import Path

import control
import jute
from control import HOSTS, SECOND_HOSTS, althing, wait_until
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.retry import KazooRetry
from kazoo.security import make_digest_acl

NO_NODE, AUTH_FAILED, SESSION_MOVED, QUOTA_EXCEEDED = -101, -115, -118, -125
expect = unittest.TestCase()


def connect(host: str, *secrets: str) -> KazooClient:
    retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.2)
    credentials = [("digest", secret) for secret in secrets]
    client = KazooClient(host, timeout=40, auth_data=credentials, connection_retry=retry, command_retry=retry)
    client.start(timeout=control.DEADLINE_SECONDS)
    return client


def fetch(path: str, secret: str | None = None) -> tuple[int, str]:
    headers = {"Authorization": "Basic " + base64.b64encode(secret.encode()).decode()} if secret else {}
    request = urllib.request.Request(f"http://{control.ENDPOINTS[0].removeprefix('http://')}{path}", headers=headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=90) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def browse(query: str, secret: str | None = None) -> tuple[int, str]:
    return fetch(f"/althing/v1/zookeeper/zookeeper/node?{query}", secret)


def create_second(*flags: str) -> None:
    althing("keyspace", "create", "second", "--model", "zookeeper", *flags)
    wait_until(lambda: serves(SECOND_HOSTS[0]), "the second keyspace serves")


def serves(host: str) -> bool:
    """Until its keyspace exists, a port speaks HTTP and waits for more than four letters."""
    with jute.dial(host) as connection:
        connection.settimeout(1)
        connection.sendall(b"isro")
        try:
            return connection.recv(2) == b"rw"
        except OSError:
            return False


def bad_packets_close_only_their_connection() -> None:
    truncated = jute.buffer(jute.int32(2) + jute.int32(jute.CREATE) + jute.create("/never")[:-2])
    for number, packet in enumerate([jute.int32(0x100000), jute.int32(-5), truncated], start=1):
        connection = jute.Connection(HOSTS[0])
        connection.send((jute.CREATE, jute.create(f"/before{number}")))
        connection.socket.sendall(packet)
        assert connection.receive().error == 0 and connection.receive() is None
        assert control.log(0).count("malformed packet") == number
        again = jute.Connection(HOSTS[0], connection.session, connection.password)
        assert again.call(jute.EXISTS, jute.buffer("/never") + b"\0").error == NO_NODE
    largest = 0xFFFFF - 8 - len(jute.create("/largest"))
    assert again.call(jute.CREATE, jute.create("/largest", bytes(largest))).error == 0
    assert again.call(jute.SASL, jute.buffer(b"")).error == AUTH_FAILED and again.receive() is None


def a_large_packet_restores_watches() -> None:
    """As ZooKeeper's C client sends it: all watches at once, and the length apart from the rest."""
    paths = [jute.buffer(f"/watched-{number:060}") for number in range(20_000)]
    packet = jute.request(jute.SET_WATCHES, jute.int64(0) + jute.vector([]) + jute.vector(paths) + jute.vector([]), xid=-8)
    connection = jute.Connection(HOSTS[0])
    connection.socket.sendall(packet[:4])
    time.sleep(0.1)
    connection.socket.sendall(packet[4:])
    assert connection.receive().error == 0
    assert "Total watches:20000" in jute.word(HOSTS[0], "wchs")
    connection.call(jute.CLOSE_SESSION, b"")


def a_pipeline_keeps_its_order_on_a_follower() -> None:
    connection = jute.Connection(HOSTS[(control.leader() + 1) % len(HOSTS)])
    connection.call(jute.CREATE, jute.create("/pipeline"))
    values = [str(number).encode() for number in range(500)]
    for value in values:
        write = jute.buffer("/pipeline") + jute.buffer(value) + jute.int32(-1)
        connection.send((jute.SET_DATA, write), (jute.GET_DATA, jute.buffer("/pipeline") + b"\1"))
    for number, value in enumerate(values):
        assert connection.receive().error == 0
        assert jute.Reader(connection.receive().body).buffer() == value
        assert len(connection.events) == number


def a_session_moves_and_its_old_connection_is_refused() -> None:
    old = jute.Connection(HOSTS[0])
    assert jute.Connection(HOSTS[1], old.session, b"not the password").timeout_ms == 0
    assert jute.Connection(HOSTS[1], zxid=1 << 40).timeout_ms is None
    assert old.call(jute.CREATE, jute.create("/mover", flags=1)).error == 0
    new = jute.Connection(HOSTS[1], old.session, old.password)
    assert old.call(jute.DELETE, jute.buffer("/mover") + jute.int32(-1)).error == SESSION_MOVED
    assert old.receive() is None
    assert new.call(jute.EXISTS, jute.buffer("/mover") + b"\0").error == 0


def ttl_nodes_are_swept() -> None:
    connection = jute.Connection(HOSTS[0])
    assert connection.call(jute.CREATE_TTL, jute.create("/brief", flags=5) + jute.int64(100)).error == 0
    wait_until(lambda: connection.call(jute.EXISTS, jute.buffer("/brief") + b"\0").error == NO_NODE, "the TTL node goes")


def monitoring_sees_the_keyspace() -> None:
    assert json.loads(althing("keyspace", "show", "zookeeper", "--json"))["consensus"] == "zab"
    assert [jute.word(HOSTS[0], letters) for letters in ("ruok", "isro")] == ["imok", "rw"]
    states = [dict(line.split("\t") for line in jute.word(host, "mntr").splitlines())["zk_server_state"] for host in HOSTS]
    assert sorted(states) == ["follower", "follower", "leader"]
    assert "zk_synced_followers\t2" in jute.word(HOSTS[states.index("leader")], "mntr")
    connection = jute.Connection(HOSTS[0])
    assert f"sid={connection.session:#x},lop=" in jute.word(HOSTS[0], "cons")
    connection.call(jute.CREATE, jute.create("/listed", flags=1))
    connection.call(jute.EXISTS, jute.buffer("/listed") + b"\1")
    assert f"{connection.session:#x}:\n\t/listed\n" in jute.word(HOSTS[0], "dump")
    assert f"/listed\n\t{connection.session:#x}\n" in jute.word(HOSTS[0], "wchp")
    assert "not in the whitelist" in jute.word(HOSTS[0], "stmk")
    assert 'althing_zookeeper_malformed_packets_total{keyspace="zookeeper"} 3' in fetch("/metrics")[1]


def browsing_respects_acls() -> None:
    client = connect(HOSTS[0], "bob:secret")
    client.create("/private", b"hidden", acl=[make_digest_acl("bob", "secret", all=True)])
    for name in "abc":
        client.create(f"/public/{name}", name.encode(), makepath=True)
    client.stop()
    page = json.loads(browse("path=/public&after=a&limit=1")[1])
    assert (page["children"], page["more"]) == ([{"name": "b", "num_children": 0}], True)
    assert [browse(query)[0] for query in ("path=/private", "path=/missing", "path=relative", "limit=0")] == [403, 404, 400, 400]
    assert base64.b64decode(json.loads(browse("path=/private", "bob:secret")[1])["data"]) == b"hidden"


def a_backup_restores_whole_or_not_at_all() -> None:
    source = connect(HOSTS[0], "bob:secret")
    source.create("/public/turn-", sequence=True)
    with tempfile.TemporaryDirectory() as directory:
        backup, damaged = Path(directory, "all"), Path(directory, "damaged")
        althing("snapshot", "save", "--all", str(backup))
        file = Path(directory, "one")
        althing("--keyspace", "zookeeper", "snapshot", "save", str(file))
        assert "zookeeper: " in althing("snapshot", "status", str(backup))
        assert "not empty" in althing("import", str(file), fails=True)

        create_second("--quota", "64KiB")
        assert "quota" in althing("--keyspace", "second", "import", str(file), fails=True)
        connection = jute.Connection(SECOND_HOSTS[0])
        errors = [connection.call(jute.CREATE, jute.create(path, bytes(40_000))).error for path in ("/a", "/b")]
        assert errors == [0, QUOTA_EXCEEDED]
        althing("keyspace", "delete", "second", "--yes")
        assert connection.receive() is None

        create_second()
        content = bytearray(file.read_bytes())
        content[len(content) // 2] ^= 1
        damaged.write_bytes(content)
        assert str(damaged) in althing("--keyspace", "second", "import", str(damaged), fails=True)
        althing("--keyspace", "second", "import", str(backup / "zookeeper.znodes"))
    copy = connect(SECOND_HOSTS[1], "bob:secret")
    for path in ("/private", "/public", "/largest", "/pipeline"):
        assert (copy.get(path), copy.get_acls(path)) == (source.get(path), source.get_acls(path))
    assert copy.create("/public/turn-", sequence=True) == "/public/turn-0000000004"
    assert copy.last_zxid > source.get("/public")[1].pzxid
    copy.stop()
    source.stop()


def roles_apply_to_paths() -> None:
    early = connect(HOSTS[1], "app:password")
    for line in (
        "user add root:secret",
        "user grant-role root root",
        "user add app:password",
        "role add app",
        "role grant-permission app readwrite /app --prefix --keyspace zookeeper",
        "user grant-role app app",
        "auth enable",
    ):
        althing(*line.split())
    anonymous, wrong, root = connect(HOSTS[0]), connect(HOSTS[0], "app:wrong"), connect(HOSTS[2], "root:secret")
    wait_until(lambda: browse("path=/")[0] == 401, "the first member asks for a login")
    for client in (anonymous, wrong):
        expect.assertRaises(NoAuthError, client.get, "/public")
        expect.assertRaises(NoAuthError, client.create, "/app")
    app = connect(HOSTS[0], "app:password", "own:identity")
    app.ensure_path("/app/jobs")
    expect.assertRaises(NoAuthError, app.get, "/public")
    expect.assertRaises(NoAuthError, app.create, "/elsewhere")
    assert root.get("/private")[0] == b"hidden"
    early.retry(early.sync, "/")
    assert early.retry(early.get_children, "/app") == ["jobs"]
    assert [browse(query, "app:password")[0] for query in ("path=/app", "path=/public")] == [200, 403]
    assert fetch("/althing/v1/zookeeper/zookeeper/image", "app:password")[0] == 403
    assert all("not in the whitelist" in jute.word(HOSTS[0], word) for word in ("cons", "dump", "wchc", "wchp"))

    def is_refused() -> bool:
        return isinstance(finished(app.get_async("/app")).exception, NoAuthError)

    althing("--user", "root:secret", "user", "revoke-role", "app", "app")
    wait_until(is_refused, "the revoked role is gone")
    for client in (early, anonymous, wrong, root, app):
        client.stop()


def finished(result):
    result.wait(control.DEADLINE_SECONDS)
    return result


def a_member_without_a_quorum_drops_its_clients() -> None:
    connection = jute.Connection(HOSTS[0])
    control.kill(1, 2)

    def is_closed() -> bool:
        connection.send((jute.PING, b""))
        return connection.receive() is None

    wait_until(is_closed, "the connection closes")
    wait_until(lambda: "not currently serving" in jute.word(HOSTS[0], "srvr"), "the member says so")
    control.start(1, 2)
    wait_until(lambda: jute.Connection(HOSTS[0], connection.session, connection.password).session == connection.session, "it goes on")


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    for check in (
        bad_packets_close_only_their_connection,
        a_large_packet_restores_watches,
        a_pipeline_keeps_its_order_on_a_follower,
        a_session_moves_and_its_old_connection_is_refused,
        ttl_nodes_are_swept,
        monitoring_sees_the_keyspace,
        browsing_respects_acls,
        a_backup_restores_whole_or_not_at_all,
        roles_apply_to_paths,
        a_member_without_a_quorum_drops_its_clients,
    ):
        check()
        print("zookeeper:", check.__name__.replace("_", " "), flush=True)
