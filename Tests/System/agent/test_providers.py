"""Tests agents from YAML files with each provider API, OpenAI's clients with a gateway, and the model check of doctor.

Every request that reaches a provider is validated against the request types in that provider's SDK.
"""

import asyncio
import base64
import copy
import json
import re
import sys
import time
import uuid

import agents
import openai
import pydantic
import pytest
import request_types
from cases import ClusterCase
from openai.types.chat import ChatCompletion, ChatCompletionChunk
from openai.types.responses import Response, ResponseStreamEvent
from picture_server import PICTURE
from running import ONE_OF_EACH, ROOT, fetch, options, run, write_agent_files
from scripted_providers import Chat, Messages, Provider, Reply, Responses

# Each provider has a model and an agent with the same name.
PROVIDERS = {
    "openai": Provider("openai", Responses()),
    "azure": Provider("azure", Chat(), header="api-key"),
    "compatible": Provider("openai-compatible", Chat(has_extensions=True)),
    "anthropic": Provider("anthropic", Messages(), header="x-api-key"),
}
# The agent "FIRST-SECOND" falls back from the first model to the second.
FALLBACKS = [("openai", "anthropic"), ("anthropic", "compatible"), ("compatible", "openai"), ("anthropic", "azure")]
INSTRUCTIONS = "You look after pictures."
PDF = b"%PDF-1.4\n1 0 obj<</Type/Catalog>>endobj\ntrailer<</Root 1 0 R>>\n%%EOF\n"
PICTURE_TEXT, PDF_TEXT = (base64.b64encode(data).decode() for data in (PICTURE, PDF))
PICTURE_URL, PDF_URL = f"data:image/png;base64,{PICTURE_TEXT}", f"data:application/pdf;base64,{PDF_TEXT}"
# The picture and the document in the form that each API expects.
PICTURE_PARTS = {
    "responses": {"type": "input_image", "image_url": PICTURE_URL},
    "chat": {"type": "image_url", "image_url": {"url": PICTURE_URL}},
    "messages": {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": PICTURE_TEXT}},
}
PDF_PARTS = {
    "responses": {"type": "input_file", "filename": "terms.pdf", "file_data": PDF_URL},
    "chat": {"type": "file", "file": {"filename": "terms.pdf", "file_data": PDF_URL}},
    "messages": {"type": "document", "source": {"type": "base64", "media_type": "application/pdf", "data": PDF_TEXT}},
}


@pytest.fixture
def cluster_options():
    settings = {"agent.mcp.pictures": f"{sys.executable} {ROOT}/Tests/System/picture_server.py"}
    models = {f"{first}-{second}": f"{first}\nfallbacks: [{second}]" for first, second in FALLBACKS}
    for name, provider in PROVIDERS.items():
        settings |= provider.settings(name, reasoning="medium")
        settings |= provider.settings(f"hasty-{name}", **{"timeout.idle": "1s"})
        models |= {name: name, f"hasty-{name}": f"hasty-{name}"}
    files = {
        name: f"instructions: {INSTRUCTIONS}\nmodel: {model}\ntools:\n  - mcp: pictures"
        for name, model in models.items()
    }
    return {"settings": settings, "agent_files": files}


def contains(value, part):
    """Returns whether a JSON value contains, at any depth, an object with all members of `part`."""
    if isinstance(value, dict):
        return part.items() <= value.items() or contains(list(value.values()), part)
    return isinstance(value, list) and any(contains(element, part) for element in value)


def without_extensions(request):
    """Removes the two members that compatible servers add to OpenAI's assistant messages."""
    request = copy.deepcopy(request)
    for message in request["messages"]:
        if message["role"] == "assistant":
            message.pop("reasoning_content", None)
            for call in message.get("tool_calls", []):
                call.pop("extra_content", None)
    return request


def shout(text):
    return ("shout", {"text": text})


class ScriptedCase(ClusterCase):
    def script(self, name, *replies):
        """Sets a provider's next replies, and returns the list in which it will record their exchanges."""
        provider = PROVIDERS[name]
        provider.replies.clear()
        provider.replies.extend(replies)
        provider.exchanges = []
        self.cleanup.callback(self.check_requests, name, provider.exchanges, len(replies))
        return provider.exchanges

    def check_requests(self, name, exchanges, count):
        api = PROVIDERS[name].api
        for exchange in exchanges:
            request = exchange.request
            request_types.check(api.name, without_extensions(request) if name == "compatible" else request)
            calls = api.call_ids(request)
            assert [call for call, _ in api.results(request)] == calls, "Each call needs one result."
            assert len(set(calls)) == len(calls), "The ids of calls must be unique."
        assert len(exchanges) == count, f"The number of requests to {name} differs from the script."

    def ask(self, agent, text, is_streamed=True, conversation=None, attachments=()):
        """Returns an agent's answer. A worker streams from the model only while a client is listening."""
        if is_streamed:
            body = {"agent": agent, "text": text, "attachments": attachments}
            name, data = self.cluster.post_events(f"/v1/conversations/{conversation or uuid.uuid4()}", body)[-1]
            assert name == "answer", data
            return data["text"]
        started = self.cluster.post(
            "/v1/workflows", {"workflow": "conversation", "input": {"agent": agent, "input": text}}
        )
        workflow = self.cluster.get(f"/v1/workflows/{started['workflowId']}?wait=60s")
        assert workflow["status"] == "completed", workflow
        return workflow["result"]["output"]


def test_mistakes_in_nested_lists_are_found(subtests):
    for api, history, kind in [
        ("responses", "input", "input_text"), ("chat", "messages", "text"), ("messages", "messages", "text"),
    ]:  # fmt: skip
        part = {"type": kind, "text": "Hello"}
        body = {"model": "script", history: [{"role": "user", "content": [part]}]}
        body |= {"max_tokens": 1} if api == "messages" else {}
        request_types.check(api, body)
        for mistake in ({"text": 1}, {"text": "Hello", "unknown": 1}):
            part.update(mistake)
            with subtests.test(api, **mistake), pytest.raises(pydantic.ValidationError):
                request_types.check(api, body)


class TestProviders(ScriptedCase):
    def upload(self, data, media_type, name):
        response = fetch(self.cluster.gateway, "POST", f"/v1/blobs?name={name}", data, {"Content-Type": media_type})
        return json.loads(response.body)["id"]

    @pytest.mark.parametrize("is_streamed", [False, True])
    @pytest.mark.parametrize("name", PROVIDERS)
    def test_tool_loop_returns_reasoning_unchanged_and_in_order(self, name, is_streamed):
        provider = PROVIDERS[name]
        exchanges = self.script(
            name,
            Reply("Let me see.", [shout("one"), shout("two")], 'I need "two" calls.\n'),
            Reply("", [shout("três")], " One more, naïvely. "),
            Reply("All done.", reasoning="That is enough."),
        )
        assert self.ask(name, "Shout.", is_streamed) == "All done."
        repeated = []
        for exchange in exchanges:
            assert bool(exchange.request.get("stream")) == is_streamed
            assert INSTRUCTIONS in json.dumps(exchange.request)
            assert provider.api.model_items(exchange.request) == repeated
            repeated += exchange.output
        results = [content for _, content in provider.api.results(exchanges[-1].request)]
        assert results == ["ONE", "TWO", "TRÊS"]

    @pytest.mark.parametrize("is_wanted", [False, True])
    @pytest.mark.parametrize(
        ("name", "setting"),
        [
            ("openai", {"effort": "medium"}),
            ("compatible", {"reasoning_effort": "medium"}),
            ("anthropic", {"type": "enabled"}),
        ],
    )
    def test_reasoning_is_requested_and_is_streamed_only_on_request(self, name, setting, is_wanted):
        reply = Reply("The answer.", reasoning="A private thought.")
        exchanges = self.script(name, reply)
        body = {"agent": name, "text": "Think.", "reasoning": is_wanted}
        events = self.cluster.post_events(f"/v1/conversations/{uuid.uuid4()}", body)
        assert contains(exchanges[0].request, setting)
        for kind, expected in {"text": reply.text, "reasoning": reply.reasoning * is_wanted}.items():
            assert "".join(data["text"] for event, data in events if event == kind) == expected
        assert ("private" in json.dumps(events)) == is_wanted
        assert reply.seal not in json.dumps(events)

    @pytest.mark.parametrize("name", PROVIDERS)
    def test_image_and_pdf_attachments(self, name):
        blobs = [self.upload(PICTURE, "image/png", "dot.png"), self.upload(PDF, "application/pdf", "terms.pdf")]
        provider = PROVIDERS[name]
        exchanges = self.script(name, Reply(calls=[shout("dot")]), Reply("A dot."))
        assert self.ask(name, "What are these?", attachments=blobs) == "A dot."
        for exchange in exchanges:
            assert contains(exchange.request, PICTURE_PARTS[provider.api.name]), exchange.request
            # An unknown server is not assumed to read documents. Its model is told the file's name instead.
            assert contains(exchange.request, PDF_PARTS[provider.api.name]) == (name != "compatible")
            assert "terms.pdf" in json.dumps(exchange.request)

    @pytest.mark.parametrize("is_streamed", [False, True])
    @pytest.mark.parametrize("name", PROVIDERS)
    def test_image_from_an_mcp_tool(self, name, is_streamed):
        provider = PROVIDERS[name]
        exchanges = self.script(name, Reply(calls=[("draw", {}), shout("dot")]), Reply("A dot."))
        assert self.ask(name, "Draw.", is_streamed) == "A dot."
        request = exchanges[1].request
        # Chat Completions allows images only in user messages.
        is_chat = provider.api.name == "chat"
        place = request["messages"][-1] if is_chat else provider.api.results(request)[0][1]
        assert contains(place, PICTURE_PARTS[provider.api.name]), request

    @pytest.mark.parametrize(("first", "second"), FALLBACKS)
    def test_fallback_in_a_tool_loop_keeps_reasoning_with_its_provider(self, first, second):
        agent, conversation, refusal = f"{first}-{second}", uuid.uuid4(), Reply(status=403)
        own = self.script(first, Reply("", [shout("one")], "First thought."), refusal, refusal, Reply("Back again."))
        other = self.script(second, Reply("", [shout("two")], "Second thought."), Reply("Taken over."))
        assert self.ask(agent, "Shout.", conversation=conversation) == "Taken over."
        assert self.ask(agent, "And now?", conversation=conversation) == "Back again."
        for name, exchanges, foreign in ((first, own, other[0].reply), (second, other, own[0].reply)):
            api, last, output = PROVIDERS[name].api, exchanges[-1].request, exchanges[0].output
            assert [content for _, content in api.results(last)] == ["ONE", "TWO"]
            items = api.model_items(last)
            assert (items[: len(output)] if name == first else items[-len(output) :]) == output
            sent = json.dumps([exchange.request for exchange in exchanges])
            assert foreign.seal not in sent
            assert foreign.reasoning not in sent
        if second == "anthropic":
            # Anthropic rejects thinking in a tool loop that does not start with its own thinking block.
            assert "thinking" not in other[0].request

    @pytest.mark.parametrize("name", ["openai", "azure", "anthropic"])
    def test_stalled_stream_is_retried_after_the_idle_timeout(self, name):
        self.script(name, Reply("Half of an answer", stalls=True), Reply("A whole answer."))
        started = time.monotonic()
        assert self.ask(f"hasty-{name}", "Speak.") == "A whole answer."
        # The default idle timeouts are at least one minute.
        assert 1 <= time.monotonic() - started < 30


class TestClients(ScriptedCase):
    @pytest.fixture(autouse=True)
    def connect_client(self, attach_cluster):
        self.address = {"base_url": self.cluster.gateway + "/v1", "api_key": "any", "max_retries": 0, "timeout": 60}
        self.client = self.cleanup.enter_context(openai.OpenAI(**self.address))

    def turns(self, exchange):
        return [(message["role"], message["content"]) for message in exchange.request["messages"][1:]]

    def test_agents_sdk_with_default_settings(self):
        exchanges = self.script("azure", Reply(calls=[shout("one")]), Reply("First answer."), Reply("Second answer."))

        agents.set_tracing_disabled(True)

        async def converse():
            async with openai.AsyncOpenAI(**self.address) as client:
                agents.set_default_openai_client(client, use_for_tracing=False)
                agent = agents.Agent(name="Assistant", instructions="Be brief.", model="azure")
                first = await agents.Runner.run(agent, "Hello")
                assert first.final_output == "First answer."
                assert first.context_wrapper.usage.total_tokens == 30
                second = agents.Runner.run_streamed(
                    agent, [*first.to_input_list(), {"role": "user", "content": "More"}]
                )
                events = [event.data async for event in second.stream_events() if event.type == "raw_response_event"]
                deltas = [event.delta for event in events if event.type == "response.output_text.delta"]
                assert ("".join(deltas), second.final_output) == ("Second answer.", "Second answer.")

        asyncio.run(converse())
        assert self.turns(exchanges[-1])[-2:] == [("assistant", "First answer."), ("user", "More")]

    def test_responses_continue_from_a_previous_response(self):
        exchanges = self.script("azure", Reply("One."), Reply("Two."), Reply("Three."))
        raw = self.client.responses.with_raw_response.create(model="azure", input="First")
        first = Response.model_validate_json(raw.http_response.text, strict=True, extra="forbid")
        assert (first.output_text, first.status, first.usage.total_tokens) == ("One.", "completed", 15)
        with self.client.responses.stream(model="azure", input="Second", previous_response_id=first.id) as stream:
            second = stream.get_final_response()
        assert (second.output_text, second.previous_response_id) == ("Two.", first.id)
        third = self.client.responses.create(model="azure", input="Third", previous_response_id=second.id)
        assert third.output_text == "Three."
        texts = ["First", "One.", "Second", "Two.", "Third"]
        assert self.turns(exchanges[-1]) == list(zip(["user", "assistant"] * 3, texts, strict=False))
        with pytest.raises(openai.NotFoundError):
            self.client.responses.create(model="azure", input="Fourth", previous_response_id="missing")

    def test_response_events_match_the_sdk_types(self):
        self.script("azure", Reply("An answer."))
        adapter = pydantic.TypeAdapter(ResponseStreamEvent)
        events = []
        for name, data in self.cluster.post_events(
            "/v1/responses", {"model": "azure", "input": "Hello", "stream": True}
        ):
            events.append(adapter.validate_python(data, extra="forbid"))
            assert (events[-1].type, events[-1].sequence_number) == (name, len(events) - 1)
        assert (list(dict.fromkeys(event.type.removeprefix("response.") for event in events)) == [
                "created", "in_progress", "output_item.added", "content_part.added", "output_text.delta",
                "output_text.done", "content_part.done", "output_item.done", "completed",
            ])  # fmt: skip
        assert events[-1].response.output_text == "An answer."

    @pytest.mark.parametrize("is_streamed", [False, True])
    def test_failed_response_raises_an_error(self, is_streamed):
        self.script("azure", Reply(status=403))
        with pytest.raises(openai.APIError) as caught:
            list(self.client.responses.create(model="azure", input="Hello", stream=is_streamed))
        assert "403" in caught.value.message

    def test_unknown_route_is_reported_in_openais_format(self):
        with pytest.raises(openai.NotFoundError) as caught:
            self.client.embeddings.create(model="azure", input="Hello")
        assert "/v1/embeddings" in caught.value.body["message"]
        assert "/v1/embeddings" in str(caught.value)

    def test_requests_of_open_webui(self):
        """Open WebUI sends its own tools and parameters with each chat, and then asks for a title."""
        assert "azure" in [model.id for model in self.client.models.list()]
        exchanges = self.script("azure", Reply("A dot."), Reply('{"title": "Dots"}'))
        tool = {"name": "get_current_timestamp", "parameters": {"type": "object", "properties": {}}}
        messages = [
            {"role": "system", "content": "The user's name is Ada."},
            {"role": "user", "content": "Hello"},
            {"role": "assistant", "content": "Hello, Ada."},
            {"role": "user", "content": [{"type": "text", "text": "What is this?"}, PICTURE_PARTS["chat"]]},
        ]
        stream = self.client.chat.completions.create(
            model="azure", messages=messages, tools=[{"type": "function", "function": tool}], stream=True,
            stream_options={"include_usage": True}, temperature=0.8, seed=7, user="ada", extra_body={"top_k": 40},
        )  # fmt: skip
        chunks = [ChatCompletionChunk.model_validate(chunk.to_dict(), extra="forbid") for chunk in stream]
        assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks[:-1]) == "A dot."
        assert chunks[-1].usage.total_tokens == 15
        request = exchanges[0].request
        assert contains(request, PICTURE_PARTS["chat"])
        assert {tool["function"]["name"] for tool in request["tools"]} == {"shout", "draw"}
        assert request["messages"][0] == {"role": "system", "content": INSTRUCTIONS}
        task = [{"role": "user", "content": "### Task:\nGenerate a title for this chat."}]
        body = {"model": "azure", "messages": task, "stream": False, "max_completion_tokens": 1_000}
        title = ChatCompletion.model_validate(self.cluster.post("/v1/chat/completions", body), extra="forbid")
        assert title.choices[0].message.content == '{"title": "Dots"}'


class TestCommands(ScriptedCase):
    @pytest.fixture(autouse=True)
    def attach_folder(self, tmp_path):
        self.folder = tmp_path

    def doctor(self, settings, agent_files=None):
        write_agent_files(self.folder, agent_files or {})
        return self.cluster.run("doctor", *options(settings), cwd=self.folder)

    def test_doctor_makes_a_round_trip_with_each_model(self):
        settings = {}
        for name, provider in PROVIDERS.items():
            call = Reply("", [("get_door_code", {"door": "front"})], "I need the tool.")
            self.script(name, call, Reply("The code is 7301."))
            settings |= provider.settings(name)
        status, output = self.doctor(settings)
        assert status == 0, output
        for name in PROVIDERS:
            assert re.search(rf"(?m)^ok +The model {name} .* calls tools", output)

    def test_doctor_reports_a_model_without_tools_and_a_wrong_key(self):
        self.script("azure", Reply("I cannot know that."))
        key = "sk-wrong-4c1d7a90b2e6"
        status, output = self.doctor(
            PROVIDERS["azure"].settings("simple") | PROVIDERS["anthropic"].settings("locked", key=key)
        )
        assert status == 1, output
        assert re.search(r"(?m)^error +The model simple .* did not call the tool", output)
        assert re.search(r"(?m)^error +The model locked .*401.*\n.*key", output)
        assert key not in output

    def test_doctor_checks_a_model_once_and_reports_a_missing_price(self):
        self.script("azure", Reply("I cannot know that."))
        agent = "instructions: Help.\nmodel: simple\nlimits:\n  maxCost: 0.5"
        _, output = self.doctor(PROVIDERS["azure"].settings("simple"), {"thrifty": agent})
        assert output.count("The model simple ") == 1, output
        assert re.search(r"(?m)^warn\w* +The agent thrifty has a cost limit", output)


@pytest.mark.parametrize(
    ("mistake", "line", "message"),
    [
        pytest.param("tools:\n  - mcp: pictures\n    olny: [draw]", 5, '"olny" is unknown', id="key"),
        pytest.param("limits:\n  maxTurns: many", 4, '"maxTurns" must be', id="value"),
        pytest.param("description: one: two", 3, "not valid YAML", id="syntax"),
    ],
)
def test_mistake_in_an_agent_file_is_reported_with_its_line(tmp_path, mistake, line, message):
    write_agent_files(tmp_path, {"helper": f"instructions: Help.\n{mistake}"})
    status, output = run("up", "--ports", "auto", *ONE_OF_EACH, cwd=tmp_path)
    assert status != 0, output
    assert re.search(rf"agents/helper\.yaml:{line}: .*{message}", output)
