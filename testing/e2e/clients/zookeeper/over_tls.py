"""kazoo over TLS: a certificate's subject is an x509 identity, and its common name is a user of the cluster."""

import logging
import os
import subprocess
import sys
import unittest

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.retry import KazooRetry
from kazoo.security import CREATOR_ALL_ACL

ALTHING, ENDPOINTS, HOST, AUTHORITY, ROOT_CERTIFICATE, ROOT_KEY, ANN_CERTIFICATE, ANN_KEY = sys.argv[1:]
expect = unittest.TestCase()


def connect(certificate: str, key: str) -> KazooClient:
    retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.2)
    client = KazooClient(HOST, timeout=40, connection_retry=retry, use_ssl=True, ca=AUTHORITY, certfile=certificate, keyfile=key)
    client.start(timeout=90)
    return client


def althing(line: str) -> None:
    variables = {"ETCDCTL_CACERT": AUTHORITY, "ETCDCTL_CERT": ROOT_CERTIFICATE, "ETCDCTL_KEY": ROOT_KEY}
    environment = {**os.environ, **variables, "ETCDCTL_COMMAND_TIMEOUT": "30s"}
    subprocess.run([ALTHING, "--endpoints", ENDPOINTS, *line.split()], env=environment, stdout=subprocess.DEVNULL, check=True)


def main() -> None:
    root, ann = connect(ROOT_CERTIFICATE, ROOT_KEY), connect(ANN_CERTIFICATE, ANN_KEY)
    ann.create("/ann", bytes(500_000), acl=CREATOR_ALL_ACL)
    assert [tuple(entry.id) for entry in ann.get_acls("/ann")[0]] == [("x509", "CN=ann")]
    expect.assertRaises(NoAuthError, root.get, "/ann")
    # If an event and a reply shared a TLS record, kazoo would get only one packet for each ping from then on.
    root.exists("/watched", watch=lambda _: None)
    replies = [root.create_async("/watched"), *(root.exists_async("/watched") for _ in range(50))]
    assert replies[-1].get(timeout=60)
    for line in ("user add root:secret", "user grant-role root root", "auth enable"):
        althing(line)
    assert root.get("/ann")[0] == bytes(500_000)
    expect.assertRaises(NoAuthError, ann.get, "/ann")
    root.stop()
    ann.stop()
    print("zookeeper: over TLS, a certificate is an x509 identity and names a user")


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    main()
