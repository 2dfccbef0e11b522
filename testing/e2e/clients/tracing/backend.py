"""A backend that writes to the store, traced by OpenTelemetry's SDK. It is also a saga's branch and an OTLP collector.

Usage: backend.py PORT STORE_PORT
"""

import base64
import json
import sys
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry import propagate, trace
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

PORT, STORE = int(sys.argv[1]), f"http://127.0.0.1:{sys.argv[2]}"

provider = TracerProvider(resource=Resource.create({"service.name": "shop"}))
exporter = OTLPSpanExporter(f"{STORE}/v1/traces", compression=Compression.Gzip)
provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=50))
tracer = provider.get_tracer("backend")

# What Althing has exported, one "TRACE_ID SERVICE NAME" for each span.
collected: list[str] = []


def put(key: bytes, value: bytes) -> None:
    with tracer.start_as_current_span("save order", kind=trace.SpanKind.CLIENT):
        headers: dict[str, str] = {}
        propagate.inject(headers)
        body = json.dumps(
            {
                "key": base64.b64encode(key).decode(),
                "value": base64.b64encode(value).decode(),
            }
        )
        urllib.request.urlopen(
            urllib.request.Request(f"{STORE}/v3/kv/put", body.encode(), headers),
            timeout=60,
        ).read()


def collect(body: bytes) -> None:
    for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
        attributes = {
            item.key: item.value.string_value for item in resource.resource.attributes
        }
        for scope in resource.scope_spans:
            collected.extend(
                f"{span.trace_id.hex()} {attributes['service.name']} {span.name}"
                for span in scope.spans
            )


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.answer("\n".join(collected).encode())

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/v1/traces":
            collect(body)
        else:
            caller = propagate.extract(
                {name.lower(): value for name, value in self.headers.items()}
            )
            with tracer.start_as_current_span(
                "POST /orders", caller, trace.SpanKind.SERVER
            ):
                put(b"orders/1", body)
        self.answer(b"")

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        pass


ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
