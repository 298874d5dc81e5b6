"""An OpenTelemetry collector that keeps its spans in memory."""

import http.server
import threading

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class Collector(http.server.ThreadingHTTPServer):
    """Collects spans and rejects requests that are not valid OTLP."""

    def __init__(self):
        self.spans = []
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                try:
                    request = json_format.Parse(body, ExportTraceServiceRequest())
                except json_format.ParseError as error:
                    collector.spans.append(str(error))
                    return self.send_error(400)
                for resource in request.resource_spans:
                    role = {a.key: a.value.string_value for a in resource.resource.attributes}["service.name"]
                    collector.spans += [(role, span) for scope in resource.scope_spans for span in scope.spans]
                self.send_response(200)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{self.server_port}"

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
