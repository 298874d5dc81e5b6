"""Runs SeaweedFS, an S3 server that checks the signatures of requests."""

import contextlib
import json
import pathlib
import secrets
import subprocess
import tempfile
import urllib.error
import urllib.request

from running import eventually, free_ports, status_of

PORTS = [f"{service}.port{kind}" for service in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]


class S3Server:
    """A server with one bucket, on free ports. Use it in a `with` statement."""

    bucket = "orchestra"

    def __init__(self, program):
        self.program = program
        self.access_key, self.secret_key = secrets.token_hex(8), secrets.token_hex(16) + "+/"

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            credentials = {"accessKey": self.access_key, "secretKey": self.secret_key}
            identity = {"name": "tests", "credentials": [credentials], "actions": ["Read", "Write", "List"]}
            (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
            ports = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
            flags = ports | {
                "dir": folder, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "master.telemetry": "false",
                "master.volumeSizeLimitMB": 256, "volume.max": 100, "volume.minFreeSpace": "100MiB",
                "s3": "true", "s3.config": folder / "s3.json", "s3.port.iceberg": 0,
                "s3.localSocket": folder / "s3.sock", "filer.localSocket": folder / "filer.sock",
            }  # fmt: skip
            process = subprocess.Popen(
                [self.program, "server", *(f"-{name}={value}" for name, value in flags.items())],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            stack.callback(process.wait)
            stack.callback(process.kill)
            self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
            # The filer shows the bucket as a folder, and needs no signature.
            self.files = f"http://127.0.0.1:{ports['filer.port']}"
            path = f"/{self.bucket}/missing"
            eventually("the S3 server rejects unsigned requests", lambda: status_of(self.endpoint, path) == 403, 90)
            create = urllib.request.Request(f"{self.files}/buckets/{self.bucket}/", method="POST")
            urllib.request.urlopen(create, timeout=30).close()
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def settings(self, prefix):
        """Returns the settings for a blob store under a prefix of the bucket."""
        return {
            "blobs.url": f"s3://{self.bucket}/{prefix}",
            "blobs.s3.endpoint": self.endpoint,
            "blobs.s3.access.key": self.access_key,
            "blobs.s3.secret.key": self.secret_key,
        }

    def sizes(self, prefix):
        """Returns the sizes of the objects directly under a prefix."""
        url = f"{self.files}/buckets/{self.bucket}/{prefix}/"
        try:
            with urllib.request.urlopen(
                urllib.request.Request(url, headers={"Accept": "application/json"})
            ) as response:
                return [entry["FileSize"] for entry in json.load(response)["Entries"] or []]
        except urllib.error.HTTPError as error:
            with error:
                if error.code != 404:
                    raise
                return []
