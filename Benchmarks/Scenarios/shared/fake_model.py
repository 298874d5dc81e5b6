"""A fake model server for the scenarios with agents, and a client that asks an agent a question.

The server implements OpenAI's chat completions API, with and without streaming. It replies to TOOL_QUESTION with a call
to the support desk's `lookUpOrder` tool. It replies to every other message, including a tool result, with text.
"""

import asyncio
import json
import secrets
import socket
import threading

import aiohttp
from aiohttp import web

TOOL_QUESTION = "Has order 42 been refunded?"
USAGE = {"prompt_tokens": 50, "completion_tokens": 50, "total_tokens": 100}


class FakeModel:
    """Serves a model for the duration of a `with` block.

    Each reply takes `latency` seconds, and each text reply has `characters` random characters. The server has its own
    thread, so that it keeps responding while the caller waits for a cluster to stop.
    """

    def __init__(self, latency=0.0, characters=200):
        self.latency, self.characters = latency, characters
        self.active_calls = self.peak_calls = 0

    def __enter__(self):
        listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}/v1"
        application = web.Application(client_max_size=64 * 2**20)
        application.router.add_post("/v1/chat/completions", self._complete)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._runner = web.AppRunner(application, access_log=None, handler_cancellation=True)
        self._run(self._runner.setup())
        self._run(web.SockSite(self._runner, listener, backlog=10_000).start())
        return self

    def __exit__(self, *_):
        self._run(self._runner.cleanup())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @property
    def environment(self):
        """The environment variables that make Orchestra or the LangGraph peer use this model."""
        return {"OPENAI_BASE_URL": self.url, "OPENAI_MODEL": "fake", "OPENAI_API_KEY": "unused"}

    def _run(self, coroutine):
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _complete(self, request):
        query = await request.json()
        self.active_calls += 1
        self.peak_calls = max(self.peak_calls, self.active_calls)
        try:
            await asyncio.sleep(self.latency)
        finally:
            self.active_calls -= 1
        reply = self._reply_to(query["messages"][-1])
        finish = {"finish_reason": "tool_calls" if "tool_calls" in reply else "stop"}
        common = {"id": secrets.token_hex(8), "created": 0, "model": "fake"}

        def encode(kind, choice, **fields):
            return json.dumps(common | {"object": kind, "choices": [{"index": 0} | choice]} | fields)

        if not query.get("stream"):
            return web.json_response(text=encode("chat.completion", {"message": reply} | finish, usage=USAGE))
        events = (
            encode("chat.completion.chunk", {"delta": reply}),
            encode("chat.completion.chunk", {"delta": {}} | finish, usage=USAGE),
            "[DONE]",
        )
        return web.Response(text="".join(f"data: {event}\n\n" for event in events), content_type="text/event-stream")

    def _reply_to(self, message):
        if message["role"] == "user" and TOOL_QUESTION in str(message["content"]):
            function = {"name": "lookUpOrder", "arguments": json.dumps({"order": "42"})}
            call = {"index": 0, "id": f"call_{secrets.token_hex(8)}", "type": "function", "function": function}
            return {"role": "assistant", "content": None, "tool_calls": [call]}
        return {"role": "assistant", "content": secrets.token_hex(self.characters // 2)}


async def raise_with_body(response):
    """Raises an error for a failed response. The error's message is the body, which explains the failure."""
    if not response.ok:
        body = await response.text()
        raise aiohttp.ClientResponseError(response.request_info, (), status=response.status, message=body[:500])


def http_client(key=None):
    """Returns an HTTP client without a connection limit. It sends the API key, if any, and times out after 15 min."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0),
        timeout=aiohttp.ClientTimeout(total=15 * 60),
        headers={"Authorization": f"Bearer {key}"} if key else None,
        raise_for_status=raise_with_body,
    )


async def ask(client, url, question):
    """Starts a conversation with the `desk` agent at a base URL, and waits for the answer.

    Raises `aiohttp.ClientError` or `TimeoutError` if the request fails.
    """
    body = {"model": "desk", "messages": [{"role": "user", "content": question}]}
    async with client.post(f"{url}/v1/chat/completions", json=body) as response:
        await response.read()
