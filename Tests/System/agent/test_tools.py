"""Tests agents that use tools from MCP servers, with a model that implements Anthropic's API."""

import datetime
import json
import subprocess
import sys

import psutil
import pytest
import scripted_model
from cases import ClusterCase
from running import ROOT


@pytest.fixture(scope="module")
def cluster_options(tmp_path_factory):
    earlier = f"env PYTHONPATH={ROOT}/.venv/earlier {sys.executable} -c 'from mcp_server_sqlite import main; main()'"
    environment = {
        "ANTHROPIC_BASE_URL": scripted_model.serve(),
        "ANTHROPIC_API_KEY": "none",
        "ANTHROPIC_MODEL": "claude-script",
        "ORCHESTRA_AGENT_MCP_TIME": f"{sys.executable} -m mcp_server_time",
        "ORCHESTRA_AGENT_MCP_GIT": f"{sys.executable} -m mcp_server_git",
        "ORCHESTRA_AGENT_MCP_SQLITE": f"{earlier} --db-path {tmp_path_factory.mktemp('sqlite')}/books.db",
    }
    return {"environment": environment}


def command_line(process):
    try:
        return " ".join(process.cmdline())
    except psutil.NoSuchProcess:
        return ""


class TestTools(ClusterCase):
    def ask(self, question):
        started = self.cluster.post(
            "/v1/workflows", {"workflow": "conversation", "input": {"agent": "librarian", "input": question}}
        )
        workflow = self.cluster.get(f"/v1/workflows/{started['workflowId']}?wait=60s")
        assert workflow["status"] == "completed", workflow
        return workflow["result"]["output"]

    def use(self, tool, **arguments):
        return self.ask(f"use {tool} {json.dumps(arguments)}")

    def test_current_and_legacy_mcp_servers(self, tmp_path):
        answer = self.use("get_current_time", timezone="Etc/UTC")
        assert datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H") in answer
        subprocess.run(["git", "init", "-q", tmp_path], check=True)
        commit = ["-c", "user.name=a", "-c", "user.email=a@b", "commit", "-q", "--allow-empty", "-m", "first words"]
        subprocess.run(["git", "-C", tmp_path, *commit], check=True)
        assert "first words" in self.use("git_log", repo_path=str(tmp_path))
        self.use("create_table", query="CREATE TABLE books (title TEXT)")
        self.use("write_query", query="INSERT INTO books VALUES ('Momo')")
        assert "Momo" in self.use("read_query", query="SELECT * FROM books")

    def test_identical_calls_in_separate_messages_all_run(self):
        self.use("create_table", query="CREATE TABLE pens (colour TEXT)")
        for colour in ("red", "red", "blue"):
            text = f"use write_query {json.dumps({'query': f'INSERT INTO pens VALUES ({colour!r})'})}"
            events = self.cluster.post_events("/v1/conversations/pens", {"agent": "librarian", "text": text})
            assert "affected_rows" in events[-1][1]["text"]
        assert "3" in self.use("read_query", query="SELECT count(*) FROM pens")

    def test_only_allowed_tools_are_available(self):
        assert 'There is no tool "git_commit"' in self.use("git_commit", repo_path=".", message="x")

    def test_crashed_mcp_server_is_restarted(self):
        self.use("get_current_time", timezone="Etc/UTC")
        descendants = psutil.Process(self.cluster.process.pid).children(recursive=True)
        servers = [process for process in descendants if "mcp_server_time" in command_line(process)]
        assert servers
        for process in servers:
            process.kill()
        assert "datetime" in self.use("get_current_time", timezone="Etc/UTC")
