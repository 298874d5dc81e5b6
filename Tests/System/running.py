"""Runs clusters of real processes, and calls them. Tests get a cluster from the fixtures in conftest.py."""

import collections
import contextlib
import functools
import http.client
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

import psutil
import scripted_model
import shared_kafka

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.path.abspath(os.environ.get("BINARY_UNDER_TEST", ROOT / ".build/debug/chaos-orchestra"))
SUPPORT_DESK = os.path.abspath(os.environ.get("SUPPORT_DESK", ROOT / ".build/debug/support-desk"))
ONE_OF_EACH = ("--silos", "1", "--agents", "1", "--gateways", "1")
# The errors of a request to a process that has been killed.
DISCONNECTED = (OSError, http.client.HTTPException)

Response = collections.namedtuple("Response", "status body headers")


def eventually(what, find, seconds=40):
    """Calls `find` until it returns a true value, and returns that value."""
    __tracebackhide__ = True
    end = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > end:
            raise AssertionError(f"Timed out waiting until {what}.")
        time.sleep(0.1)
    return found


def free_ports(count):
    """Returns different ports of the loopback interface that are free now."""
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def fetch(server, method, path, data=None, headers=None, timeout=70):
    """Sends an HTTP request, and returns the response with its body as bytes. An error status does not raise.

    `data` is bytes, text, or a dictionary that is sent as JSON.
    """
    if isinstance(data, dict):
        data = json.dumps(data)
    if isinstance(data, str):
        data = data.encode()
    headers = {"Content-Type": "application/json", **(headers or {})}
    try:
        response = urllib.request.urlopen(
            urllib.request.Request(server + path, data, headers, method=method), timeout=timeout
        )
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return Response(response.status, response.read(), response.headers)


def request(server, method, path, data=None, headers=None, timeout=70):
    """Works like `fetch`, but parses a JSON body and returns any other body as text."""
    response = fetch(server, method, path, data, headers, timeout)
    text = response.body.decode()
    is_json = text and "json" in response.headers.get("Content-Type", "")
    return response._replace(body=json.loads(text) if is_json else text)


def status_of(server, path, headers=None):
    """Returns the status of a GET request, or `None` if the server does not respond."""
    with contextlib.suppress(*DISCONNECTED):
        return fetch(server, "GET", path, headers=headers, timeout=15).status
    return None


def options(settings):
    """Returns the command-line options for a dictionary of settings."""
    return [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]


def base_environment(command):
    """Returns the environment for a command, without the variables that select a developer's own model or database."""
    excluded = ("OPENAI_", "ANTHROPIC_", "POSTGRES_URL")
    return {name: value for name, value in shared_kafka.environment(command).items() if not name.startswith(excluded)}


def run(*arguments, cwd=None, binary=BINARY, environment=None):
    """Runs one of the application's commands, and returns its exit status and everything that it printed."""
    done = subprocess.run(
        [binary, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=60,
        cwd=cwd,
        env=environment or base_environment(arguments),
    )
    return done.returncode, done.stdout


def write_agent_files(folder, files):
    """Writes `agents/NAME.yaml` for each name and text. The function adds the first line, which has the name."""
    for name, text in files.items():
        (folder / "agents").mkdir(exist_ok=True)
        (folder / "agents" / f"{name}.yaml").write_text(f"name: {name}\n{text}\n")


def kill_tree(process):
    """Kills a `subprocess.Popen` and its descendants, and waits until they have ended."""
    descendants = []
    if process.poll() is None:
        with contextlib.suppress(psutil.NoSuchProcess):
            parent = psutil.Process(process.pid)
            # A suspended supervisor cannot start a process that the list would miss.
            parent.suspend()
            descendants = parent.children(recursive=True)
    for descendant in descendants:
        with contextlib.suppress(psutil.NoSuchProcess):
            descendant.kill()
    process.kill()
    process.wait()

    def has_ended(descendant):
        try:
            return not descendant.is_running() or descendant.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    eventually("the killed processes have ended", lambda: all(map(has_ended, descendants)))


@functools.cache
def model_url(handler):
    """Returns the base URL of the one server in this process that has the given request handler."""
    return scripted_model.serve(handler) + "/v1"


class Cluster:
    """A data directory and the processes that use it. `start` runs `up` on free ports, and `close` ends everything.

    Args:
        silos, agents, gateways: The number of nodes in each role.
        partitions: The value of `silo.partitions` for all nodes and commands.
        settings: The settings that `up` gets with `--set`.
        environment: Additional variables for all nodes and commands.
        model: The request handler of a scripted model server. Without one, the workers use the built-in model.
        agent_files: The text of each agent file by name, without the line that has the name.
        arguments: Additional arguments for `up`.
        binary: The application's executable.

    Attributes:
        folder: The data directory.
        cwd: The working directory of `up`.
        places: The addresses that `up` has printed, or `None` before `start`.
        gateway: The URL of the first gateway, or `None` before `start`.
    """

    def __init__(
        self,
        *,
        silos=1,
        agents=1,
        gateways=1,
        partitions=4,
        settings=None,
        environment=None,
        model=None,
        agent_files=None,
        arguments=(),
        binary=BINARY,
    ):
        self.binary = binary
        self.settings = dict(settings or {})
        self.arguments = ["--silos", str(silos), "--agents", str(agents), "--gateways", str(gateways), *arguments]
        self.cwd = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-system-"))
        # On a shared Kafka cluster, the name of the data directory is also the name of the cluster.
        self.folder = self.cwd / f"{self.cwd.name}-data"
        self.folder.mkdir()
        (self.cwd / "logs").mkdir()
        write_agent_files(self.cwd, agent_files or {})
        self.prefix = shared_kafka.prefix(self.folder)
        self.environment = base_environment(["--data-dir", self.folder])
        self.environment["ORCHESTRA_SILO_PARTITIONS"] = str(partitions)
        if model:
            self.environment |= {"OPENAI_BASE_URL": model_url(model), "OPENAI_API_KEY": "none"}
        self.environment |= environment or {}
        self.places = None
        self.gateway = None
        self.process = None
        self.launched = []

    # Lifecycle

    def start(self):
        """Runs `up`, and returns the cluster when it is ready."""
        command = [self.binary, "up", "--ports", "auto", "--json", "--data-dir", self.folder]
        with open(self.cwd / "logs/up.log", "a") as log:
            self.process = subprocess.Popen(
                [*command, *self.arguments, *options(self.settings)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                cwd=self.cwd,
                env=self.environment,
            )
        line = self.process.stdout.readline()
        assert line, f"The cluster did not start:\n{self.log('up')[-4_000:]}"
        self.places = json.loads(line)
        self.gateway = self.places["gateways"][0]
        return self

    def stop(self):
        """Stops `up` gracefully, as Ctrl-C does, and checks that it succeeds. The data remains."""
        self.process.send_signal(signal.SIGINT)
        status = self.process.wait(60)
        self.process.stdout.close()
        assert status == 0, self.log("up")[-4_000:]

    def restart(self, meanwhile=lambda: None):
        """Stops `up`, calls `meanwhile`, and starts `up` with the same data on new ports."""
        self.stop()
        meanwhile()
        self.start()

    def kill_launched(self):
        """Kills the processes that were started next to `up`."""
        while self.launched:
            with self.launched.pop() as process:
                kill_tree(process)

    def kill_all(self):
        """Kills every process. This is faster than `stop`, which waits for running tasks."""
        self.kill_launched()
        if self.process:
            kill_tree(self.process)

    def close(self, keeps_files=False):
        """Kills every process, and deletes the cluster's topics and files."""
        self.kill_all()
        if self.process:
            self.process.stdout.close()
        shared_kafka.delete_topics(self.folder)
        if not keeps_files:
            shutil.rmtree(self.cwd, ignore_errors=True)

    # The processes of `up`

    def pids(self):
        """Returns the current ID of each process by name. A process that waits for its restart is missing."""
        return json.loads((self.folder / "cluster.json").read_text())["pids"]

    def kill(self, name, number=signal.SIGKILL):
        """Sends a signal to a process, and returns its ID. `up` restarts a process that exits."""
        pid = eventually(f"{name} runs", lambda: self.pids().get(name))
        os.kill(pid, number)
        return pid

    def replace(self, name, number=signal.SIGKILL):
        """Sends a signal to a process, and waits until `up` has started its replacement."""
        pid = self.kill(name, number)
        eventually(f"{name} has restarted", lambda: self.pids().get(name, pid) != pid)

    def log(self, name):
        """Returns the log of `up`, of one of its nodes, or of a process from `spawn`."""
        spawned = self.cwd / "logs" / f"{name}.log"
        return (spawned if spawned.exists() else self.folder / "logs" / f"{name}.log").read_text(errors="replace")

    def logs(self):
        """Returns the logs of all nodes of `up`."""
        return "".join(path.read_text(errors="replace") for path in (self.folder / "logs").iterdir())

    # Commands and additional nodes

    def launch(self, *arguments, folder=None, environment=None, **more):
        """Starts a command that ends with the test at the latest. Further keywords go to `subprocess.Popen`."""
        process = subprocess.Popen(
            [self.binary, *map(str, arguments), "--data-dir", folder or self.folder],
            env=self.environment | (environment or {}),
            text=True,
            **{"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | more,
        )
        self.launched.append(process)
        return process

    def execute(self, *arguments, input=None, timeout=60, **more):
        """Runs a command to its end, and returns a `subprocess.CompletedProcess`."""
        process = self.launch(*arguments, stdin=subprocess.DEVNULL if input is None else subprocess.PIPE, **more)
        output, errors = process.communicate(input, timeout)
        return subprocess.CompletedProcess(process.args, process.returncode, output, errors)

    def run(self, *arguments, **more):
        """Runs a command, and returns its exit status and everything that it printed."""
        done = self.execute(*arguments, stderr=subprocess.STDOUT, **more)
        return done.returncode, done.stdout

    def command(self, *arguments):
        """Runs a command that must succeed, and returns its standard output."""
        done = self.execute(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def spawn(self, name, *arguments, **more):
        """Starts a process whose output replaces the log with the given name."""
        with open(self.cwd / "logs" / f"{name}.log", "w") as log:
            return self.launch(*arguments, stdout=log, stderr=log, **more)

    def add_node(self, name, *arguments, **more):
        """Starts a node that joins the cluster, but that `up` does not supervise. The first argument is its role."""
        places = ["--kafka", self.places["kafka"], "--registry", self.places["registry"]]
        return self.spawn(name, *arguments, "--node-id", name, "--seed", self.places["silos"][0], *places, **more)

    def create_key(self, name, scopes, *arguments):
        """Creates an API key, and waits until every gateway knows it. The result has the members `id` and `key`."""
        made = json.loads(self.command("keys", "create", name, "--scopes", scopes, "--json", *arguments))
        headers = {"Authorization": f"Bearer {made['key']}"}
        for gateway in self.places["gateways"]:
            eventually("the key is known", lambda at=gateway: status_of(at, "/v1/models", headers) in (200, 403))
        return made

    # Requests to the first gateway. An error status raises `urllib.error.HTTPError`.

    def _open(self, path, body=None, timeout=70):
        data = None if body is None else json.dumps(body).encode()
        headers = {} if body is None else {"Content-Type": "application/json"}
        return urllib.request.urlopen(urllib.request.Request(self.gateway + path, data, headers), timeout=timeout)

    def get(self, path):
        with self._open(path) as response:
            return json.load(response)

    def post(self, path, body):
        with self._open(path, body) as response:
            return json.load(response)

    def post_events(self, path, body):
        """Sends a POST request and returns the Server-Sent Events of the response as (name, data) pairs."""
        with self._open(path, body, timeout=300) as response:
            blocks = response.read().decode().split("\n\n")
        fields = [dict(line.split(": ", 1) for line in block.split("\n")) for block in blocks if "data: " in block]
        return [(event.get("event"), json.loads(event["data"])) for event in fields]

    def finish(self, workflow, seconds=120):
        """Waits until a workflow has ended, and returns it. Retries while the gateway or the silo is unavailable."""
        last = None

        def has_ended():
            nonlocal last
            with contextlib.suppress(*DISCONNECTED):
                last = request(self.gateway, "GET", f"/v1/workflows/{workflow}?wait=10s")
                return last.status == 200 and last.body["status"] in ("completed", "failed", "cancelled")
            return False

        try:
            eventually(f"{workflow} has ended", has_ended, seconds)
        except AssertionError as error:
            error.add_note(f"The last response was {str(last and last[:2])[:2_000]}.")
            raise
        return last.body
