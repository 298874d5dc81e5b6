"""The operations of a gateway's OpenAPI document, and a way to call each of them.

Most operations need no entry here, because their requests are derived from the document. If the gateway refuses a
derived request, add an example to `EXAMPLES`.
"""

import contextlib
import dataclasses
import enum
import http.client
import itertools
import json
import re
import urllib.parse

from running import Response, request

# In an example, this text stands for the data that a user puts into the cluster.
TEXT = "$TEXT"
# In an example, this text stands for the URL of a webhook receiver.
RECEIVER = "$RECEIVER"


class Kept(enum.Enum):
    """What becomes of the text in a request."""

    NOWHERE = "It is not stored."
    BRIEFLY = "It is stored for some seconds, so a search for it may come too late."
    PRIVATELY = "Only its user can read it, and it is deleted with that user."
    FOR_USER = "The tenant's administrators can read it too, and it is deleted with its user."
    FOR_TENANT = "The tenant's administrators can read it too, and it is deleted with the tenant."
    BY_APPLICATION = "It is in one of the application's grains, which only the application deletes."


@dataclasses.dataclass
class Example:
    """A valid request. `path` has the values of the path's parameters."""

    body: object
    path: tuple = ()
    kept: Kept = Kept.FOR_USER


def tagged(**more):
    return {"attributes": {"note": TEXT}, **more}


def without_text(body, *path):
    return Example(body, path, Kept.NOWHERE)


MEMORY = {"text": TEXT}
WEBHOOK = {"topics": ["approval.*"], "url": f"{RECEIVER}?{TEXT}"}

# The paths name the workflows and other resources that `Resident` in test_access_matrix.py creates.
EXAMPLES = {
    "trigger": Example({"workflow": "ask-approval", "input": {"details": TEXT}}),
    "reset": without_text({"to": "approve"}, "reset"),
    "fork": Example({"from": "approve", "input": {"details": TEXT}}, ("asks",)),
    "signal": Example(TEXT, ("signalled", "go")),
    "signalWithStart": Example(
        {"workflow": "Tagged", "input": tagged(waits=True), "signal": "go", "value": TEXT}, ("both",)
    ),
    # The record of a decision belongs to the workflow, whose owner is another user.
    "decide": Example({"decision": "approve", "note": TEXT}, ("colleague/0",), Kept.FOR_TENANT),
    "chat": Example({"model": "clerk", "messages": [{"role": "user", "content": TEXT}]}),
    "responses": Example({"model": "clerk", "input": TEXT, "instructions": TEXT}),
    "sendMessage": Example({"agent": "debate", "text": TEXT}, ("team",)),
    "upload": Example(TEXT.encode()),
    "call": Example({"text": TEXT}, ("visits", "page", "Add"), Kept.BY_APPLICATION),
    "me.markRead": without_text({"through": 1}),
    "me.subscribe": Example(WEBHOOK, (), Kept.PRIVATELY),
    "me.rotateSecret": without_text({"overlapSeconds": 0}, "$SUBSCRIPTION"),
    "group.markRead": without_text({"through": 1}, "lead"),
    "group.subscribe": Example(WEBHOOK, ("lead",), Kept.PRIVATELY),
    "group.rotateSecret": without_text({"overlapSeconds": 0}, "lead", "$GROUP_SUBSCRIPTION"),
    "me.remember": Example(MEMORY, (), Kept.PRIVATELY),
    "me.editMemory": Example(MEMORY, ("$MEMORY",), Kept.PRIVATELY),
    "tenant.editMemory": Example(MEMORY, ("$TENANT_MEMORY",)),
    "agent.remember": Example(MEMORY, ("clerk",)),
    "agent.editMemory": Example(MEMORY, ("clerk", "$AGENT_MEMORY")),
    "knowledge.add": Example(
        {"documents": [{"name": "note.md", "text": f"A note: {TEXT}"}]}, ("notes",), Kept.FOR_TENANT
    ),
    "knowledge.search": Example({"query": TEXT}, ("notes",), Kept.BRIEFLY),
    "batch": Example({"action": "signal", "filter": {"attributes": {"batch": "yes"}}, "signal": "go", "value": TEXT}),
    "markdown": Example({"texts": [TEXT]}, (), Kept.NOWHERE),
    "evaluate": Example({"agent": "clerk", "cases": [{"agent": "clerk", "input": TEXT}]}),
    "mcp": Example(
        {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "clerk", "arguments": {"input": TEXT}}}
    ),
}

# The document does not describe these routes.
UNDOCUMENTED = {
    "/mcp": {"post": {"operationId": "mcp", "requestBody": {"content": {}}, "security": [{"key": ["workflows:run"]}]}},
    "/v1/approvals/{id}/{step}": {
        "post": {"operationId": "decide.unescaped", "security": [{"key": ["workflows:run"]}]}
    },
}


class Operation:
    """One method of one path."""

    def __init__(self, method, path, described, schemas):
        self.id, self.method, self.path = described["operationId"], method.upper(), path
        self.scopes = {scope for each in described.get("security", []) for scope in each.get("key", [])}
        self.parameters = re.findall(r"\{(\w+)\}", path)
        self.query = [each["name"] for each in described.get("parameters", []) if each["in"] == "query"]
        self.takes_body = "requestBody" in described
        content = described.get("requestBody", {}).get("content", {})
        schema = content.get("application/json", {}).get("schema", {})
        self.fields = schemas.get(schema.get("$ref", "").rpartition("/")[2], schema).get("properties", {})
        self.example = EXAMPLES.get(self.id) or self.derived_example()

    def __repr__(self):
        return f"{self.method} {self.path}"

    def derived_example(self):
        """Returns a request that has the user's text in every string field."""
        if not self.takes_body:
            return Example({"decision": "approve"} if self.id == "decide.unescaped" else None, (), Kept.NOWHERE)
        return Example({name: TEXT for name, field in self.fields.items() if "string" in field.get("type", "")})

    @property
    def is_for_operators(self):
        return all(scope.startswith("cluster:") for scope in self.scopes)

    def url(self, values):
        """Returns the path with the given values, which are bytes if they must not be escaped."""
        escaped = (
            value.decode() if isinstance(value, bytes) else urllib.parse.quote(value, safe="") for value in values
        )
        return re.sub(r"\{\w+\}", lambda _: next(escaped), self.path)

    def urls(self, candidates):
        """Returns the path with every combination of the values that `candidates` returns for a parameter's name."""
        return [self.url(values) for values in itertools.product(*map(candidates, self.parameters))]


def operations(gateway):
    """Returns all operations of a gateway."""
    document = request(gateway, "GET", "/openapi.json").body
    return [
        Operation(method, path, described, document["components"]["schemas"])
        for path, methods in (document["paths"] | UNDOCUMENTED).items()
        for method, described in methods.items()
    ]


def encode(body, replacements):
    """Returns the bytes of a request's body, in which each placeholder is replaced."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    for placeholder, value in replacements.items():
        data = data and data.replace(placeholder.encode(), value.encode())
    return data


def send(gateway, key, method, url, data=None):
    """Sends a request, and returns the response with its body as text. It reads an endless stream until that pauses."""
    with contextlib.closing(http.client.HTTPConnection(gateway.removeprefix("http://"), timeout=70)) as connection:
        headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
        connection.request(method, url, data, headers)
        stream = connection.sock
        response = connection.getresponse()
        if method == "GET" and "event-stream" in response.getheader("Content-Type", ""):
            stream.settimeout(0.1)
        body = b""
        with contextlib.suppress(TimeoutError):
            while chunk := response.read1():
                body += chunk
        return Response(response.status, body.decode(errors="replace"), response.headers)
