"""Tests agents against a small real model. Run these tests with `make test-llm`."""

import json
import signal
import subprocess
import sys
import time

import openai
import pytest
from cases import ClusterCase
from running import ROOT

pytestmark = [pytest.mark.llm, pytest.mark.timeout(1_800)]


class Model:
    """A llama.cpp server that keeps its address across restarts."""

    def __init__(self, window=1024):
        self.port = 0
        self.window = window
        self.start()

    def start(self):
        arguments = [sys.executable, str(ROOT / "Tests/System/llm_server.py"), str(self.port), str(self.window)]
        self.process = subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self.address = self.process.stdout.readline().strip()
        self.port = int(self.address.rsplit(":", 1)[1])

    def stop(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        self.process.stdout.close()


@pytest.fixture(scope="class")
def model():
    model = Model()
    yield model
    model.stop()


def environment(model, key):
    return {"OPENAI_BASE_URL": model.address + "/v1", "OPENAI_API_KEY": key, "OPENAI_MODEL": "smollm2"}


class TestRealModel(ClusterCase):
    @pytest.fixture
    def cluster_options(self, model):
        return {"environment": environment(model, "secret")}

    @pytest.fixture(autouse=True)
    def connect_client(self, attach_cluster, model):
        self.model = model
        client = openai.OpenAI(base_url=self.cluster.gateway + "/v1", api_key="any", max_retries=0, timeout=300)
        self.client = self.cleanup.enter_context(client)

    def ask(self, text, agent="talker", **more):
        return self.client.chat.completions.create(model=agent, messages=[{"role": "user", "content": text}], **more)

    def test_a_conversation(self):
        answer = self.ask("Say hello.")
        assert len(answer.choices[0].message.content) > 3
        assert answer.usage.completion_tokens > 1

    def test_streaming(self):
        pieces = [chunk.choices[0].delta.content for chunk in self.ask("Count to ten.", stream=True)]
        assert len([piece for piece in pieces if piece]) > 3

    def test_structured_output(self):
        answer = self.ask("My name is Ada and I am 36.", agent="reader").choices[0].message.content
        assert set(json.loads(answer)) == {"name", "age"}, answer

    def test_conversation_that_exceeds_the_context_window(self, clusters):
        # This small model continues a repetitive text until it is cut off, which fails the message.
        story = (
            "Ada owns a bakery near the harbor. She wakes at four, lights the oven and kneads dough for the fishermen. "
            "Her brother delivers the loaves by bicycle, even when it rains. On Mondays a farmer brings flour, eggs "
            "and butter from the valley. Children stop by after school, because she saves broken cookies for them. "
            "Last winter a storm damaged the roof, and the whole street helped to repair it. Since then, she has baked "
            "a large apple pie for her neighbors every spring. Her gray cat sleeps beside the warm chimney all day."
        )
        fields = {"provider": "llama.cpp", "id": "smollm2", "url": self.model.address + "/v1", "key": "secret"}
        fields["options"] = json.dumps({"repeat_penalty": 1.2, "temperature": 0})
        cluster = clusters.start(settings={f"model.default.{name}": value for name, value in fields.items()})
        for subject in ["Ada", "brother", "farmer", "children", "storm", "roof", "pie", "cat"]:
            body = {"agent": "talker", "text": f"{story}\n\nDoes the story mention the word {subject}? Say yes or no."}
            name, data = cluster.post_events("/v1/conversations/long", body)[-1]
            assert name == "answer", data
        said = cluster.get("/v1/conversations/long")["messages"]
        assert len(said) == 16
        assert all(message["content"] for message in said)

    def test_recovers_from_a_model_server_outage(self):
        self.model.stop()
        started = self.cluster.post(
            "/v1/workflows", {"workflow": "conversation", "input": {"agent": "talker", "input": "Say hello."}}
        )
        time.sleep(20)
        self.model.start()
        workflow = self.cluster.get(f"/v1/workflows/{started['workflowId']}?wait=60s")
        assert workflow["status"] == "completed", workflow["error"]


def test_fifty_messages_in_a_window_of_512_tokens(clusters, cleanup, subtests):
    """The window is not configured, so the worker has to learn it from the server."""
    model = Model(window=512)
    cleanup.callback(model.stop)
    fields = {"provider": "llama.cpp", "id": "smollm2", "url": model.address + "/v1", "key": "secret"}
    # Without a penalty, this small model can repeat itself until it reaches the agent's limit on output tokens.
    fields["options"] = json.dumps({"repeat_penalty": 1.2})
    cluster = clusters.start(settings={f"model.default.{name}": value for name, value in fields.items()})
    animals = ["cat", "dog", "horse", "whale", "bee", "owl", "fox", "frog", "goat", "crab"]
    questions = ["What does a {} eat?", "Where does a {} live?", "How big is a {}?", "Describe a {}.", "Name a {}."]
    texts = [f"{question.format(animal)} Answer in one sentence." for question in questions for animal in animals]
    for text in texts:
        name, data = cluster.post_events("/v1/conversations/long", {"agent": "talker", "text": text})[-1]
        with subtests.test(text):
            assert name == "answer", data
            assert data["text"].strip()
    said = cluster.get("/v1/conversations/long")["messages"]
    assert [message["role"] for message in said] == ["user", "assistant"] * 50
    assert [message["content"] for message in said[::2]] == texts
    words = sum(len(message["content"].split()) for message in said)
    assert words > 2 * 512, "The conversation must not fit into the window."


def test_invalid_api_key_is_reported(clusters, model):
    cluster = clusters.start(environment=environment(model, "wrong"))
    client = openai.OpenAI(base_url=cluster.gateway + "/v1", api_key="any", max_retries=0, timeout=60)
    with pytest.raises(openai.UnprocessableEntityError) as caught:
        client.chat.completions.create(model="talker", messages=[{"role": "user", "content": "Hello"}])
    assert "OPENAI_API_KEY" in caught.value.message
