"""Checks that nodes export every metric and label that the alerts and the dashboard query."""

import json
import pathlib
import re

import pytest
from running import ROOT, request

MONITORING = ROOT / "deploy/monitoring"
# The built-in model does not report token usage.
OF_MODELS = {"gen_ai_client_token_usage_sum", "gen_ai_token_type"}


def expressions():
    board = json.loads((MONITORING / "grafana/dashboards/orchestra.json").read_text())
    yield from (target["expr"] for panel in board["panels"] for target in panel["targets"])
    rules = pathlib.Path(MONITORING / "alerts.yml").read_text()
    yield from re.findall(r"expr: (?:\|\n((?:        +.*\n)+)|(.*)\n)", rules)


@pytest.mark.cluster(silos=2, partitions=8)
def test_every_queried_metric_is_exported(cluster):
    cluster.post("/v1/workflows", {"workflow": "summarize", "input": "Kafka is a log.", "id": "seen"})
    assert cluster.get("/v1/workflows/seen?wait=20s")["status"] == "completed"
    places = [cluster.gateway, *cluster.places["admin"].values()]
    told = "".join(request(place, "GET", "/metrics").body for place in places)
    names = set(re.findall(r"^([a-z_]+)[ {]", told, re.MULTILINE))
    labels = set(re.findall(r'[{,]([a-z_]+)="', told))
    asked = 0
    for expression in expressions():
        text = "".join(expression)
        for name in set(re.findall(r"\b((?:orchestra|gen_ai|process)_[a-z_]+)(?=[\[{)]|$)", text)) - OF_MODELS:
            asked += 1
            assert name in names or name in labels, f"No node exports {name}."
        for group in re.findall(r"by \(([^)]*)\)", text):
            assert {label.strip() for label in group.split(",")} <= labels | OF_MODELS | {"job", "instance", "le"}, text
    assert asked > 15
