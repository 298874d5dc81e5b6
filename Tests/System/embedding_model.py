"""A scripted model server that also implements OpenAI's embeddings API."""

import contextlib
import hashlib
import json
import re

import scripted_model


def vector(text, dimensions):
    """Returns a hashed bag of words, so that texts with the same words have similar vectors."""
    components = [0.0] * dimensions
    for word in re.findall(r"\w+", text.lower()):
        components[int.from_bytes(hashlib.sha256(word.encode()).digest()) % dimensions] += 1
    return components


class Model(scripted_model.Model):
    """Returns embeddings in reverse order, so that a client must use their `index`."""

    dimensions = 256

    def do_POST(self):
        length = int(self.headers["Content-Length"])
        data = self.rfile.read(length)
        # The tests kill workers while they send requests and while they wait for responses.
        with contextlib.suppress(OSError):
            if len(data) == length:
                return (self.embed if self.path.endswith("/embeddings") else self.chat)(json.loads(data))
        self.close_connection = True

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def chat(self, body):
        self.answer(body, *self.script(body["messages"]))

    def embed(self, body):
        data = [{"index": n, "embedding": vector(text, self.dimensions)} for n, text in enumerate(body["input"])]
        tokens = sum(len(text.split()) for text in body["input"])
        usage = {"prompt_tokens": tokens, "total_tokens": tokens}
        self.reply(json.dumps({"model": body["model"], "data": data[::-1], "usage": usage}).encode())
