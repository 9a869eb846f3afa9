"""A server on loopback that takes what the SDKs of Sentry and OpenTelemetry send."""

import gzip
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class Receiver(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.spans = []
        self.sentry_errors = []
        self.sentry_spans = []
        self.env = {
            "SENTRY_DSN": f"http://key@127.0.0.1:{self.server_port}/1",
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{self.server_port}",
            "OTEL_BSP_SCHEDULE_DELAY": "200",
        }
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def take_spans(self, body):
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            for scope in resource.scope_spans:
                self.spans.extend(scope.spans)

    def take_envelope(self, body):
        lines = [json.loads(line) for line in body.splitlines()]
        for header, item in zip(lines[1::2], lines[2::2], strict=True):
            if header["type"] == "event":
                self.sentry_errors.append(item)
            elif header["type"] == "span":
                self.sentry_spans.extend(item["items"])

    def close(self):
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)

        if self.path == "/v1/traces":
            self.server.take_spans(body)
        else:
            self.server.take_envelope(body)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        """Keeps the output of a test short."""
