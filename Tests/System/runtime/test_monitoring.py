"""Checks that nodes export every metric and label that the alerts and the dashboard query."""

import json
import pathlib
import re
import unittest
import urllib.request

from running import ROOT, Cluster

MONITORING = ROOT / "deploy/monitoring"
# The built-in model does not report token usage.
OF_MODELS = {"gen_ai_client_token_usage_sum", "gen_ai_token_type"}


def expressions():
    board = json.loads((MONITORING / "grafana/dashboards/orchestra.json").read_text())
    yield from (target["expr"] for panel in board["panels"] for target in panel["targets"])
    rules = pathlib.Path(MONITORING / "alerts.yml").read_text()
    yield from re.findall(r"expr: (?:\|\n((?:        +.*\n)+)|(.*)\n)", rules)


class MonitoringTests(unittest.TestCase):
    def test_every_queried_metric_is_exported(self):
        cluster = Cluster()
        self.addCleanup(cluster.stop)
        cluster.post("/v1/workflows", {"workflow": "summarize", "input": "Kafka is a log.", "id": "seen"})
        self.assertEqual(cluster.get("/v1/workflows/seen?wait=20s")["status"], "completed")
        told = ""
        for place in [cluster.gateway, *cluster.places["admin"].values()]:
            with urllib.request.urlopen(f"{place}/metrics", timeout=10) as answer:
                told += answer.read().decode()
        names = set(re.findall(r"^([a-z_]+)[ {]", told, re.MULTILINE))
        labels = set(re.findall(r'[{,]([a-z_]+)="', told))
        asked = 0
        for expression in expressions():
            text = "".join(expression)
            for name in set(re.findall(r"\b((?:orchestra|gen_ai|process)_[a-z_]+)(?=[\[{)]|$)", text)) - OF_MODELS:
                asked += 1
                self.assertTrue(name in names or name in labels, f"No node exports {name}.")
            for group in re.findall(r"by \(([^)]*)\)", text):
                self.assertLessEqual(
                    {label.strip() for label in group.split(",")}, labels | OF_MODELS | {"job", "instance", "le"}, text
                )
        self.assertGreater(asked, 15)


if __name__ == "__main__":
    unittest.main()
