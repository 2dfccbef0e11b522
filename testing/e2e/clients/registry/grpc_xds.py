"""grpcio finds two gRPC servers by xDS, directly and through Envoy.

    grpc_xds.py ALTHING_PORT ENVOY_PORT
"""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import consul
import grpc

SERVING = b"\x08\x01"
NOT_SERVING = b"\x08\x02"
WAIT_SECONDS = 60


class Greeter:
    """A server that answers with its name, and has gRPC's health service."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.health = SERVING
        self.server = grpc.server(ThreadPoolExecutor(2))
        self.add("test.Greeter", "Name", lambda: name.encode())
        self.add("grpc.health.v1.Health", "Check", lambda: self.health)
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def add(self, service: str, method: str, answer) -> None:
        handler = grpc.unary_unary_rpc_method_handler(lambda _request, _context: answer())
        self.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, {method: handler})])

    def register(self, client: consul.Consul, zone: str) -> None:
        check = consul.Check.grpc(f"127.0.0.1:{self.port}", "1s")
        meta = {"protocol": "grpc", "zone": zone}
        assert client.agent.service.register("greeter", service_id=self.name, port=self.port, meta=meta, check=check)


def await_servers(channel: grpc.Channel, expected: set[str], claim: str) -> None:
    call = channel.unary_unary("/test.Greeter/Name")
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            found = {call(b"", timeout=10).decode() for _ in range(20)}
        except grpc.RpcError as error:
            found = {str(error)}
        if found == expected:
            print(f"ok   {claim}")
            return
        assert time.monotonic() < deadline, found
        time.sleep(0.2)


def main() -> None:
    althing_port, envoy_port = sys.argv[1:]
    server = {
        "server_uri": f"127.0.0.1:{althing_port}",
        "channel_creds": [{"type": "insecure"}],
        "server_features": ["xds_v3"],
    }
    os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = json.dumps({"xds_servers": [server], "node": {"id": "client"}})
    client = consul.Consul(port=int(althing_port))
    blue, green = Greeter("blue"), Greeter("green")
    direct = grpc.insecure_channel("xds:///greeter")
    proxied = grpc.insecure_channel(f"127.0.0.1:{envoy_port}", [("grpc.default_authority", "greeter")])

    blue.register(client, "a")
    await_servers(direct, {"blue"}, "grpcio resolves xds:///greeter")
    green.register(client, "b")
    await_servers(direct, {"blue", "green"}, "grpcio gains an instance in another zone")
    await_servers(proxied, {"blue", "green"}, "Envoy proxies gRPC to both")
    blue.health = NOT_SERVING
    await_servers(direct, {"green"}, "grpcio drops the instance whose gRPC check fails")


if __name__ == "__main__":
    main()
