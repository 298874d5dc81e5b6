"""Calls a gateway through a client that openapi-python-client has generated from the gateway's OpenAPI document."""

import importlib
import json
import re
import subprocess
import sys
import typing

import jsonschema

PACKAGE = "orchestra_client"


def generate(document, folder):
    """Generates the client package in a folder. A warning of the generator is an error."""
    (folder / "openapi.json").write_text(json.dumps(document))
    (folder / "config.yaml").write_text("post_hooks: []")
    options = f"generate --path openapi.json --config config.yaml --meta none --output-path {PACKAGE} --fail-on-warning"
    run = subprocess.run(
        [sys.executable, "-m", "openapi_python_client", *options.split()], cwd=folder, capture_output=True, text=True
    )
    assert run.returncode == 0, run.stdout + run.stderr


def closed(schema):
    """Returns a copy of a schema in which no object allows fields that it does not declare."""
    if isinstance(schema, list):
        return [closed(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    copy = {name: closed(value) for name, value in schema.items()}
    return {"additionalProperties": False} | copy if copy.get("type") == "object" else copy


class GeneratedClient:
    """Calls operations by their ids, and checks every response against the document."""

    def __init__(self, url, key, document):
        self.package = importlib.import_module(PACKAGE)
        self.client = self.package.AuthenticatedClient(url, key, timeout=70, httpx_args={"trust_env": False})
        self.operations = {each["operationId"]: each for path in document["paths"].values() for each in path.values()}
        self.components = closed(document["components"])
        self.called = set()

    def module(self, operation):
        name = re.sub("(?<=[a-z])(?=[A-Z])|[.-]", "_", operation).lower()
        return importlib.import_module(f"{PACKAGE}.api.default.{name}")

    def __call__(self, operation, *path, **arguments):
        """Returns the parsed response. A dictionary in `body` is converted to the operation's model first."""
        function = self.module(operation).sync_detailed
        if isinstance(arguments.get("body"), dict):
            declared = typing.get_type_hints(function)["body"]
            for model in typing.get_args(declared) or [declared]:
                if hasattr(model, "from_dict"):
                    arguments["body"] = model.from_dict(arguments["body"])
        response = function(*path, client=self.client, **arguments)
        responses = self.operations[operation]["responses"]
        assert response.status_code == int(min(responses)), f"{operation}: {response.content}"
        self.called.add(operation)
        content = responses[min(responses)].get("content", {})
        if described := content.get(response.headers.get("content-type")):
            if "x-events" in described:
                self.check_events(described["x-events"], response.content.decode())
            elif "json" in response.headers["content-type"]:
                self.check(described["schema"], response.content.decode())
        return response.parsed

    def first_events(self, operation, count):
        """Reads the first events of a stream that does not end, for which the generated function would wait forever."""
        text = ""
        with self.client.get_httpx_client().stream(**self.module(operation)._get_kwargs()) as response:
            for line in response.iter_lines():
                text += line + "\n"
                if text.count("\ndata: ") == count:
                    break
        self.called.add(operation)
        events = self.operations[operation]["responses"]["200"]["content"]["text/event-stream"]["x-events"]
        self.check_events(events, text)

    def check_events(self, described, text):
        events = re.findall(r"(?:event: (.*)\n)?data: (\{.*)", text)
        assert events, text
        for name, data in events:
            name = re.sub(r"\..*", ".*", name or "message")
            self.check({"anyOf": [each["data"] for each in described if each["event"] == name]}, data)

    def check(self, schema, text):
        # The compiler names an unlabeled payload `_0`, and the standard library writes a duration as two numbers.
        assert not re.search(r'"_\d\\*"|\[\d+,\d{15,}\]', text), text
        jsonschema.validate(json.loads(text), schema | {"components": self.components})
