"""Validates requests and responses against Discord's official OpenAPI specification.

The specification is not part of this repository. Download `specs/openapi.json` from
https://github.com/discord/discord-api-spec and put its path in the environment variable DISCORD_SPEC. The file may be
compressed with gzip.
"""

import functools
import gzip
import json
import os

import jsonschema


@functools.cache
def load():
    """Returns the specification that DISCORD_SPEC names, or None if the variable is not set."""
    if not (path := os.environ.get("DISCORD_SPEC")):
        return None
    with (gzip.open if path.endswith(".gz") else open)(path, "rb") as file:
        return Specification(json.load(file))


class Specification:
    """An OpenAPI document. A `route` is one of its path templates, such as `/channels/{channel_id}`."""

    def __init__(self, document):
        self.document = document
        self.validator = jsonschema.Draft202012Validator(document)

    def check_request(self, method, route, path_values, query, body):
        """Returns a list of the ways in which a request violates the specification."""
        path = self.document["paths"].get(route, {})
        if not (operation := path.get(method.lower())):
            return ["The specification has no such operation."]
        parameters = {(p["in"], p["name"]): p for p in path.get("parameters", []) + operation.get("parameters", [])}
        problems = []
        for place, values in (("path", path_values), ("query", query)):
            for name, text in values.items():
                if parameter := parameters.get((place, name)):
                    problems += self._check(name, parameter["schema"], _parse(text, parameter["schema"]))
                else:
                    problems.append(f"The {place} parameter {name} does not exist.")
        if expected := operation.get("requestBody"):
            problems += self._check("body", expected["content"]["application/json"]["schema"], body)
        elif body is not None:
            problems.append("The operation takes no body.")
        return problems

    def check_response(self, method, route, status, body):
        """Returns a list of the ways in which a response violates the specification."""
        responses = self.document["paths"][route][method.lower()]["responses"]
        if not (response := responses.get(str(status)) or responses.get(f"{status // 100}XX")):
            return [f"The operation cannot return status {status}."]
        if "$ref" in response:
            response = self.document["components"]["responses"][response["$ref"].rsplit("/", 1)[1]]
        if "content" not in response:
            return [] if body is None else [f"Status {status} has no body."]
        return self._check("response", response["content"]["application/json"]["schema"], body)

    def _check(self, name, schema, value):
        error = jsonschema.exceptions.best_match(self.validator.evolve(schema=schema).iter_errors(value))
        return [f"{name}{error.json_path[1:]}: {error.message[:300]}"] if error else []


def _parse(text, schema):
    """Converts the text of a parameter to the type in its schema, if possible."""
    if schema.get("type") == "integer" and text.removeprefix("-").isdecimal():
        return int(text)
    if schema.get("type") == "boolean":
        return {"true": True, "1": True, "false": False, "0": False}.get(text.lower(), text)
    return text
