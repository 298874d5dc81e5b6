"""Shared helpers of the knowledge benchmarks: an embedding server, a cluster with either vector store, and a client."""

import argparse
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import secrets
import subprocess
import sys
import tempfile
import threading
import urllib.parse

import orjson
import psycopg

from shared.local_cluster import local_cluster
from shared.report import ROOT

MODES = ("keyword", "vector", "hybrid")


def argument_parser(description):
    """Returns a parser with the options that both benchmarks have."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--binary", default=str(ROOT / ".build/release/chaos-orchestra"))
    parser.add_argument("--store", choices=("embedded", "postgres"), help="measure only this store")
    # The variable is removed, because a cluster that inherits it does not use the embedded store.
    parser.add_argument(
        "--postgres",
        metavar="URL",
        default=os.environ.pop("POSTGRES_URL", None),
        help="a server with pgvector on which the user may create databases (default POSTGRES_URL)",
    )
    return parser


def selected_stores(options):
    """Checks the common options, and returns the names of the stores to measure."""
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    if options.store == "postgres" and not options.postgres:
        sys.exit("--store postgres needs --postgres or POSTGRES_URL.")
    if options.store:
        return [options.store]
    if not options.postgres:
        print("Skipping PostgreSQL, because POSTGRES_URL is not set.", file=sys.stderr)
    return ["embedded", "postgres"] if options.postgres else ["embedded"]


@contextlib.contextmanager
def embedding_server(model, embed):
    """Serves an OpenAI-compatible `/embeddings` endpoint, and yields the settings that make a cluster use it.

    `embed` takes a list of texts and returns one NumPy vector for each.
    """

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self):
            texts = orjson.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
            data = [{"index": index, "embedding": vector} for index, vector in enumerate(embed(texts))]
            body = orjson.dumps({"model": model, "data": data}, option=orjson.OPT_SERIALIZE_NUMPY)
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {
                "ORCHESTRA_MODEL_EMBEDDER_URL": f"http://127.0.0.1:{server.server_port}/v1",
                "ORCHESTRA_MODEL_EMBEDDER_ID": model,
                "ORCHESTRA_AGENT_EMBEDDING_MODEL": "embedder",
            }
        finally:
            server.shutdown()


@contextlib.contextmanager
def storage(store, server, kept=None):
    """Yields a data directory and the settings for a store. PostgreSQL gets a database of its own on `server`.

    The directory and the database are deleted on exit, unless `kept` names the directory.
    """
    with contextlib.ExitStack() as cleanup:
        folder = pathlib.Path(kept or cleanup.enter_context(tempfile.TemporaryDirectory(prefix="orchestra-bench-")))
        folder.mkdir(parents=True, exist_ok=True)
        settings = {}
        if store == "postgres":
            connection = cleanup.enter_context(psycopg.connect(server, autocommit=True))
            name_file = folder / "database"
            if not name_file.exists():
                name = f"orchestra_bench_{secrets.token_hex(4)}"
                connection.execute(f"CREATE DATABASE {name}")
                name_file.write_text(name)
                if not kept:
                    cleanup.callback(connection.execute, f"DROP DATABASE {name} WITH (FORCE)")
            settings["POSTGRES_URL"] = psycopg.conninfo.make_conninfo(server, dbname=name_file.read_text())
        yield folder / "cluster", settings


class Collection:
    """The collection `bench` in a running cluster."""

    def __init__(self, binary, folder, cluster):
        self.binary, self.folder, self.pids = binary, folder, cluster["pids"]
        self.gateway = http.client.HTTPConnection(urllib.parse.urlsplit(cluster["gateways"][0]).netloc, timeout=300)

    def add(self, path):
        """Ingests a folder with `knowledge add`."""
        command = [self.binary, "knowledge", "add", "bench", path, "--as", path.name, "--data-dir", self.folder]
        result = subprocess.run(command, capture_output=True, text=True)
        if result.returncode:
            sys.exit(f"`knowledge add` failed:\n{result.stderr}")

    def describe(self):
        """Returns the collection's entry in `GET /v1/knowledge`."""
        self.gateway.request("GET", "/v1/knowledge")
        return json.load(self.gateway.getresponse())["collections"][0]

    def search(self, query, mode):
        """Returns the best five passages."""
        body = json.dumps({"query": query, "mode": mode, "limit": 5})
        self.gateway.request("POST", "/v1/knowledge/bench/search", body, {"Content-Type": "application/json"})
        response = self.gateway.getresponse()
        if response.status != 200:
            sys.exit(f"A search failed with status {response.status}: {response.read().decode()}")
        return json.load(response)["passages"]


@contextlib.contextmanager
def running_collection(binary, folder, settings):
    """Starts one silo, one worker and one gateway, and yields their `Collection`."""
    with local_cluster(binary, settings=settings, folder=folder) as cluster:
        collection = Collection(binary, folder, cluster)
        with contextlib.closing(collection.gateway):
            yield collection
