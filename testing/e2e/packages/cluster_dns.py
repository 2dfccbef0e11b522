"""Stands in for CoreDNS: answers for Services and their pods from what the API server has.

As with CoreDNS, an answer is cached, so members also meet names that are missing or stale for a while.
"""

import socket
import socketserver
import struct
import threading
import time
from collections.abc import Callable
from typing import Any

CACHE_SECONDS = 5
DOMAIN = "svc.cluster.local"
HEADER_BYTES = 12
TYPE_A = 1
NO_SUCH_NAME = 3

Records = dict[str, list[str]]


def serve(address: str, get: Callable[[str], Any]) -> None:
    """Answers in the background. `get` reads a path of the API server."""
    records: Records = {}
    expires_at = 0.0

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            nonlocal records, expires_at
            if time.monotonic() > expires_at:
                records = read_records(get)
                expires_at = time.monotonic() + CACHE_SECONDS
            query, connection = self.request
            connection.sendto(answer(query, records), self.client_address)

    threading.Thread(target=socketserver.UDPServer((address, 53), Handler).serve_forever, daemon=True).start()


def read_records(get: Callable[[str], Any]) -> Records:
    records: Records = {}
    for service in get("/api/v1/services")["items"]:
        if service["spec"]["clusterIP"] != "None":
            records[f"{service['metadata']['name']}.{service['metadata']['namespace']}.{DOMAIN}"] = [service["spec"]["clusterIP"]]
    for part in get("/apis/discovery.k8s.io/v1/endpointslices")["items"]:
        service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.{part['metadata']['namespace']}.{DOMAIN}"
        for endpoint in part["endpoints"] or []:
            if "hostname" in endpoint and endpoint["conditions"]["ready"]:
                records[f"{endpoint['hostname']}.{service}"] = endpoint["addresses"]
    return records


def answer(query: bytes, records: Records) -> bytes:
    """The response to a query with one question (RFC 1035, section 4.1)."""
    labels, at = [], HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    (kind,) = struct.unpack_from("!H", query, at + 1)
    name = ".".join(labels)
    addresses = records.get(name, []) if kind == TYPE_A else []
    flags = 0x8580 | (0 if name in records else NO_SUCH_NAME)
    header = query[:2] + struct.pack("!5H", flags, 1, len(addresses), 0, 0)
    record = struct.pack("!3HIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, CACHE_SECONDS, 4)
    return header + query[HEADER_BYTES : at + 5] + b"".join(record + socket.inet_aton(address) for address in addresses)
