"""Tests that standard OpenAI and Model Context Protocol clients work with a gateway."""

import asyncio
import statistics
import time
import urllib.error

import mcp
import openai
import pytest
from cases import ClusterCase
from running import eventually
from scripted_model import Model


@pytest.mark.cluster(model=Model)
class TestChat(ClusterCase):
    @pytest.fixture(autouse=True)
    def connect_client(self, attach_cluster):
        client = openai.OpenAI(base_url=self.cluster.gateway + "/v1", api_key="any", max_retries=0, timeout=60)
        self.client = self.cleanup.enter_context(client)

    def ask(self, text, history=(), **more):
        messages = [*history, {"role": "user", "content": text}]
        return self.client.chat.completions.create(model="clerk", messages=messages, **more)

    def test_agents_are_listed_as_models(self):
        assert {"clerk", "librarian"} <= {model.id for model in self.client.models.list()}
        assert self.client.models.retrieve("clerk").id == "clerk"
        with pytest.raises(openai.NotFoundError) as caught:
            self.client.models.retrieve("missing")
        assert "Use one of: clerk" in caught.value.message

    def test_chat_completion(self):
        self.cluster.post("/v1/grains/counter/apples/Add", {"amount": 7})
        answer = self.ask("count apples")
        assert answer.choices[0].message.content == "Let me see.\n\nThe tool says 7."
        assert (answer.choices[0].finish_reason, answer.usage.completion_tokens) == ("stop", 7)
        history = [{"role": "user", "content": "hello"}, {"role": "assistant", "content": "Hello!"}]
        assert self.ask("again", history).choices[0].message.content == "You said again; 3 messages."

    def test_streaming_chat_completion(self):
        started, delays = len(Model.words), []
        text, usage = "", None
        for chunk in self.ask("say 50", stream=True, stream_options={"include_usage": True}):
            usage = chunk.usage or usage
            if chunk.choices and chunk.choices[0].delta.content:
                delays.append(time.monotonic() - Model.words[started + len(text.split())])
                text += chunk.choices[0].delta.content
        assert text == " ".join(f"word{number}" for number in range(50))
        assert usage.total_tokens == 60
        print(f"\n  median streaming latency per word: {statistics.median(delays) * 1000:.1f} ms", flush=True)
        assert len(delays) > 20, "The response must arrive in many chunks."
        said = "".join(
            chunk.choices[0].delta.content or "" for chunk in self.ask("count pears", stream=True) if chunk.choices
        )
        assert said == "Let me see.\n\nThe tool says 0."

    def test_retry_after_partial_stream_is_an_error(self):
        with pytest.raises(openai.APIError) as caught:
            list(self.ask("break off", stream=True))
        assert "generating its answer again" in caught.value.message

    def test_idempotency_key_returns_the_same_response(self):
        keys = {"extra_headers": {"Idempotency-Key": "question-1"}}
        first = self.ask("say 3", **keys)
        asked = len(Model.requests)
        assert self.ask("say 3", **keys).id == first.id
        assert len(Model.requests) == asked
        with pytest.raises(openai.UnprocessableEntityError):
            self.ask("say 4", **keys)

    def test_internal_grains_are_not_exposed(self):
        for grain in ("effect/refund%2F17", "agent-quota/requests", "workflow/x", "conversation-speech/x"):
            with pytest.raises(urllib.error.HTTPError) as caught:
                self.cluster.get(f"/v1/grains/{grain}")
            assert caught.value.code == 404, grain

    def test_unsupported_parameters_are_rejected(self):
        tool = {"type": "function", "function": {"name": "f", "parameters": {"type": "object"}}}
        required = {"tools": [tool], "tool_choice": "required"}
        for more in [required, {"n": 2}, {"response_format": {"type": "json_object"}}]:
            with pytest.raises(openai.BadRequestError):
                self.ask("hello", **more)

    def test_client_disconnect_cancels_the_workflow(self):
        said = len(Model.words)
        stream = self.ask("say 500", stream=True)
        workflow = next(iter(stream)).id
        eventually("the model is answering", lambda: len(Model.words) > said)
        stream.close()
        assert self.cluster.finish(workflow, seconds=20)["status"] == "cancelled"

    def test_mcp_client_lists_and_calls_tools(self):
        self.cluster.post("/v1/grains/counter/plums/Add", {"amount": 3})

        async def use(mode):
            async with mcp.Client(self.cluster.gateway + "/mcp", mode=mode) as client:
                names = {tool.name for tool in (await client.list_tools()).tools}
                assert {"clerk", "count", "Article"} <= names, names
                assert "raise" not in names
                counted = await client.call_tool("count", {"counter": "plums"})
                assert (counted.content[0].text, counted.is_error) == ("3", False)
                answer = await client.call_tool("clerk", {"input": "hello"})
                assert answer.content[0].text == "You said hello; 1 messages."
                wrong = await client.call_tool("count", {"what": "plums"})
                assert wrong.is_error
                assert "counter" in wrong.content[0].text
                with pytest.raises(mcp.MCPError):
                    await client.call_tool("raise", {})

        for mode in ("auto", "legacy"):
            asyncio.run(use(mode))
