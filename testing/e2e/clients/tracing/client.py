"""Sends one request through a gateway in a span of OpenTelemetry's SDK, exports that by gRPC, and prints the trace id.

Usage: client.py GATEWAY_PORT MEMBER_PORT
"""

import sys
import urllib.request

from grpc import Compression
from opentelemetry import propagate, trace
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

gateway_port, member_port = sys.argv[1:]
provider = TracerProvider(resource=Resource.create({"service.name": "browser"}))
exporter = OTLPSpanExporter(
    f"127.0.0.1:{member_port}", insecure=True, compression=Compression.Gzip, timeout=60
)
provider.add_span_processor(SimpleSpanProcessor(exporter))

# The first opener loads the system's certificates, which is no part of the request.
opener = urllib.request.build_opener()
with provider.get_tracer("client").start_as_current_span(
    "checkout", kind=trace.SpanKind.CLIENT
) as span:
    headers: dict[str, str] = {}
    propagate.inject(headers)
    opener.open(
        urllib.request.Request(
            f"http://127.0.0.1:{gateway_port}/orders", b"lamp", headers
        ),
        timeout=60,
    ).read()
print(f"{span.get_span_context().trace_id:032x}")
