"""The Python package etcd3 against one endpoint, and against one that wants certificates and passwords.

    python_etcd3.py HOST:PORT SECURE_HOST:PORT CA_FILE CERTIFICATE_FILE KEY_FILE

Prints one line a claim. The package has no elections and cannot administer users; it can be one.
"""

import sys
import threading
import time

import etcd3

ENDPOINT, SECURE_ENDPOINT, CA, CERTIFICATE, KEY = sys.argv[1:]
TIMEOUT = 10  # seconds


def claim(text, holds):
    print(("ok   " if holds else "FAIL ") + text)
    if not holds:
        sys.exit(1)


def refused(call, words):
    """Whether `call` fails, and says `words`. The package wraps only some codes in exceptions of its own."""
    try:
        call()
        return False
    except Exception as error:
        return words in str(error)


def connect(endpoint, **more):
    host, port = endpoint.split(":")
    return etcd3.client(host=host, port=int(port), timeout=TIMEOUT, **more)


def keys(client):
    client.delete_prefix("py/")
    client.put("py/a", "1")
    value, meta = client.get("py/a")
    claim("put and get", value == b"1" and meta.version == 1)
    client.put("py/b", "2")
    claim("get_prefix", [v for v, _ in client.get_prefix("py/")] == [b"1", b"2"])
    last_first = client.get_prefix("py/", sort_order="descend", sort_target="key")
    claim("get_prefix, sorted", [v for v, _ in last_first] == [b"2", b"1"])
    claim("put returns the previous value", client.put("py/b", "3", prev_kv=True).prev_kv.value == b"2")
    claim("replace: compare and swap", client.replace("py/a", "1", "3") and not client.replace("py/a", "1", "4"))
    claim("put_if_not_exists", not client.put_if_not_exists("py/a", "x") and client.put_if_not_exists("py/c", "x"))


def transactions(client):
    is_, put, get = client.transactions, client.transactions.put, client.transactions.get
    succeeded, responses = client.transaction(
        compare=[is_.value("py/a") == "3", is_.version("py/b") > 0],
        success=[put("py/t", "then"), get("py/a")],
        failure=[put("py/t", "else")],
    )
    claim("txn: then", succeeded and responses[1][0][0] == b"3")
    succeeded, _ = client.transaction(
        compare=[is_.create("py/absent") != 0],
        success=[put("py/t", "then")],
        failure=[put("py/t", "else"), client.transactions.delete("py/b")],
    )
    claim("txn: else", not succeeded and client.get("py/t")[0] == b"else" and client.get("py/b")[0] is None)


def watches(client):
    revision = client.get("py/a")[1].mod_revision
    events, cancel = client.watch("py/a", start_revision=revision, prev_kv=True)
    claim("watch: from a revision on", next(events).value == b"3")
    threading.Thread(target=lambda: client.put("py/a", "5")).start()
    event = next(events)
    claim("watch: live, with the previous value", (event.value, event.prev_value) == (b"5", b"3"))
    client.delete("py/a")
    claim("watch: a delete", isinstance(next(events), etcd3.events.DeleteEvent))
    cancel()

    events, cancel = client.watch_prefix("py/w/")
    for i in range(100):
        client.put(f"py/w/{i}", str(i))
    claim("watch: a prefix, in order", [next(events).value for _ in range(100)] == [str(i).encode() for i in range(100)])
    cancel()

    revision = client.put("py/elsewhere", "x").header.revision
    responses, cancel = client.watch_response("py/quiet", progress_notify=True)
    progress = next(responses)
    claim("watch: progress without events", not progress.events and progress.header.revision >= revision)
    cancel()


def leases(client):
    lease = client.lease(30)
    client.put("py/leased", "x", lease=lease)
    claim("lease: keep alive", lease.refresh()[0].TTL == 30)
    claim("lease: time to live and keys", 0 < lease.remaining_ttl <= 30 and list(lease.keys) == [b"py/leased"])
    lease.revoke()
    claim("lease: revoke deletes its keys", client.get("py/leased")[0] is None)
    short = client.lease(2)
    client.put("py/short", "x", lease=short)
    events, cancel = client.watch("py/short")
    for _ in range(4):
        time.sleep(1)
        short.refresh()
    claim("lease: lives as long as it is kept alive", client.get("py/short")[0] == b"x")
    claim("lease: expiry deletes its keys", isinstance(next(events), etcd3.events.DeleteEvent))
    cancel()


def locks(client):
    with client.lock("py-lock", ttl=20) as held:
        claim("lock: held", held.is_acquired())
        claim("lock: a second holder waits", not client.lock("py-lock", ttl=20).acquire(timeout=1))
    with client.lock("py-lock", ttl=20) as again:
        claim("lock: free after release", again.is_acquired())


def secrets():
    certified = {"ca_cert": CA, "cert_cert": CERTIFICATE, "cert_key": KEY}
    claim("tls: who shows no certificate is refused", refused(lambda: connect(SECURE_ENDPOINT, ca_cert=CA).get("ann/a"), ""))
    anonymous = connect(SECURE_ENDPOINT, **certified)
    claim("tls: who names no user is refused", refused(lambda: anonymous.get("ann/a"), "user name is empty"))
    wrong = lambda: connect(SECURE_ENDPOINT, user="ann", password="guess", **certified)
    claim("auth: a wrong password is refused", refused(wrong, "invalid user ID or password"))
    ann = connect(SECURE_ENDPOINT, user="ann", password="annpwd", **certified)
    ann.put("ann/a", "1")
    claim("auth: a user writes what their role may", ann.get("ann/a")[0] == b"1")
    claim("auth: and nothing else", refused(lambda: ann.put("bob/a", "1"), "permission denied"))
    events, cancel = ann.watch("ann/a", start_revision=ann.get("ann/a")[1].mod_revision)
    claim("auth: a user watches", next(events).value == b"1")
    cancel()


client = connect(ENDPOINT)
keys(client)
transactions(client)
watches(client)
leases(client)
locks(client)
claim("errors: future revision", refused(lambda: client.compact(10**9), "future revision"))
claim("members", all(member.name for member in client.members))
claim("status", client.status().version.startswith("3."))
secrets()
