"""Starts and controls a cluster of real processes, each in its own network namespace.

    with Cluster(folder, binary, silos=3, agents=2, gateways=2) as cluster:
        cluster.start()
        cluster.kill("silo-2")
        cluster.restart("silo-2")

Leaving the `with` block kills all processes. With namespaces (isolation.py), they also die when the harness exits.
"""

import json
import os
import pathlib
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.request

import isolation
import network as networks

# Short enough that the transactional id of a silo expires during the longer faults.
ID_EXPIRATION = "6s"
SECRET = "the secret of a cluster under test"


class ClusterError(Exception):
    pass


class Node:
    """A process of the cluster, with its address and ports."""

    def __init__(self, name, role, address, ports):
        self.name, self.role, self.address, self.ports = name, role, address, ports
        self.process = None
        self.is_stopped = False
        self.starts = 0
        self.expected_to_run = False

    @property
    def pid(self):
        return self.process.pid if self.process else None

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def at(self, port):
        return f"{self.address}:{self.ports[port]}"


class Cluster:
    def __init__(
        self, folder, binary, silos=1, agents=1, gateways=1, partitions=16, isolated=False, log_level="info", spares=2
    ):
        self.folder = pathlib.Path(folder)
        self.binary = str(binary)
        self.partitions = partitions
        self.log_level = log_level
        self.counts = {"silo": silos, "agent": agents, "gateway": gateways}
        self.spares = spares
        self.network = networks.Network() if isolated else networks.Loopback(isolation.loopback_network())
        self.nodes = {}
        self.clients = []
        self.unexpected_exits = []
        self.lock = threading.RLock()
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "logs").mkdir(exist_ok=True)
        self._declare("broker", "broker", {"kafka": 9092, "registry": 8081})
        for role, count in self.counts.items():
            for number in range(1, count + 1 + (spares if role == "silo" else 0)):
                ports = {"node": 7600, "admin": 9600} if role != "gateway" else {"node": 7600, "http": 8080}
                self._declare(f"{role}-{number}", role, ports)
        # Clients have their own namespace, which the adversary never disconnects.
        self._declare("clients", "clients", {})

    def _declare(self, name, role, ports):
        address = self.network.add(name)
        found = {port: self.network.port(address, preferred) for port, preferred in ports.items()}
        self.nodes[name] = Node(name, role, address, found)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()

    # Addresses

    @property
    def kafka(self):
        return self.nodes["broker"].at("kafka")

    @property
    def registry(self):
        return "http://" + self.nodes["broker"].at("registry")

    def of_role(self, role):
        return [node for node in self.nodes.values() if node.role == role]

    def running(self, role):
        return [node for node in self.of_role(role) if node.is_running and not node.is_stopped]

    @property
    def silo_addresses(self):
        """The comma-separated addresses of all silos, including spares that have not started."""
        return ",".join(node.at("node") for node in self.of_role("silo"))

    @property
    def gateway_urls(self):
        return ["http://" + node.at("http") for node in self.of_role("gateway")]

    # Lifecycle

    def start(self, limit=60):
        """Starts the broker and all nodes except the spares, and waits until they are ready."""
        self.start_node("broker")
        self.wait_ready(["broker"], limit)
        self.make_topics()
        names = [f"{role}-{n}" for role in ("silo", "agent", "gateway") for n in range(1, self.counts[role] + 1)]
        for name in names:
            self.start_node(name)
        self.wait_ready(names, limit)

    def make_topics(self):
        """Creates the changelog topic before a silo does, with compaction delayed so the checks see every record."""
        from confluent_kafka.admin import AdminClient, NewTopic

        admin = AdminClient({"bootstrap.servers": self.kafka})
        configuration = {
            "cleanup.policy": "compact",
            "min.compaction.lag.ms": str(7 * 86_400_000),
            "max.message.bytes": str(8 << 20),
        }
        topic = NewTopic("orchestra.state", self.partitions, 1, config=configuration)
        for future in admin.create_topics([topic], operation_timeout=20).values():
            future.result(timeout=30)

    def arguments(self, node):
        seeds = [n.at("node") for n in self.of_role("silo")[: self.counts["silo"]]]
        common = ["--data-dir", str(self.folder / node.name), "--log-level", self.log_level]
        if node.role == "broker":
            listen = ["--listen", node.at("kafka"), "--registry-listen", node.at("registry")]
            return ["broker", *listen, "--set", f"broker.transactional.id.expiration={ID_EXPIRATION}", *common]
        common += ["--node-id", node.name, "--kafka", self.kafka, "--registry", self.registry]
        for seed in seeds:
            common += ["--seed", seed]
        if node.role == "silo":
            listen = ["--listen", node.at("node"), "--admin-listen", node.at("admin")]
            # The smallest cache makes silos evict grains and load them from their local stores.
            common += ["--set", "silo.state.limit.bytes=1048576"]
            return ["silo", *listen, "--set", f"silo.partitions={self.partitions}", *common]
        if node.role == "agent":
            return ["agent", "--listen-node", node.at("node"), "--admin-listen", node.at("admin"), *common]
        return [
            "gateway", "--listen", node.at("http"), "--listen-node", node.at("node"),
            "--set", f"silo.partitions={self.partitions}", *common,
        ]  # fmt: skip

    def start_node(self, name):
        """Starts a node's process without waiting for it to become ready."""
        with self.lock:
            node = self.nodes[name]
            if node.is_running:
                raise ClusterError(f"{name} is already running with PID {node.pid}.")
            node.starts += 1
            node.is_stopped = False
            with open(self.log_path(name), "ab") as log:
                log.write(f"--- start {node.starts} at {time.time():.3f}\n".encode())
                log.flush()
                node.process = subprocess.Popen(
                    self.network.command(name, [self.binary, *self.arguments(node)]),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    cwd=self.folder,
                    env=self.environment,
                    start_new_session=True,
                )
            node.expected_to_run = True

    @property
    def environment(self):
        kept = {key: value for key, value in os.environ.items() if not key.startswith(("ORCHESTRA_", "OPENAI_"))}
        return kept | {"ORCHESTRA_CLUSTER_SECRET": SECRET, "ORCHESTRA_GATEWAY_AUTH_MODE": "open"}

    def run_client(self, arguments, **options):
        """Starts the binary in the clients' namespace. The caller must wait for the returned process."""
        command = self.network.command("clients", [self.binary, *arguments])
        client = subprocess.Popen(command, cwd=self.folder, env=self.environment, start_new_session=True, **options)
        self.clients.append(client)
        return client

    def log_path(self, name):
        return self.folder / "logs" / f"{name}.log"

    def is_ready(self, name):
        """Returns whether the node has logged that it is ready since its latest start."""
        text = self.log_path(name).read_text(errors="replace")
        return " ready" in text[text.rfind("--- start ") :]

    def wait_ready(self, names, limit=60):
        deadline = time.monotonic() + limit
        for name in names:
            while not self.is_ready(name):
                node = self.nodes[name]
                if not node.is_running:
                    raise ClusterError(f"{name} exited with status {node.process.returncode}: {self.tail(name)}")
                if time.monotonic() > deadline:
                    raise ClusterError(f"{name} is not ready after {limit} s: {self.tail(name)}")
                time.sleep(0.02)

    def tail(self, name, size=2000):
        return self.log_path(name).read_text(errors="replace")[-size:]

    # Faults. Unless documented otherwise, each method returns whether it had an effect.

    def kill(self, name):
        with self.lock:
            node = self.nodes[name]
            if not node.is_running:
                return False
            node.expected_to_run = False
            node.process.kill()
            node.process.wait(timeout=30)
            node.is_stopped = False
            return True

    def stop(self, name, limit=30):
        """Sends SIGTERM and waits for the exit. Returns the elapsed seconds, or None if the node was not running."""
        node = self.nodes[name]
        with self.lock:
            if not node.is_running:
                return None
            node.expected_to_run = False
            start = time.monotonic()
            node.process.terminate()
        left = limit
        while left > 0:
            try:
                node.process.wait(timeout=0.1)
                break
            except subprocess.TimeoutExpired:
                # Another fault can pause the node. A paused process cannot exit, so that time does not count.
                left -= 0 if node.is_stopped else 0.1
        else:
            self.unexpected_exits.append(f"{name} did not exit within {limit} s of SIGTERM")
            self.kill(name)
        return time.monotonic() - start

    def pause(self, name):
        with self.lock:
            node = self.nodes[name]
            if not node.is_running or node.is_stopped:
                return False
            node.process.send_signal(signal.SIGSTOP)
            node.is_stopped = True
            return True

    def resume(self, name):
        with self.lock:
            node = self.nodes[name]
            if not node.is_running or not node.is_stopped:
                return False
            node.process.send_signal(signal.SIGCONT)
            node.is_stopped = False
            return True

    def restart(self, name):
        """Starts a node unless it is already running. Does not wait for it to become ready."""
        with self.lock:
            if self.nodes[name].is_running:
                return False
            self.start_node(name)
            return True

    def record_exits(self):
        """Records the nodes that exited unexpectedly since the last call, and returns their names."""
        with self.lock:
            found = []
            for node in self.nodes.values():
                if node.expected_to_run and not node.is_running:
                    node.expected_to_run = False
                    found.append(node.name)
                    self.unexpected_exits.append(f"{node.name} exited unexpectedly ({node.process.returncode})")
            return found

    # Status queries

    def get(self, url, timeout=5):
        """Sends a GET request and returns (status, JSON body). Raises OSError if there is no response."""
        try:
            with urllib.request.urlopen(url, timeout=timeout) as response:
                return response.status, json.loads(response.read() or b"null")
        except urllib.error.HTTPError as error:
            return error.code, json.loads(error.read() or b"null")

    def members(self, name):
        """Returns a node's membership view as a dictionary from member name to status."""
        node = self.nodes[name]
        port = "http" if node.role == "gateway" else "admin"
        _, response = self.get(f"http://{node.at(port)}/v1/cluster/members", timeout=2)
        return {member["id"]: member["status"] for member in response["members"]}

    def wait_agreement(self, limit=60):
        """Waits until every running node reports exactly the running nodes as alive."""
        deadline = time.monotonic() + limit
        while True:
            running = [n for n in self.nodes.values() if n.is_running and n.role in ("silo", "agent", "gateway")]
            problem = self._disagreement(running)
            if problem is None:
                return
            if time.monotonic() > deadline:
                raise ClusterError(f"The nodes still disagree on the membership after {limit} s: {problem}")
            time.sleep(0.2)

    def _disagreement(self, running):
        names = {node.name for node in running}
        for node in running:
            try:
                alive = {name for name, status in self.members(node.name).items() if status == "alive"}
            except (OSError, KeyError, TypeError, ValueError) as error:
                return f"{node.name} did not return its membership view: {error}"
            # Clients are not cluster members, so they must not appear in the view.
            if alive != names:
                return f"{node.name} is missing {sorted(names - alive)} and wrongly lists {sorted(alive - names)}"
        return None

    def end(self):
        """Kills all processes and removes the network. Graceful shutdown is tested elsewhere."""
        with self.lock:
            for node in self.nodes.values():
                if node.is_running:
                    node.process.kill()
            for node in self.nodes.values():
                if node.process is not None:
                    node.process.wait()
            for client in self.clients:
                client.kill()
                client.wait()
            self.network.close()
