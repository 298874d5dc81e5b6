"""Tests agents from YAML files with each provider API, OpenAI's clients with a gateway, and the model check of doctor.

Every request that reaches a provider is validated against the request types in that provider's SDK.
"""

import asyncio
import base64
import copy
import json
import os
import pathlib
import sys
import tempfile
import time
import unittest
import urllib.request
import uuid

import agents
import openai
import pydantic
import request_types
from openai.types.chat import ChatCompletion, ChatCompletionChunk
from openai.types.responses import Response, ResponseStreamEvent
from picture_server import PICTURE
from running import ONE_OF_EACH, ROOT, Cluster, options, run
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

cluster = None


def make_folder(files):
    """Returns a temporary working directory whose folder `agents` has the given files."""
    folder = pathlib.Path(unittest.enterModuleContext(tempfile.TemporaryDirectory()))
    (folder / "agents").mkdir()
    for name, text in files.items():
        (folder / "agents" / f"{name}.yaml").write_text(text)
    return folder


def setUpModule():
    global cluster
    for name in [name for name in os.environ if name.startswith(("OPENAI_", "ANTHROPIC_"))]:
        del os.environ[name]
    os.environ["OPENAI_AGENTS_DISABLE_TRACING"] = "1"
    settings = {"agent.mcp.pictures": f"{sys.executable} {ROOT}/Tests/System/picture_server.py"}
    models = {f"{first}-{second}": f"{first}\nfallbacks: [{second}]" for first, second in FALLBACKS}
    for name, provider in PROVIDERS.items():
        settings |= provider.settings(name, reasoning="medium")
        settings |= provider.settings(f"hasty-{name}", **{"timeout.idle": "1s"})
        models |= {name: name, f"hasty-{name}": f"hasty-{name}"}
    files = {
        name: f"name: {name}\ninstructions: {INSTRUCTIONS}\nmodel: {model}\ntools:\n  - mcp: pictures\n"
        for name, model in models.items()
    }
    cluster = Cluster(*ONE_OF_EACH, *options(settings), cwd=make_folder(files))
    unittest.addModuleCleanup(cluster.stop)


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


class ScriptedTestCase(unittest.TestCase):
    maxDiff = None

    def script(self, name, *replies):
        """Sets a provider's next replies, and returns the list in which it will record their exchanges."""
        provider = PROVIDERS[name]
        provider.replies.clear()
        provider.replies.extend(replies)
        provider.exchanges = []
        self.addCleanup(self.check_requests, name, provider.exchanges, len(replies))
        return provider.exchanges

    def check_requests(self, name, exchanges, count):
        api = PROVIDERS[name].api
        for exchange in exchanges:
            request = exchange.request
            request_types.check(api.name, without_extensions(request) if name == "compatible" else request)
            calls = api.call_ids(request)
            self.assertEqual([call for call, _ in api.results(request)], calls, "Each call needs one result.")
            self.assertEqual(len(set(calls)), len(calls), "The ids of calls must be unique.")
        self.assertEqual(len(exchanges), count, f"The number of requests to {name} differs from the script.")

    def ask(self, agent, text, is_streamed=True, conversation=None, attachments=()):
        """Returns an agent's answer. A worker streams from the model only while a client is listening."""
        if is_streamed:
            body = {"agent": agent, "text": text, "attachments": attachments}
            name, data = cluster.post_events(f"/v1/conversations/{conversation or uuid.uuid4()}", body)[-1]
            self.assertEqual(name, "answer", data)
            return data["text"]
        started = cluster.post("/v1/workflows", {"workflow": "conversation", "input": {"agent": agent, "input": text}})
        workflow = cluster.get(f"/v1/workflows/{started['workflowId']}?wait=60s")
        self.assertEqual(workflow["status"], "completed", workflow)
        return workflow["result"]["output"]


class RequestTypeTests(unittest.TestCase):
    def test_mistakes_in_nested_lists_are_found(self):
        for api, history, kind in [
            ("responses", "input", "input_text"), ("chat", "messages", "text"), ("messages", "messages", "text"),
        ]:  # fmt: skip
            part = {"type": kind, "text": "Hello"}
            body = {"model": "script", history: [{"role": "user", "content": [part]}]}
            body |= {"max_tokens": 1} if api == "messages" else {}
            request_types.check(api, body)
            for mistake in ({"text": 1}, {"text": "Hello", "unknown": 1}):
                part.update(mistake)
                with self.subTest(api, **mistake), self.assertRaises(pydantic.ValidationError):
                    request_types.check(api, body)


class ProviderTests(ScriptedTestCase):
    def upload(self, data, media_type, name):
        request = urllib.request.Request(f"{cluster.gateway}/v1/blobs?name={name}", data, {"Content-Type": media_type})
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)["id"]

    def test_tool_loop_returns_reasoning_unchanged_and_in_order(self):
        for name, provider in PROVIDERS.items():
            for is_streamed in (False, True):
                with self.subTest(name, is_streamed=is_streamed):
                    exchanges = self.script(
                        name,
                        Reply("Let me see.", [shout("one"), shout("two")], 'I need "two" calls.\n'),
                        Reply("", [shout("três")], " One more, naïvely. "),
                        Reply("All done.", reasoning="That is enough."),
                    )
                    self.assertEqual(self.ask(name, "Shout.", is_streamed), "All done.")
                    repeated = []
                    for exchange in exchanges:
                        self.assertEqual(bool(exchange.request.get("stream")), is_streamed)
                        self.assertIn(INSTRUCTIONS, json.dumps(exchange.request))
                        self.assertEqual(provider.api.model_items(exchange.request), repeated)
                        repeated += exchange.output
                    results = [content for _, content in provider.api.results(exchanges[-1].request)]
                    self.assertEqual(results, ["ONE", "TWO", "TRÊS"])

    def test_reasoning_is_requested_and_is_streamed_only_on_request(self):
        for name, setting in {
            "openai": {"effort": "medium"},
            "compatible": {"reasoning_effort": "medium"},
            "anthropic": {"type": "enabled"},
        }.items():
            for is_wanted in (False, True):
                with self.subTest(name, is_wanted=is_wanted):
                    reply = Reply("The answer.", reasoning="A private thought.")
                    exchanges = self.script(name, reply)
                    body = {"agent": name, "text": "Think.", "reasoning": is_wanted}
                    events = cluster.post_events(f"/v1/conversations/{uuid.uuid4()}", body)
                    self.assertTrue(contains(exchanges[0].request, setting))
                    for kind, expected in {"text": reply.text, "reasoning": reply.reasoning * is_wanted}.items():
                        self.assertEqual("".join(data["text"] for event, data in events if event == kind), expected)
                    self.assertEqual("private" in json.dumps(events), is_wanted)
                    self.assertNotIn(reply.seal, json.dumps(events))

    def test_image_and_pdf_attachments(self):
        blobs = [self.upload(PICTURE, "image/png", "dot.png"), self.upload(PDF, "application/pdf", "terms.pdf")]
        for name, provider in PROVIDERS.items():
            with self.subTest(name):
                exchanges = self.script(name, Reply(calls=[shout("dot")]), Reply("A dot."))
                self.assertEqual(self.ask(name, "What are these?", attachments=blobs), "A dot.")
                for exchange in exchanges:
                    self.assertTrue(contains(exchange.request, PICTURE_PARTS[provider.api.name]), exchange.request)
                    # An unknown server is not assumed to read documents. Its model is told the file's name instead.
                    self.assertEqual(contains(exchange.request, PDF_PARTS[provider.api.name]), name != "compatible")
                    self.assertIn("terms.pdf", json.dumps(exchange.request))

    def test_image_from_an_mcp_tool(self):
        for name, provider in PROVIDERS.items():
            for is_streamed in (False, True):
                with self.subTest(name, is_streamed=is_streamed):
                    exchanges = self.script(name, Reply(calls=[("draw", {}), shout("dot")]), Reply("A dot."))
                    self.assertEqual(self.ask(name, "Draw.", is_streamed), "A dot.")
                    request = exchanges[1].request
                    # Chat Completions allows images only in user messages.
                    is_chat = provider.api.name == "chat"
                    place = request["messages"][-1] if is_chat else provider.api.results(request)[0][1]
                    self.assertTrue(contains(place, PICTURE_PARTS[provider.api.name]), request)

    def test_fallback_in_a_tool_loop_keeps_reasoning_with_its_provider(self):
        for first, second in FALLBACKS:
            with self.subTest(first=first, second=second):
                agent, conversation, refusal = f"{first}-{second}", uuid.uuid4(), Reply(status=403)
                own = self.script(
                    first, Reply("", [shout("one")], "First thought."), refusal, refusal, Reply("Back again.")
                )
                other = self.script(second, Reply("", [shout("two")], "Second thought."), Reply("Taken over."))
                self.assertEqual(self.ask(agent, "Shout.", conversation=conversation), "Taken over.")
                self.assertEqual(self.ask(agent, "And now?", conversation=conversation), "Back again.")
                for name, exchanges, foreign in ((first, own, other[0].reply), (second, other, own[0].reply)):
                    api, last, output = PROVIDERS[name].api, exchanges[-1].request, exchanges[0].output
                    self.assertEqual([content for _, content in api.results(last)], ["ONE", "TWO"])
                    items = api.model_items(last)
                    self.assertEqual(items[: len(output)] if name == first else items[-len(output) :], output)
                    sent = json.dumps([exchange.request for exchange in exchanges])
                    self.assertNotIn(foreign.seal, sent)
                    self.assertNotIn(foreign.reasoning, sent)
                if second == "anthropic":
                    # Anthropic rejects thinking in a tool loop that does not start with its own thinking block.
                    self.assertNotIn("thinking", other[0].request)

    def test_stalled_stream_is_retried_after_the_idle_timeout(self):
        for name in ("openai", "azure", "anthropic"):
            with self.subTest(name):
                self.script(name, Reply("Half of an answer", stalls=True), Reply("A whole answer."))
                started = time.monotonic()
                self.assertEqual(self.ask(f"hasty-{name}", "Speak."), "A whole answer.")
                # The default idle timeouts are at least one minute.
                self.assertTrue(1 <= time.monotonic() - started < 30)


class ClientTests(ScriptedTestCase):
    def setUp(self):
        self.address = {"base_url": cluster.gateway + "/v1", "api_key": "any", "max_retries": 0, "timeout": 60}
        self.client = self.enterContext(openai.OpenAI(**self.address))

    def turns(self, exchange):
        return [(message["role"], message["content"]) for message in exchange.request["messages"][1:]]

    def test_agents_sdk_with_default_settings(self):
        exchanges = self.script("azure", Reply(calls=[shout("one")]), Reply("First answer."), Reply("Second answer."))

        async def converse():
            async with openai.AsyncOpenAI(**self.address) as client:
                agents.set_default_openai_client(client, use_for_tracing=False)
                agent = agents.Agent(name="Assistant", instructions="Be brief.", model="azure")
                first = await agents.Runner.run(agent, "Hello")
                self.assertEqual(first.final_output, "First answer.")
                self.assertEqual(first.context_wrapper.usage.total_tokens, 30)
                second = agents.Runner.run_streamed(
                    agent, [*first.to_input_list(), {"role": "user", "content": "More"}]
                )
                events = [event.data async for event in second.stream_events() if event.type == "raw_response_event"]
                deltas = [event.delta for event in events if event.type == "response.output_text.delta"]
                self.assertEqual(("".join(deltas), second.final_output), ("Second answer.", "Second answer."))

        asyncio.run(converse())
        self.assertEqual(self.turns(exchanges[-1])[-2:], [("assistant", "First answer."), ("user", "More")])

    def test_responses_continue_from_a_previous_response(self):
        exchanges = self.script("azure", Reply("One."), Reply("Two."), Reply("Three."))
        raw = self.client.responses.with_raw_response.create(model="azure", input="First")
        first = Response.model_validate_json(raw.http_response.text, strict=True, extra="forbid")
        self.assertEqual((first.output_text, first.status, first.usage.total_tokens), ("One.", "completed", 15))
        with self.client.responses.stream(model="azure", input="Second", previous_response_id=first.id) as stream:
            second = stream.get_final_response()
        self.assertEqual((second.output_text, second.previous_response_id), ("Two.", first.id))
        third = self.client.responses.create(model="azure", input="Third", previous_response_id=second.id)
        self.assertEqual(third.output_text, "Three.")
        texts = ["First", "One.", "Second", "Two.", "Third"]
        self.assertEqual(self.turns(exchanges[-1]), list(zip(["user", "assistant"] * 3, texts, strict=False)))
        with self.assertRaises(openai.NotFoundError):
            self.client.responses.create(model="azure", input="Fourth", previous_response_id="missing")

    def test_response_events_match_the_sdk_types(self):
        self.script("azure", Reply("An answer."))
        adapter = pydantic.TypeAdapter(ResponseStreamEvent)
        events = []
        for name, data in cluster.post_events("/v1/responses", {"model": "azure", "input": "Hello", "stream": True}):
            events.append(adapter.validate_python(data, extra="forbid"))
            self.assertEqual((events[-1].type, events[-1].sequence_number), (name, len(events) - 1))
        self.assertEqual(
            list(dict.fromkeys(event.type.removeprefix("response.") for event in events)),
            [
                "created", "in_progress", "output_item.added", "content_part.added", "output_text.delta",
                "output_text.done", "content_part.done", "output_item.done", "completed",
            ],
        )  # fmt: skip
        self.assertEqual(events[-1].response.output_text, "An answer.")

    def test_failed_response_raises_an_error(self):
        for is_streamed in (False, True):
            with self.subTest(is_streamed=is_streamed), self.assertRaises(openai.APIError) as caught:
                self.script("azure", Reply(status=403))
                list(self.client.responses.create(model="azure", input="Hello", stream=is_streamed))
            self.assertIn("403", caught.exception.message)

    def test_unknown_route_is_reported_in_openais_format(self):
        with self.assertRaises(openai.NotFoundError) as caught:
            self.client.embeddings.create(model="azure", input="Hello")
        self.assertIn("/v1/embeddings", caught.exception.body["message"])
        self.assertIn("/v1/embeddings", str(caught.exception))

    def test_requests_of_open_webui(self):
        """Open WebUI sends its own tools and parameters with each chat, and then asks for a title."""
        self.assertIn("azure", [model.id for model in self.client.models.list()])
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
        self.assertEqual("".join(chunk.choices[0].delta.content or "" for chunk in chunks[:-1]), "A dot.")
        self.assertEqual(chunks[-1].usage.total_tokens, 15)
        request = exchanges[0].request
        self.assertTrue(contains(request, PICTURE_PARTS["chat"]))
        self.assertEqual({tool["function"]["name"] for tool in request["tools"]}, {"shout", "draw"})
        self.assertEqual(request["messages"][0], {"role": "system", "content": INSTRUCTIONS})
        task = [{"role": "user", "content": "### Task:\nGenerate a title for this chat."}]
        body = {"model": "azure", "messages": task, "stream": False, "max_completion_tokens": 1_000}
        title = ChatCompletion.model_validate(cluster.post("/v1/chat/completions", body), extra="forbid")
        self.assertEqual(title.choices[0].message.content, '{"title": "Dots"}')


class CommandTests(ScriptedTestCase):
    def doctor(self, settings, agents=None):
        return run("doctor", "--data-dir", str(cluster.folder), *options(settings), cwd=make_folder(agents or {}))

    def test_doctor_makes_a_round_trip_with_each_model(self):
        settings = {}
        for name, provider in PROVIDERS.items():
            call = Reply("", [("get_door_code", {"door": "front"})], "I need the tool.")
            self.script(name, call, Reply("The code is 7301."))
            settings |= provider.settings(name)
        status, output = self.doctor(settings)
        self.assertEqual(status, 0, output)
        for name in PROVIDERS:
            self.assertRegex(output, rf"(?m)^ok +The model {name} .* calls tools")

    def test_doctor_reports_a_model_without_tools_and_a_wrong_key(self):
        self.script("azure", Reply("I cannot know that."))
        key = "sk-wrong-4c1d7a90b2e6"
        status, output = self.doctor(
            PROVIDERS["azure"].settings("simple") | PROVIDERS["anthropic"].settings("locked", key=key)
        )
        self.assertEqual(status, 1, output)
        self.assertRegex(output, r"(?m)^error +The model simple .* did not call the tool")
        self.assertRegex(output, r"(?m)^error +The model locked .*401.*\n.*key")
        self.assertNotIn(key, output)

    def test_doctor_checks_a_model_once_and_reports_a_missing_price(self):
        self.script("azure", Reply("I cannot know that."))
        agent = "name: thrifty\ninstructions: Help.\nmodel: simple\nlimits:\n  maxCost: 0.5\n"
        _, output = self.doctor(PROVIDERS["azure"].settings("simple"), {"thrifty": agent})
        self.assertEqual(output.count("The model simple "), 1, output)
        self.assertRegex(output, r"(?m)^warn\w* +The agent thrifty has a cost limit")

    def test_mistake_in_an_agent_file_is_reported_with_its_line(self):
        for mistake, line, message in [
            ("tools:\n  - mcp: pictures\n    olny: [draw]\n", 5, '"olny" is unknown'),
            ("limits:\n  maxTurns: many\n", 4, '"maxTurns" must be'),
            ("description: one: two\n", 3, "not valid YAML"),
        ]:
            with self.subTest(message):
                folder = make_folder({"helper": f"name: helper\ninstructions: Help.\n{mistake}"})
                status, output = run("up", "--ports", "auto", *ONE_OF_EACH, cwd=folder)
                self.assertNotEqual(status, 0, output)
                self.assertRegex(output, rf"agents/helper\.yaml:{line}: .*{message}")


if __name__ == "__main__":
    unittest.main()
