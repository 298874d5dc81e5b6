"""Checks the trace that an OpenTelemetry collector receives for a workflow that spans several processes."""

import base64
import http.server
import threading
import time
import unittest

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from running import Cluster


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


class TraceTests(unittest.TestCase):
    def setUp(self):
        self.collector = Collector()
        self.addCleanup(self.collector.server_close)
        self.addCleanup(self.collector.shutdown)
        self.cluster = Cluster("--set", f"traces.endpoint=http://127.0.0.1:{self.collector.server_port}")
        self.addCleanup(self.cluster.stop)

    def article(self, name, finish):
        """Runs an Article workflow and passes its approval request to `finish`.

        Returns the workflow, its agent steps, and its spans by ID.
        """
        self.cluster.post("/v1/workflows", {"workflow": "Article", "input": {"topic": "cats"}, "id": name})
        end = time.monotonic() + 60
        while not (questions := self.cluster.get("/v1/approvals")):
            self.assertLess(time.monotonic(), end, self.cluster.get(f"/v1/workflows/{name}"))
            time.sleep(0.1)
        finish(questions[0])
        workflow = self.cluster.get(f"/v1/workflows/{name}?wait=20s")
        agents = [step for step in workflow["steps"] if step["kind"] == "agent"]
        # OTLP encodes IDs in hexadecimal, but the protobuf JSON parser decodes them as Base64.
        trace = base64.b64decode(workflow["trace"])
        end = time.monotonic() + 10
        while True:
            spans = {span.span_id: (role, span) for role, span in self.collector.spans if span.trace_id == trace}
            # Expect spans for the request, the workflow, each agent's step and task, and the approval request.
            if len(spans) >= 2 + 2 * len(agents) + 1 or time.monotonic() > end:
                return workflow, agents, spans
            time.sleep(0.1)

    def test_cancelled_step_appears_in_the_trace(self):
        workflow, _, spans = self.article("dropped", lambda _: self.cluster.post("/v1/workflows/dropped/cancel", {}))
        self.assertEqual(workflow["status"], "cancelled")
        question = [span for _, span in spans.values() if span.name == "approval"]
        self.assertEqual([span.status.message for span in question], ["cancelled"])
        self.assertIn(question[0].parent_span_id, spans)

    def test_workflow_with_concurrent_agents_forms_one_trace(self):
        def approve(question):
            self.cluster.post(f"/v1/approvals/{question['id'].replace('/', '%2F')}", {"decision": "approve"})

        workflow, steps, spans = self.article("traced", approve)
        self.assertEqual(workflow["status"], "completed")
        self.assertEqual(len(spans), len(self.collector.spans))
        roots = [(role, span.name) for role, span in spans.values() if not span.parent_span_id]
        self.assertEqual(roots, [("gateway", "POST /v1/workflows")])
        for role, span in spans.values():
            self.assertGreaterEqual(span.end_time_unix_nano, span.start_time_unix_nano)
            if span.parent_span_id:
                self.assertIn(span.parent_span_id, spans, f"The {role} span {span.name} has no parent in the trace.")
        agents = {span.name: span for role, span in spans.values() if role == "agent"}
        self.assertEqual(len([1 for role, _ in spans.values() if role == "agent"]), len(steps))
        first = [spans[agents[f"invoke_agent {name}"].parent_span_id][1] for name in ["researcher", "lawyer"]]
        # The two steps overlapped on the silo.
        self.assertLess(
            max(span.start_time_unix_nano for span in first), min(span.end_time_unix_nano for span in first)
        )


if __name__ == "__main__":
    unittest.main()
