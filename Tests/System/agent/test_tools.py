"""Tests agents that use tools from MCP servers, with a model that implements Anthropic's API."""

import datetime
import json
import os
import signal
import subprocess
import tempfile
import unittest

import scripted_model
from running import ROOT, Cluster

PYTHON = ROOT / ".venv/bin/python"


class ToolTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(cls.folder.cleanup)
        earlier = f"env PYTHONPATH={ROOT}/.venv/earlier {PYTHON} -c 'from mcp_server_sqlite import main; main()'"
        address = scripted_model.serve()
        os.environ.update(
            ANTHROPIC_BASE_URL=address, ANTHROPIC_API_KEY="none", ANTHROPIC_MODEL="claude-script",
            ORCHESTRA_AGENT_MCP_TIME=f"{PYTHON} -m mcp_server_time",
            ORCHESTRA_AGENT_MCP_GIT=f"{PYTHON} -m mcp_server_git",
            ORCHESTRA_AGENT_MCP_SQLITE=f"{earlier} --db-path {cls.folder.name}/books.db",
        )  # fmt: skip
        for name in ("OPENAI_BASE_URL", "OPENAI_API_KEY"):
            os.environ.pop(name, None)
        cls.cluster = Cluster("--agents", "1")
        cls.addClassCleanup(cls.cluster.stop)

    def ask(self, question):
        started = self.cluster.post(
            "/v1/workflows", {"workflow": "conversation", "input": {"agent": "librarian", "input": question}}
        )
        workflow = self.cluster.get(f"/v1/workflows/{started['workflowId']}?wait=60s")
        self.assertEqual(workflow["status"], "completed", workflow)
        return workflow["result"]["output"]

    def use(self, tool, **arguments):
        return self.ask(f"use {tool} {json.dumps(arguments)}")

    def test_current_and_legacy_mcp_servers(self):
        answer = self.use("get_current_time", timezone="Etc/UTC")
        self.assertIn(datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H"), answer)
        subprocess.run(["git", "init", "-q", self.folder.name], check=True)
        commit = ["-c", "user.name=a", "-c", "user.email=a@b", "commit", "-q", "--allow-empty", "-m", "first words"]
        subprocess.run(["git", "-C", self.folder.name, *commit], check=True)
        self.assertIn("first words", self.use("git_log", repo_path=self.folder.name))
        self.use("create_table", query="CREATE TABLE books (title TEXT)")
        self.use("write_query", query="INSERT INTO books VALUES ('Momo')")
        self.assertIn("Momo", self.use("read_query", query="SELECT * FROM books"))

    def test_identical_calls_in_separate_messages_all_run(self):
        self.use("create_table", query="CREATE TABLE pens (colour TEXT)")
        for colour in ("red", "red", "blue"):
            text = f"use write_query {json.dumps({'query': f'INSERT INTO pens VALUES ({colour!r})'})}"
            events = self.cluster.post_events("/v1/conversations/pens", {"agent": "librarian", "text": text})
            self.assertIn("affected_rows", events[-1][1]["text"])
        self.assertIn("3", self.use("read_query", query="SELECT count(*) FROM pens"))

    def test_only_allowed_tools_are_available(self):
        self.assertIn('There is no tool "git_commit"', self.use("git_commit", repo_path=".", message="x"))

    def test_crashed_mcp_server_is_restarted(self):
        self.use("get_current_time", timezone="Etc/UTC")
        found = subprocess.run(["pgrep", "-f", "mcp_server_time"], capture_output=True, text=True).stdout.split()
        ours = [int(pid) for pid in found if self.is_ours(int(pid))]
        self.assertTrue(ours)
        for pid in ours:
            os.kill(pid, signal.SIGKILL)
        self.assertIn("datetime", self.use("get_current_time", timezone="Etc/UTC"))

    def is_ours(self, pid):
        """Returns whether the process is a descendant of this cluster's `up` process."""
        while pid > 1:
            if pid == self.cluster.process.pid:
                return True
            try:
                with open(f"/proc/{pid}/stat") as file:
                    pid = int(file.read().rsplit(")", 1)[1].split()[1])
            except OSError:
                return False
        return False


if __name__ == "__main__":
    unittest.main()
