"""Checks the trace that an OpenTelemetry collector receives for a workflow that spans several processes."""

import base64
import time

import pytest
from cases import ClusterCase
from running import eventually
from trace_collector import Collector


# A test checks every span that the collector has received, so each test needs its own collector and cluster.
@pytest.mark.cluster(shared=False)
class TestTraces(ClusterCase):
    @pytest.fixture
    def cluster_options(self):
        with Collector() as self.collector:
            yield {"settings": {"traces.endpoint": self.collector.url}}

    def article(self, name, finish):
        """Runs an Article workflow and passes its approval request to `finish`.

        Returns the workflow, its agent steps, and its spans by ID.
        """
        self.cluster.post("/v1/workflows", {"workflow": "Article", "input": {"topic": "cats"}, "id": name})
        questions = eventually("the approval is requested", lambda: self.cluster.get("/v1/approvals"), 60)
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
        assert workflow["status"] == "cancelled"
        question = [span for _, span in spans.values() if span.name == "approval"]
        assert [span.status.message for span in question] == ["cancelled"]
        assert question[0].parent_span_id in spans

    def test_workflow_with_concurrent_agents_forms_one_trace(self):
        def approve(question):
            self.cluster.post(f"/v1/approvals/{question['id'].replace('/', '%2F')}", {"decision": "approve"})

        workflow, steps, spans = self.article("traced", approve)
        assert workflow["status"] == "completed"
        assert len(spans) == len(self.collector.spans)
        roots = [(role, span.name) for role, span in spans.values() if not span.parent_span_id]
        assert roots == [("gateway", "POST /v1/workflows")]
        for role, span in spans.values():
            assert span.end_time_unix_nano >= span.start_time_unix_nano
            if span.parent_span_id:
                assert span.parent_span_id in spans, f"The {role} span {span.name} has no parent in the trace."
        agents = {span.name: span for role, span in spans.values() if role == "agent"}
        assert len([1 for role, _ in spans.values() if role == "agent"]) == len(steps)
        first = [spans[agents[f"invoke_agent {name}"].parent_span_id][1] for name in ["researcher", "lawyer"]]
        # The two steps overlapped on the silo.
        assert max(span.start_time_unix_nano for span in first) < min(span.end_time_unix_nano for span in first)
