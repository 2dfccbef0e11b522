"""A keyspace with the settings of a zoo.cfg and a JAAS file, on one member."""

import logging
import tempfile
import unittest
from pathlib import Path

import control
import jute
from control import althing, wait_until
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoAuthError
from kazoo.security import CREATOR_ALL_ACL, make_digest_acl_credential

HOST = control.HOSTS[0]
SASL_REQUIRED = -124
SUPER_DIGEST = make_digest_acl_credential("super", "key")
JAAS = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ann="a" user_bob="b" user_admin="c"; };'
expect = unittest.TestCase()


def configure(*texts: str, fails: bool = False) -> str:
    with tempfile.TemporaryDirectory() as directory:
        files = [Path(directory, str(number)) for number in range(len(texts))]
        for file, text in zip(files, texts, strict=True):
            file.write_text(text)
        return althing("keyspace", "update", "zookeeper", *(f"--from-config={file}" for file in files), fails=fails)


def apply(zoo_cfg: str, *others: str) -> jute.Connection:
    """Returns a connection that the change has closed."""
    before = admitted()
    configure(zoo_cfg, *others)
    assert before.receive() is None
    before.close()
    return before


def admitted() -> jute.Connection:
    attempts: list[jute.Connection] = []

    def attempt() -> bool:
        attempts[:] = [jute.Connection(HOST, timeout_ms=500_000)]
        return attempts[0].timeout_ms is not None

    wait_until(attempt, "a client is admitted")
    return attempts[0]


def log_in(user: str, password: str) -> KazooClient:
    client = KazooClient(HOST, timeout=40, sasl_options={"mechanism": "DIGEST-MD5", "username": user, "password": password})
    client.start_async()
    wait_until(lambda: client.connected or failed_logins() > 0, "the handshake ends")
    return client


def failed_logins() -> int:
    return int(dict(line.split("\t") for line in jute.word(HOST, "mntr").splitlines())["zk_auth_failed_count"])


def limits_change_while_sessions_go_on() -> None:
    old = apply("maxSessionTimeout=120000\nmaxClientCnxns=2\njute.maxbuffer=3000000")
    assert "line 2" in configure("maxSessionTimeout=5000\nmaxClientCnxns=many", fails=True)
    assert "is above" in configure("minSessionTimeout=130000", fails=True)
    first = admitted()
    second = jute.Connection(HOST, old.session, old.password, timeout_ms=500_000)
    assert (old.timeout_ms, second.timeout_ms, second.session) == (40_000, 120_000, old.session)
    assert jute.Connection(HOST).timeout_ms is None
    assert first.call(jute.CREATE, jute.create("/large", bytes(2_900_000))).error == 0
    first.socket.sendall(jute.int32(3_000_001))
    assert first.receive() is None


def sasl_users_and_super_users_meet_acls() -> None:
    apply(f"maxClientCnxns=0\nsuperUser=admin\nDigestAuthenticationProvider.superDigest={SUPER_DIGEST}", JAAS)
    ann, bob, admin = log_in("ann", "a"), log_in("bob", "b"), log_in("admin", "c")
    ann.create("/anns", b"hers", acl=CREATOR_ALL_ACL)
    assert tuple(ann.get_acls("/anns")[0][0].id) == ("sasl", "ann")
    expect.assertRaises(NoAuthError, bob.exists, "/anns")
    bob.add_auth("digest", "super:key")
    for client in (ann, bob, admin):
        assert client.set("/anns", b"changed").dataLength == 7
        client.stop()
    assert SUPER_DIGEST not in althing("keyspace", "show", "zookeeper") + control.log(0)


def a_required_login_survives_a_restart() -> None:
    apply("sessionRequireClientSASLAuth=true")
    control.kill(0)
    control.start(0)
    assert admitted().call(jute.CREATE, jute.create("/never")).error == SASL_REQUIRED
    assert "requires SASL" in althing("work", "list", fails=True)
    ann = log_in("ann", "a")
    assert ann.get("/anns")[1].version == 3
    ann.stop()
    apply("sessionRequireClientSASLAuth=false")


def a_sasl_user_has_the_roles_of_its_name() -> None:
    for line in (
        "user add root:secret",
        "user grant-role root root",
        "user add ann --no-password",
        "role add ann",
        "role grant-permission ann read /anns --keyspace zookeeper",
        "user grant-role ann ann",
        "auth enable",
    ):
        althing(*line.split())
    ann, admin = log_in("ann", "a"), log_in("admin", "c")
    assert ann.get("/anns")[0] == b"changed"
    for client in (ann, admin):
        expect.assertRaises(NoAuthError, client.exists, "/large")
        client.stop()


def a_wrong_password_is_refused() -> None:
    client = log_in("ann", "b")
    wait_until(lambda: failed_logins() > 0 and not client.connected, "the login fails")
    expect.assertRaises(KazooException, client.get, "/anns")
    client.stop()


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    for check in (
        limits_change_while_sessions_go_on,
        sasl_users_and_super_users_meet_acls,
        a_required_login_survives_a_restart,
        a_sasl_user_has_the_roles_of_its_name,
        a_wrong_password_is_refused,
    ):
        check()
        print("zookeeper:", check.__name__.replace("_", " "), flush=True)
