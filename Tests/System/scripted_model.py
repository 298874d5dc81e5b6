"""A scripted model server that implements OpenAI's chat completions API, and Anthropic's API at `/v1/messages`.

The last user message selects the response:

    say 20                Responds with 20 words.
    count x, raise x 5    Calls the tool `count` or `raise`.
    use NAME {…}          Calls the named tool with the given arguments.
    break off             Ends the stream partway through, on the first request only.
"""

import functools
import http.server
import json
import threading
import time

PAUSE = 0.02


class Model(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Nagle's algorithm would delay the body by up to 40 ms, until the client acknowledges the headers.
    disable_nagle_algorithm = True
    # The request bodies, their arrival times, and the time at which each word was sent.
    requests = []
    times = []
    words = []
    isBroken = False

    def log_message(self, *_):
        pass

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        Model.requests.append(body)
        Model.times.append(time.monotonic())
        if self.path == "/v1/messages":
            return self.answer_as_anthropic(body)
        try:
            self.answer(body, *self.script(body["messages"]))
        except OSError:
            # The client was killed or has disconnected.
            self.close_connection = True

    def script(self, messages):
        """Returns the words of the response and its tool call, if any."""
        last = messages[-1]
        if last["role"] == "tool":
            return f"The tool says {last['content']}.".split(), None
        verb, *rest = last["content"].split()
        if verb in ("count", "raise"):
            arguments = dict(zip(("counter", "amount"), rest[:1] + [int(n) for n in rest[1:]], strict=False))
            return "Let me see.".split(), {"name": verb, "arguments": json.dumps(arguments)}
        if verb == "use":
            return [], {"name": rest[0], "arguments": " ".join(rest[1:])}
        if verb == "break":
            return [f"word{number}" for number in range(10)], None
        if verb == "say":
            return [f"word{number}" for number in range(int(rest[0]))], None
        return [f"You said {last['content']}; {len(messages) - 1} messages."], None

    def answer(self, body, words, function):
        isBroken = body["messages"][-1]["content"] == "break off" and not Model.isBroken
        Model.isBroken = Model.isBroken or isBroken
        call = function and {"id": "call-1", "type": "function", "function": function}
        reason = "tool_calls" if call else "stop"
        usage = {"prompt_tokens": 10, "completion_tokens": len(words), "total_tokens": 10 + len(words)}
        if not body.get("stream"):
            message = {"role": "assistant", "content": " ".join(words)} | ({"tool_calls": [call]} if call else {})
            choice = {"index": 0, "message": message, "finish_reason": reason}
            return self.reply(json.dumps({"model": "script", "choices": [choice], "usage": usage}).encode())
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        self.close_connection = True
        for number, word in enumerate(words):
            Model.words.append(time.monotonic())
            self.piece({"content": word if number == 0 else f" {word}"})
            if isBroken and number == 5:
                return None
            time.sleep(PAUSE)
        if call:
            self.piece({"tool_calls": [{"index": 0} | call]})
        self.piece({}, reason)
        self.event({"model": "script", "choices": [], "usage": usage})
        self.wfile.write(b"data: [DONE]\n\n")

    def answer_as_anthropic(self, body):
        check(body)
        messages = []
        for message in body["messages"]:
            block = message["content"][-1]
            isResult = block["type"] == "tool_result"
            text = block["content"] if isResult else block.get("text", "")
            messages.append({"role": "tool" if isResult else message["role"], "content": text})
        words, function = self.script([{"role": "system"}, *messages])
        content = [{"type": "text", "text": " ".join(words)}] if words else []
        if function:
            arguments = json.loads(function["arguments"])
            content.append({"type": "tool_use", "id": "toolu_1", "name": function["name"], "input": arguments})
        answer = {
            "id": "msg_1", "type": "message", "role": "assistant", "model": "claude-script", "content": content,
            "stop_reason": "tool_use" if function else "end_turn", "stop_sequence": None,
            "usage": {"input_tokens": 10, "output_tokens": len(words)},
        }  # fmt: skip
        return self.reply(json.dumps(answer).encode())

    def piece(self, delta, reason=None):
        self.event({"model": "script", "choices": [{"index": 0, "delta": delta, "finish_reason": reason}]})

    def event(self, data):
        self.wfile.write(f"data: {json.dumps(data)}\n\n".encode())
        self.wfile.flush()

    def reply(self, body):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def check(body):
    """Raises an error unless the request matches the types in Anthropic's SDK."""
    validator("Streaming" if body.get("stream") else "NonStreaming").validate(body)


@functools.cache
def validator(kind):
    import jsonschema
    import pydantic
    from anthropic.types import message_create_params

    # Pydantic validates iterables lazily, so validate against the JSON schema instead.
    schema = pydantic.TypeAdapter(getattr(message_create_params, f"MessageCreateParams{kind}")).json_schema()
    return jsonschema.validators.validator_for(schema)(schema)


def serve(handler=Model):
    """Starts the server in a background thread and returns its URL."""

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 512

    server = Server(("127.0.0.1", 0), handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"
