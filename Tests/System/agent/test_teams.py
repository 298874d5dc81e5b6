"""Teams that agent files declare: their transcripts, memories and limits under chaos, and the ways to reach them."""

import asyncio
import collections
import concurrent.futures
import itertools
import json
import re
import threading
import time
import urllib.request

import embedding_model
import httpx2
import mcp
import openai
import pytest
from channels import READ, ChannelCase, is_answer
from discord_server import DiscordServer
from mcp.client.streamable_http import streamable_http_client
from running import eventually

MEMBERS = ["ann", "bob", "cyd"]
SPENDERS = [f"spender{number}" for number in range(4)]
RUNBOOKS = {"ann": "apples", "bob": "bananas", "cyd": "cherries"}
TEAMS = {
    "relay": "team: sequential\nmembers: [ann, bob, cyd]",
    "panel": "team: concurrent\nmembers: [ann, bob]\nsummarizer: cyd",
    "debate": "team: groupChat\nmembers: [ann, bob, cyd]\nspeaker: model",
    "project": "team: planAndExecute\nmembers: [ann, bob, cyd]\nbudget: {limit: 1000}\nlimits: {maxTokens: 1000000}",
}
SPEAKERS = {
    "relay": MEMBERS,
    "panel": MEMBERS,
    "debate": ["cyd", "ann", "bob"],
    "project": ["project.manager", *MEMBERS],
}
# Every token costs one millionth, so the budget is a number of tokens.
BUDGET_TOKENS, MAX_TOKENS = 100_000, 10_000
FILES = {
    **TEAMS,
    **{name: f"instructions: I am {name}.\nmemory: user\ntools:\n  - knowledge: runbooks" for name in MEMBERS},
    **{name: f"instructions: I am {name}." for name in SPENDERS},
    "thrifty": f"team: sequential\nmembers: {SPENDERS}\nbudget: {{limit: {BUDGET_TOKENS / 1e6}}}",
    "capped": f"team: sequential\nmembers: {SPENDERS}\nlimits: {{maxTokens: {MAX_TOKENS}}}",
}
SETTINGS = {"agent.embedding.model": "embedder", "agent.prices": "script=1/1,embedder=1/0"}


def run_of(request):
    return re.search(r"run-[\w-]+", json.dumps(request["messages"]))[0]


def statement(member, run):
    return f"{member} on {run}: see [{member}.md:1]"


class Model(embedding_model.Model):
    """Plays every agent. Each task names its run as `run-NAME`, and a response depends only on the request.

    The exception is the text of a memory, which differs between attempts. The memory ignores a text that it already
    has, and that would hide a tool call that ran for a response that was never journaled.
    """

    attempts = itertools.count()

    def chat(self, body):
        system, prompt, run = body["messages"][0]["content"], json.dumps(body["messages"][1:]), run_of(body)
        if "You moderate" in system:
            speaker = next((name for name in SPEAKERS["debate"] if f"{name} on {run}" not in prompt), "FINISHED")
            return self.respond(body, speaker)
        if "You manage" in system:
            return self.respond(body, json.dumps(self.plan(run, body["messages"][-1]["content"])))
        name = re.search(r"I am (\w+)", system)[1]
        results = " ".join(message["content"] for message in body["messages"] if message["role"] == "tool")
        if results:
            marker = re.search(r"\[\S+\.md:\d+\]", results)
            return self.respond(body, f"{name} on {run}: see {marker[0] if marker else results}")
        memory = {"text": f"{name} worked on {run} (attempt {next(self.attempts)})"}
        return self.respond(body, "", {"remember": memory, "search_runbooks": {"query": RUNBOOKS[name]}})

    def plan(self, run, report):
        if "is complete" in report:
            return {"tasks": [], "answer": "; ".join(re.findall(r"\w+ on run-.*", report))}
        tasks = [{"id": name, "agent": name, "instruction": f"Work on {run}.", "dependsOn": []} for name in MEMBERS]
        tasks[-1]["dependsOn"] = MEMBERS[:-1]
        return {"tasks": tasks, "answer": None}

    def respond(self, body, text, calls=None, tokens=5):
        calls = [
            {"index": n, "id": f"call-{n}", "type": "function", "function": {"name": name, "arguments": json.dumps(a)}}
            for n, (name, a) in enumerate((calls or {}).items())
        ]
        extra, reason = ({"tool_calls": calls}, "tool_calls") if calls else ({}, "stop")
        usage = {"prompt_tokens": 10, "completion_tokens": tokens, "total_tokens": 10 + tokens}
        if not body.get("stream"):
            choice = {"index": 0, "message": {"role": "assistant", "content": text} | extra, "finish_reason": reason}
            return self.reply(json.dumps({"model": "script", "choices": [choice], "usage": usage}).encode())
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        for word in re.findall(r"\s*\S+", text):
            self.piece({"content": word})
        self.piece(extra, reason)
        self.event({"model": "script", "choices": [], "usage": usage})
        self.wfile.write(b"data: [DONE]\n\n")


@pytest.mark.cluster(agent_files=FILES, settings=SETTINGS)
class TeamCase(ChannelCase):
    def add_runbooks(self):
        manager = self.user("manager", f"{READ},workflows:manage")
        documents = [{"name": f"{name}.md", "text": f"All about {topic}."} for name, topic in RUNBOOKS.items()]
        update = manager.call("POST", "/v1/knowledge/runbooks/documents", {"documents": documents})
        assert manager.finish(update["workflowId"])["status"] == "completed"


class GatedModel(Model):
    """Holds the requests beyond an allowance, so that the runs cannot finish before the faults have been injected."""

    gate = threading.Condition()
    received, allowance = 0, float("inf")
    # The run, the messages and the tokens of each request from a spender, whether or not its worker got the response.
    bills = []
    may_bill = threading.Event()

    @classmethod
    def allow(cls, count):
        with cls.gate:
            cls.allowance = count
            cls.gate.notify_all()

    def chat(self, body):
        if (run := run_of(body)).startswith(("run-thrifty", "run-capped")):
            return self.spend(body, run)
        with self.gate:
            number = GatedModel.received = GatedModel.received + 1
            self.gate.wait_for(lambda: number <= self.allowance)
        return super().chat(body)

    def spend(self, body, run):
        """Uses all the output tokens that the request permits."""
        tokens = body.get("max_tokens") or body["max_completion_tokens"]
        self.bills.append((run, json.dumps(body["messages"]), 10 + tokens))
        self.may_bill.wait()
        self.respond(body, "Spent.", tokens=tokens)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.cluster(silos=2, agents=2, model=GatedModel, shared=False)
class TestChaos(TeamCase):
    runs = [(team, f"run-{team}-{number}") for number in range(50) for team in TEAMS]
    # Each group of four runs needs 24 requests from members, 4 from the moderator and 2 from the manager.
    requests = len(runs) // 4 * 30
    faults = [("agent-1", "agent-2"), ("silo-1",), ("agent-1",), ("silo-2",), ("agent-2", "silo-1")]

    def each(self, function, runs):
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            return dict(zip((run for _, run in runs), pool.map(lambda pair: function(*pair), runs), strict=True))

    def start(self, user, prefix, runs):
        self.each(lambda team, run: user.start("conversation", {"agent": team, "input": run}, id=prefix + run), runs)

    def read(self, user, path):
        """Returns the body of a GET request, and retries while a partition has no owner."""
        return eventually(f"{path} is readable", lambda: (reply := user.send("GET", path))[0] == 200 and reply[1], 120)

    def finish(self, user, id):
        def find():
            workflow = self.read(user, f"/v1/workflows/{id}?wait=10s")
            return workflow["status"] in ("completed", "failed") and workflow

        return eventually(f"{id} has ended", find, 300)

    def transcripts(self, user, prefix):
        def transcript(_, run):
            assert self.finish(user, prefix + run)["error"] is None, run
            return self.read(user, f"/v1/conversations/{prefix}{run}")["messages"]

        return self.each(transcript, self.runs)

    def assert_memories(self, user, prefix):
        memories, query = [], ""
        while query is not None:
            page = self.read(user, f"/v1/me/memories?limit=200{query}")
            memories += page["memories"]
            query = page["next"] and f"&after={page['next']}"
        prefix = f"~{self.tenant}~{prefix}"
        assert sorted(
            [(m["text"].split(" (")[0], m["source"]["agent"], m["source"]["conversationId"]) for m in memories]
        ) == sorted([(f"{name} worked on {run}", name, prefix + run) for _, run in self.runs for name in MEMBERS])

    def inject_faults(self):
        share = self.requests // (len(self.faults) + 1)
        for number, victims in enumerate(self.faults, 1):
            # The allowance is ahead of the fault, so that the nodes are busy when they are killed.
            GatedModel.allow(number * share + share // 2)
            eventually("the teams make progress", lambda due=number * share: GatedModel.received >= due, 200)
            for name in victims:
                self.cluster.replace(name)
            GatedModel.may_bill.set()
        GatedModel.allow(float("inf"))

    def test_faults_change_no_transcript_and_exceed_no_limit(self, subtests):
        self.cleanup.callback(GatedModel.allow, float("inf"))
        self.cleanup.callback(GatedModel.may_bill.set)
        self.add_runbooks()
        ada, bea, cal = (self.user(name) for name in ("ada", "bea", "cal"))
        thrifty, capped = ([(team, f"run-{team}-{n}") for n in range(8)] for team in ("thrifty", "capped"))
        # A budget waits a minute for the reservations of killed workers. The faults come first to overlap that wait.
        began = time.monotonic()
        self.start(cal, "", thrifty + capped)
        eventually("every spender waits for a response", lambda: len(GatedModel.bills) >= len(thrifty + capped))
        GatedModel.allow(0)
        self.start(ada, "chaos-", self.runs)
        self.inject_faults()
        with_faults = self.transcripts(ada, "chaos-")
        repeated, recovered = GatedModel.received - self.requests, time.monotonic()
        self.start(bea, "calm-", self.runs)
        without_faults = self.transcripts(bea, "calm-")
        print(
            f"\n  {len(self.runs)} runs took {recovered - began:.0f} s with faults, which repeated {repeated} "
            f"requests, and {time.monotonic() - recovered:.0f} s without",
            flush=True,
        )

        with subtests.test("transcripts"):
            for team, run in self.runs:
                assert with_faults[run] == without_faults[run], run
                spoken = [message for message in with_faults[run] if "name" in message]
                assert [message["name"] for message in spoken] == SPEAKERS[team], run
                for message in spoken[-3:]:
                    assert message["content"] == statement(message["name"], run)
                    assert [c["source"] for c in message["citations"]] == [f"{message['name']}.md"]
        with subtests.test("memories"):
            self.assert_memories(ada, "chaos-")
            self.assert_memories(bea, "calm-")
        with subtests.test("budget"):
            errors = [self.finish(cal, run)["error"] for _, run in thrifty]
            assert any(errors), "The budget must run out."
            for error in filter(None, errors):
                assert "budget thrifty" in str(error)
            billed = sum(tokens for run, _, tokens in GatedModel.bills if "thrifty" in run)
            print(f"  the model served {billed} of the budget's {BUDGET_TOKENS} tokens", flush=True)
            assert billed <= BUDGET_TOKENS
            assert billed > BUDGET_TOKENS / 2
        with subtests.test("maxTokens"):
            for _, run in capped:
                assert "tokens allowed" in str(self.finish(cal, run)["error"])
                # Unlike a budget, this limit counts journaled responses, so a repeated request counts once.
                billed = sum({prompt: tokens for name, prompt, tokens in GatedModel.bills if name == run}.values())
                assert MAX_TOKENS / 2 < billed <= MAX_TOKENS, billed


class PausingModel(Model):
    """Stops after the piece that names a run with `pause` in its name, until the test resumes that run."""

    resumed = collections.defaultdict(threading.Event)

    def piece(self, delta, reason=None):
        super().piece(delta, reason)
        if run := re.search(r"run-pause-\w+", delta.get("content", "")):
            self.resumed[run[0]].wait()


@pytest.fixture(scope="module")
def discord():
    server = DiscordServer()
    yield server
    server.stop()


@pytest.fixture(scope="module")
def guild(discord):
    return discord.add_guild()


@pytest.fixture(scope="module")
def channel(discord, guild):
    return discord.add_channel(guild)


@pytest.mark.cluster(model=PausingModel)
class TestSurface(TeamCase):
    @pytest.fixture
    def cluster_options(self, channel_options, discord, guild):
        bot = {"token": discord.token, "agent": "relay", "api.url": discord.api_url}
        bot |= {"tenant": "guild", f"server.{guild}.tenant": "guild"}
        channel_options["settings"] |= {f"extension.discord.{key}": value for key, value in bot.items()}
        return channel_options

    @pytest.fixture(autouse=True)
    def connect_client(self, attach_tenant, discord, channel):
        self.discord = discord
        self.channel = channel
        # The bot has a fixed tenant, so all tests share it.
        self.tenant = "guild"
        self.add_runbooks()
        self.ada = self.user("ada")
        self.client = self.cleanup.enter_context(
            openai.OpenAI(base_url=f"{self.cluster.gateway}/v1", api_key=self.ada.key, max_retries=0, timeout=60)
        )

    def pause(self, run):
        """Returns the function that lets the model finish its responses in a run."""
        self.cleanup.callback(resume := PausingModel.resumed[run].set)
        return resume

    def ask(self, team, text, **more):
        return self.client.chat.completions.create(model=team, messages=[{"role": "user", "content": text}], **more)

    def use_mcp(self, action):
        async def use():
            async with (
                httpx2.AsyncClient(headers={"Authorization": f"Bearer {self.ada.key}"}, timeout=60) as http,
                mcp.Client(streamable_http_client(f"{self.cluster.gateway}/mcp", http_client=http)) as client,
            ):
                return await action(client)

        return asyncio.run(use())

    def follow(self, events, run, resume):
        """Reads the (name, data) events of the team `relay`, and resumes the model after the first tokens."""
        texts, calls, messages = collections.defaultdict(str), collections.defaultdict(list), []
        for name, event in events:
            if name != "member":
                continue
            if event["event"] == "text":
                texts[event["name"]] += event["data"]["text"]
                if run in texts["ann"]:
                    resume()
            elif event["event"] == "message" and "name" in event["data"] and event["data"]["role"] == "assistant":
                messages.append((event["name"], event["data"]["content"], event["data"]["citations"][0]["source"]))
            elif event["event"] == "message":
                calls[event["name"]] += [call["name"] for call in event["data"].get("toolCalls", [])]
        assert messages == [(name, statement(name, run), f"{name}.md") for name in MEMBERS]
        assert calls == {name: ["remember", "search_runbooks"] for name in MEMBERS}
        for name, text in texts.items():
            assert statement(name, run).startswith(text), text

    def test_openai_client_gets_the_answer_and_the_usage_of_all_members(self):
        answer = self.ask("relay", "run-plain")
        assert answer.choices[0].message.content == statement("cyd", "run-plain")
        assert answer.usage.completion_tokens == 30

    def test_openai_client_streams_only_the_answer(self):
        chunks = [chunk.choices[0] for chunk in self.ask("project", "run-stream", stream=True) if chunk.choices]
        expected = "; ".join(statement(name, "run-stream") for name in MEMBERS)
        assert "".join(chunk.delta.content or "" for chunk in chunks) == expected
        assert chunks[-1].finish_reason == "stop"

    def test_event_stream_has_tokens_while_a_member_generates_them(self):
        run = "run-pause-sse"
        resume, body = self.pause(run), json.dumps({"agent": "relay", "text": run}).encode()
        headers = {"Authorization": f"Bearer {self.ada.key}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.cluster.gateway}/v1/conversations/sse", body, headers)
        seen, deadline = [], time.monotonic() + 60

        def events(response):
            for line in response:
                assert time.monotonic() < deadline, seen
                field, _, value = line.decode().strip().partition(": ")
                if field == "event":
                    name = value
                elif field == "data":
                    seen.append((name, json.loads(value)))
                    yield seen[-1]

        with urllib.request.urlopen(request, timeout=60) as response:
            self.follow(events(response), run, resume)
        assert (seen[-1][0], seen[-1][1]["text"]) == ("answer", statement("cyd", run))

    def test_websocket_has_tokens_while_a_member_generates_them(self):
        run, client, chat = "run-pause-socket", self.connect(self.ada), {"conversationId": "socket", "agent": "relay"}
        resume, stream = self.pause(run), client.follow("Conversation", **chat)
        client.call("send", **chat, text=run)

        def events():
            while not is_answer(event := client.next(stream)):
                # A member's answer is a durable message here, so that a client can resume after it.
                if event["event"] == "message" and "name" in event["data"]:
                    yield "member", event | {"name": event["data"]["name"]}
                else:
                    yield event["event"], event["data"]
            assert event["data"]["content"] == statement("cyd", run)

        self.follow(events(), run, resume)

    def test_chat_command_prints_members_to_standard_error(self, tmp_path):
        (tmp_path / "cyd.md").write_text("All about cherries.")
        self.cluster.command("knowledge", "add", "runbooks", tmp_path / "cyd.md")
        done = self.cluster.execute("chat", "relay", input="run-chat\n", cwd=self.cluster.cwd)
        assert done.returncode == 0, done.stderr
        assert done.stdout.strip() == statement("cyd", "run-chat")
        for name in MEMBERS:
            assert done.stderr.count(f"[{name}] {name} on run-chat") == 1, done.stderr
            assert f"[{name}] search_runbooks" in done.stderr

    def test_mcp_client_calls_a_team(self):
        answer = self.use_mcp(lambda client: client.call_tool("debate", {"input": "run-mcp"}))
        assert (answer.content[0].text, answer.is_error) == (statement("bob", "run-mcp"), False)

    def test_discord_shows_the_working_member_and_then_the_answer(self):
        run = "run-pause-discord"
        resume = self.pause(run)
        eventually("the bot connects", lambda: self.discord.gateway.is_connected)
        thread = self.discord.say(self.channel, self.discord.add_user("ada"), f"{self.discord.mention} {run}")

        def texts():
            return [message["content"] for message in self.discord.messages(thread)]

        eventually("the thread names the member", lambda: "ann is working" in str(texts()))
        resume()
        eventually("the thread has only the answer", lambda: texts() == [statement("cyd", run)])
        assert self.discord.violations == []

    def test_helper_agents_are_unreachable(self):
        models = {model.id for model in self.client.models.list()}
        tools = {tool.name for tool in self.use_mcp(lambda client: client.list_tools()).tools}
        for names in (models, tools):
            assert set(TEAMS) <= names
            assert [name for name in names if name.endswith(("manager", "rules"))] == []
        socket = self.connect(self.ada)
        for name in ("project.manager", "debate.manager", "project.rules"):
            requests = [
                ("/v1/chat/completions", {"model": name, "messages": [{"role": "user", "content": "run-x"}]}),
                ("/v1/responses", {"model": name, "input": "run-x"}),
                ("/v1/conversations/helper", {"agent": name, "text": "run-x"}),
                ("/v1/workflows", {"workflow": "conversation", "input": {"agent": name, "input": "run-x"}}),
                ("/v1/workflows", {"workflow": name, "input": "run-x"}),
            ]
            for path, body in requests:
                assert self.ada.send("POST", path, body)[0] in (404, 422), body
            assert socket.refusal("send", conversationId="helper", agent=name, text="run-x") is not None
            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call"}
            call["params"] = {"name": name, "arguments": {"input": "run-x"}}
            assert self.ada.send("POST", "/mcp", call)[1]["error"]["code"] == -32602
